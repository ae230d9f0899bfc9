"""Find a data set in one of several folders."""

from collections.abc import Sequence
from pathlib import Path

from flame.errors import ConfigError, unknown


def find_folder(name: str, files: Sequence[str], places: Sequence[Path | str], remedy: str) -> Path:
    """The first of `places` that has all files of the data set `name`.

    Raises ConfigError with the remedy where none of them has.
    """
    for place in map(Path, places):
        if all((place / file).is_file() for file in files):
            return place
    looked = ", ".join(f"`{place}`" for place in places)
    raise ConfigError(f"the data set {name} wasn't found in {looked}", remedy)


def check_split(split: str) -> None:
    """Raise ConfigError unless it is one of the two splits that the known data sets have."""
    if split not in ("train", "test"):
        raise unknown("split", str(split), ["train", "test"], "")
