"""The small files of a run folder, each with its reader and writer."""
