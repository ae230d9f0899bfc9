"""Links that change, against a SimPy model (docs/devices.md)."""
