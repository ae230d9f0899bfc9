"""Training passes that are recorded once, and then replayed."""
