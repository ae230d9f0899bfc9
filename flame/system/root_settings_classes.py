"""Where the index of settings begins. The package `flame` fills this in, from above all layers."""

from collections.abc import Callable
from typing import Any

ROOTS: dict[str, Callable[[], Any]] = {}
"""Loads each outermost class of settings. The key stands before the names of its settings."""
