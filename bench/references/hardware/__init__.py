"""Holds counted work and fitted devices against measurements (docs/hardware.md)."""
