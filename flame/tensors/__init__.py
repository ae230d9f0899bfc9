"""The bytes and the digests of tensors. Their arithmetic is in `flame.vectors`."""
