"""Finds out what a `flame.Task` doesn't declare: how its model is called and scored."""
