"""What can be said against a condition, or against comparing two, without running anything."""
