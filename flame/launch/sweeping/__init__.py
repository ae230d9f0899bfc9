"""The former home of `flame.study`."""
