"""The datasets of a `flame.Task`, and their split among the clients."""
