"""The steps of local training: their optimizer, their learning rate and their number."""
