"""`python -m flame`: the same as `flame`."""

from flame.cli import main

main()
