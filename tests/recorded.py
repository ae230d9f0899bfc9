"""Recorded data that isn't part of this repository. CONTRIBUTING.md says where it is published."""

import os
from pathlib import Path

import pytest

HOME = Path(os.environ.get("FLAME_SHARED_DATA", Path(__file__).parents[1] / "data"))


def shared(name: str) -> Path:
    """Return the path of a shared file. If it is missing, the test is skipped."""
    if not (HOME / name).is_file():
        pytest.skip(f"there is no {name} in `data` or $FLAME_SHARED_DATA")
    return HOME / name
