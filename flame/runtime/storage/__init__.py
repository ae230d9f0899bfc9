"""Files that a run writes, and code to read them: journal, tensors, checkpoints, memory."""
