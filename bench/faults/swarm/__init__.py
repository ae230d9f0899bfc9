"""Random conditions as a test, in the manner of FoundationDB. `__main__` says how to run it."""
