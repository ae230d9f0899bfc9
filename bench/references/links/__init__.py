"""Links that change, against a SimPy model (bench/references/README.md)."""
