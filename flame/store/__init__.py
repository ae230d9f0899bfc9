"""Run folders: what they hold, and which runs are the same."""
