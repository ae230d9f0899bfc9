"""The format of experiments.yaml: its YAML, its sweeps, its schema, and the original's form."""
