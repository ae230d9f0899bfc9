"""Goes on from stored runs: keeps, resumes or extends them, and waits for those of other jobs."""
