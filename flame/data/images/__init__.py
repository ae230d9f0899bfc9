"""Data sets of labelled images, for `task: images`."""
