"""Tells a file that is missing from one that may not be read, which `Path.is_file` doesn't."""

from pathlib import Path
from stat import S_ISREG


def is_file(path: Path) -> bool:
    """Raises PermissionError if a folder on its way can't be entered."""
    try:
        return S_ISREG(path.stat().st_mode)
    except PermissionError:
        raise
    except OSError, ValueError:
        return False
