"""A curve file: a small JSON file that stands for a run's folder in tables and figures.

`flame export curve` writes it. This module reads what was run and how it ended, and
`flame.analysis.saved_curves` the numbers.
"""

from functools import cached_property
from json import detect_encoding
from pathlib import Path
from typing import Any

import orjson
from pydantic import TypeAdapter, ValidationError

from flame.data.text_files import MEASURED_BYTES, read_bytes
from flame.errors import ConfigError
from flame.folders import in_order
from flame.store.rundir import RunDir, RunDirError, Verdict
from flame.telemetry.reader import Telemetry

SUFFIX = ".curve.json"
MARK, FORMAT = "flame_curve", 1
"""The first key of the file, and its value."""
UNFINISHED = "UNFINISHED"
"""In place of a verdict, for a run that goes on or was killed."""
_TEXT, _TEXTS, _VERDICT = TypeAdapter(str), TypeAdapter(list[str]), TypeAdapter(Verdict)


class CurveFile(RunDir):
    """A run of which only the curve file is at hand. Raises RunDirError if it is none."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._stored = _load(path)
        self._migrated = {}
        self.code = None

    def part[M](self, key: str, model: TypeAdapter[M]) -> M:
        """Return a checked part of the file. Raises RunDirError."""
        try:
            return model.validate_json(orjson.dumps(self._field(key)), strict=True)
        except ValidationError as error:
            fault = error.errors()[0]
            place = ".".join(map(str, (key, *fault["loc"])))
            raise RunDirError(f"`{self.path}`: `{place}`: {fault['msg']}") from None

    @property
    def label(self) -> str:
        """The name of the run's directory."""
        return self.part("run", _TEXT)

    @property
    def verdict(self) -> Verdict | None:
        verdict = self.part("verdict", _VERDICT)
        return None if verdict.verdict == UNFINISHED else verdict

    @property
    def ended(self) -> bool:
        return self.verdict is not None

    @property
    def has_all_records(self) -> bool:
        return False

    def has(self, key: str) -> bool:
        """Whether the file has an optional part."""
        return key in self._stored

    @cached_property
    def data_digests(self) -> list[str]:
        return self.part("data_digests", _TEXTS)

    @cached_property
    def telemetry(self) -> Telemetry:
        raise RunDirError(f"`{self.path}` is a curve file, and this needs the records of the run")

    @property
    def _settings_file(self) -> Path:
        return self.path


def is_curve_file(path: Path) -> bool:
    """Whether a path that stands for a run is meant as a curve file."""
    return path.name.endswith(SUFFIX) or path.is_file()


def run_at(path: Path) -> RunDir:
    """Open a run's directory, or its curve file. Raises RunDirError."""
    return CurveFile(path) if is_curve_file(path) else RunDir(path)


def curve_files_in(folder: Path) -> list[Path]:
    """Return the curve files in a folder, but none whose run lies beside it."""
    files = in_order(folder.glob(f"*{SUFFIX}"))
    return [file for file in files if not (folder / file.name.removesuffix(SUFFIX)).is_dir()]


def _load(path: Path) -> dict[str, Any]:
    again = "`flame export curve` writes one"
    try:
        stored = orjson.loads(_as_text(read_bytes(path, MEASURED_BYTES)))
    except ConfigError as error:
        raise RunDirError(error.what) from None
    except ValueError as error:
        raise RunDirError(f"`{path}` isn't a whole curve file ({error}); {again}") from None
    if not isinstance(stored, dict) or MARK not in stored:
        raise RunDirError(f"`{path}` is neither a run nor a curve file; {again}")
    if stored[MARK] != FORMAT:
        raise RunDirError(
            f"`{path}` has the format {stored[MARK]!r}, but this flame reads {FORMAT}; upgrade"
            " flame, or export the run again"
        )
    return stored


def _as_text(content: bytes) -> str:
    """Editors on Windows may have added a byte order mark, or saved it as UTF-16."""
    return content.decode(detect_encoding(content))
