"""The loss and the metrics of a model on many samples."""
