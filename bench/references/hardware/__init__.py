"""Holds counted work and fitted devices against measurements (docs/validation.md)."""
