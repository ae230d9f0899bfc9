"""Data sets of labelled texts, for `task: text` and `flame data prepare`."""
