"""What a path leads to: a file that may not be read, or one of Python or of a library."""

import os
import sysconfig
from contextlib import suppress
from functools import lru_cache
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


# ---- Tells the files of Python and of installed libraries from the user's own.


# With Homebrew, the prefix is a link, and modules have their real paths.
_STANDARD = Path(sysconfig.get_path("stdlib")).resolve(), Path(os.__file__).parent


def is_library(path: Path) -> bool:
    """Whether a file or a folder comes with Python, or was put there by an installer."""
    return any(map(_is_installed, {path, Path(os.path.realpath(path))}))


@lru_cache(maxsize=1024)
def _is_installed(path: Path) -> bool:
    if not {"site-packages", "dist-packages"}.isdisjoint(path.parts):
        return True
    if any(map(path.is_relative_to, _STANDARD)):
        return True
    return any(place.name in _installed_in(place.parent) for place in (path, *path.parents))


@lru_cache(maxsize=1024)
def _installed_in(folder: Path) -> frozenset[str]:
    """Return the names that `pip install --target` has written into a folder."""
    names = set[str]()
    with suppress(OSError):
        for record in folder.glob("*.dist-info/RECORD"):
            rows = record.read_text(errors="replace").splitlines()
            names.update(row.partition(",")[0].partition("/")[0] for row in rows)
    return frozenset(names - {""})
