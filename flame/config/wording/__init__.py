"""How screens, titles and the names of runs speak of a condition."""
