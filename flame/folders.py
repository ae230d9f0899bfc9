"""Where data are stored, and whether a folder is writable."""

import os
from collections.abc import Iterable
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path

from flame.errors import ConfigError
from flame.system.machine import longest_path
from flame.system.paths import is_file

_PACKAGE = Path(__file__).parent
SHIPPED_FILES = _PACKAGE if (_PACKAGE / "experiments.yaml").is_file() else _PACKAGE.parent
"""Has examples/, studies/ and experiments.yaml: the package, or the top of a checkout."""
OF_SYSTEMS = ("Thumbs.db", "desktop.ini", "__MACOSX", "lost+found", "System Volume Information")
"""What file managers leave in folders."""
ROOM_FOR_FILES = 70
"""The most characters that the path of a file adds to that of its run."""


def data_folder() -> Path:
    """Return `$FLAME_DATA`, or `data` in the current folder."""
    return Path(os.environ.get("FLAME_DATA", "data"))


LASTING_STATE = (
    "if your home folder doesn't last, as in Colab or a container, set XDG_STATE_HOME to a private"
    " folder that does"
)


def state_folder() -> Path:
    """Return where flame keeps what is this user's alone. Raises RuntimeError without a home."""
    return Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local" / "state") / "flame"


def make_dated_folder(parent: Path, suffix: str = "") -> Path:
    """Create a folder that didn't exist, and whose name begins with the time in UTC.

    Raises ConfigError if `parent` can't be written.
    """
    try:
        parent.mkdir(parents=True, exist_ok=True)
        while True:
            folder = parent / f"{datetime.now(UTC):%Y%m%dT%H%M%S%f}Z{suffix}"
            _check_length(folder)
            with suppress(FileExistsError):
                folder.mkdir()
                return folder
    except OSError as error:
        raise ConfigError(
            f"no folder can be created in `{parent}`: {error.strerror}",
            "use a folder that you can write to; to continue a run, copy it there first",
        ) from None


def _check_length(folder: Path) -> None:
    if len(os.path.abspath(folder)) + ROOM_FOR_FILES > longest_path():
        raise ConfigError(
            f"the files in `{folder.absolute()}` would have longer paths than Windows allows",
            "use a folder with a shorter path, or set LongPathsEnabled in the registry",
        )


def weights_file(start_from: str) -> Path:
    """Return the file that `start_from` means: of a folder, the one that peft has saved there."""
    if not (path := Path(start_from)).is_dir():
        return path
    files = [path / f"adapter_model.{ending}" for ending in ("safetensors", "bin")]
    return next(filter(Path.is_file, files), path)


def check_access(path: Path) -> None:
    """Raise ConfigError for what `glob` and `is_file` would pass over for lack of permission."""
    try:
        if not is_file(path) and path.is_dir():
            os.scandir(path).close()
    except PermissionError as error:
        raise ConfigError(
            f"`{path}` can't be read: {error.strerror}",
            "check its permissions, and those of its folders",
        ) from None


def in_order(paths: Iterable[Path]) -> list[Path]:
    """Sort paths alike on all systems. By themselves, those of Windows ignore case."""
    return sorted(paths, key=lambda path: path.parts)


def nearest_existing(folder: Path) -> Path:
    """Return the folder, or its nearest parent that exists."""
    return next(
        place for place in (folder.absolute(), *folder.absolute().parents) if place.exists()
    )


def why_not_writable(folder: Path, option: str) -> ConfigError | None:
    """Return an error if a folder can't be written to, or created; None if it can.

    option: the command-line option that named it.
    """
    place = nearest_existing(folder)
    if not place.is_dir():
        return ConfigError(
            f"`{option} {folder}`: `{place.name}` isn't a folder",
            "use a folder, or a name that doesn't exist yet",
        )
    if not os.access(place, os.W_OK | os.X_OK):
        return ConfigError(
            f"`{option} {folder}`: `{place}` isn't writable", "use a folder that you can write to"
        )
    return None
