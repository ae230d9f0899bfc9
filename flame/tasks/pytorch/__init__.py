"""The torch task, under both `flame.Task` and `text`. What trains in a plain loop trains here."""
