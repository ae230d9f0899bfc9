"""What work costs on a device: time, memory and energy (docs/devices.md)."""
