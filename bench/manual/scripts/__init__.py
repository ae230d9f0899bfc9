"""Five training scripts in the shapes of well-known public ones, with flame for their loop."""
