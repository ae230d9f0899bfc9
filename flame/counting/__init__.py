"""Counts what a device would do for an assignment (docs/devices.md)."""
