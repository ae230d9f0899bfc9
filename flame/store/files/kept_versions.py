"""The later versions of the user's code and inputs for which a run was kept, in `kept.json`.

A version is there because it changes nothing that counts, or because the user has vouched for it.
Tables show the run as one of its last version.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path

import orjson
from pydantic import TypeAdapter

from flame.store.provenance import Origin, origin_of
from flame.store.rundir import RunDir
from flame.system.durable_files import write_durably
from flame.user_code.inputs.record import Record

NAME = "kept.json"
OF_THE_CODE = ("modules", "values", "script_values", "sources", "counted", "packages")


@dataclass(frozen=True, slots=True)
class KeptVersion:
    """origin: as `origin_of_code` returns it.

    inputs: the digests of the files and variables that differ from the run's record.
    doubts: what else the user has vouched for, such as an edit of flame.
    """

    origin: Origin
    inputs: Mapping[str, str] = field(default_factory=dict)
    doubts: Sequence[str] = ()


_VERSIONS = TypeAdapter(list[KeptVersion])


def kept_versions(run: Path) -> list[KeptVersion]:
    """The last wanted one comes last. If the file is damaged, the user is asked again."""
    with suppress(OSError, ValueError):
        return _VERSIONS.validate_json((run / NAME).read_bytes())
    return []


def add_version(run: Path, version: KeptVersion) -> None:
    others = [each for each in kept_versions(run) if each != version]
    with suppress(OSError):  # a kept run may be read-only
        write_durably(run / NAME, orjson.dumps([*others, version], option=orjson.OPT_INDENT_2))


def kept_origin(run: RunDir) -> Origin:
    """Return a run's origin in its last version. Raises TelemetryError."""
    origin = origin_of(run)
    for last in kept_versions(run.path)[-1:]:
        return replace(origin, **{name: getattr(last.origin, name) for name in OF_THE_CODE})
    return origin


def kept_record(run: Path, record: Record) -> Record:
    """Return a run's record of inputs in its last version."""
    return record.with_digests(versions[-1].inputs) if (versions := kept_versions(run)) else record
