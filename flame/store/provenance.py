"""What a run has recorded of its inputs, besides its settings, and of its hosts.

A run has this in `origin.json`. For runs of version 0.3 and before it is read from the telemetry.
`flame.store.identity` compares it.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import orjson
from pydantic import TypeAdapter

from flame.config.baselines import shipped_baselines
from flame.config.condition import Condition
from flame.errors import TelemetryError
from flame.migrations.large_data import DataDigests
from flame.migrations.old_names import as_hashed
from flame.store.curve_file import CurveFile
from flame.store.flame_code import CodeEdits, FlameCode, code_edits
from flame.store.rundir import RunDir
from flame.system.durable_files import write_durably
from flame.telemetry.checksums import intact
from flame.user_code.code_copy import Code
from flame.user_code.inputs.record import CALLED, Record, read_record
from flame.user_code.inputs.record import NAME as INPUTS
from flame.user_code.module_search import short_digest
from flame.user_code.outside_values import version_of

NAME = "origin.json"
ROUNDING = ("torch", "numpy", "transformers")
"""Libraries whose version may change the last bits."""
FIRST_RECORDING = (0, 15)
"""The first release whose runs record the files and variables that they read."""

Host = Mapping[str, str]
"""`device`, `processor`, `kernels` and versions of libraries, as far as they are known."""


@dataclass(frozen=True, slots=True)
class Origin(DataDigests):
    """Digests and hosts. None stands for what wasn't recorded.

    frozen, init: of the frozen weights, and the first values of the others.
    hosts: one for each time that the run went on elsewhere, and each kind of host of its Ray
        cluster. The launcher's is the last.
    modules: of the user's modules, by file.
    extends: the shorter run of which it has the first rounds.
    flame: flame's code when it began, and each other one that it may have computed with.
    values: those in the user's modules, as texts (`flame.user_code.module_values`).
    baseline: of what flame's baseline of its name said; None if flame has none.
    script_values: the texts of the script's variables that its classes read.
    sites: as `OpenTask.site_digests` returns them. Releases up to 0.9 have none.
    same_sources: pairs of digests that stand for the same class or module (`same_code`).
    used: of all rows that it has used of the task's lazy data, by function. They are empty until
        the run has ended, and for data that never repeat. Releases up to 0.13 have none.
    used_clients: whose data these have; None for all.
    sources, counted: of each plug-in's code, whole and without its unused functions. `counted` is
        empty if all has to count.
    packages: the versions that count (`flame.user_code.outside_values`).
    former: for today's digests of large data, those that releases up to 0.14 gave them. It is empty
        unless the run has met a run of these, and None for such a run itself.
    """

    frozen: str | None = None
    init: str | None = None
    hosts: Sequence[Host] = ()
    modules: Mapping[str, str] | None = None
    extends: str | None = None
    flame: Sequence[FlameCode] = ()
    values: Mapping[str, str] | None = None
    baseline: str | None = None
    script_values: Mapping[str, str] = field(default_factory=dict)
    sites: Mapping[str, str] = field(default_factory=dict)
    same_sources: Mapping[str, str] = field(default_factory=dict)
    used: Mapping[str, str] = field(default_factory=dict)
    used_clients: Sequence[int] | None = None
    former: Mapping[str, str] | None = None
    sources: Mapping[str, str] = field(default_factory=dict)
    counted: Mapping[str, str] = field(default_factory=dict)
    packages: Mapping[str, str] = field(default_factory=dict)

    def __setstate__(self, state: list[Any]) -> None:
        """A pickle of an earlier release lacks the last fields."""
        Origin.__init__(self, *state)

    def write(self, run: Path) -> None:
        write_durably(run / NAME, orjson.dumps(self, option=orjson.OPT_INDENT_2))


_ORIGIN = TypeAdapter(Origin)


def origin_of_code(code: Code) -> Origin:
    """Return the part of an origin that the user's code and values make up."""
    origin = Origin(
        modules=code.digests,
        script_values=code.script_values,
        same_sources=code.same_sources,
        sources=code.sources,
    )
    if (values := code.values) is None:
        return origin
    return replace(
        origin,
        values=values.record,
        counted=values.counted,
        packages={name: version_of(name) for name in values.packages},
    )


def counted_origin(run: RunDir, record: Record | None) -> Origin:
    """Return a run's origin, in which all code counts if it may have called an unused function."""
    is_watched = record and not run.world.joining and all(it.how != CALLED for it in record.inputs)
    return origin_of(run) if is_watched else replace(origin_of(run), counted={})


def origin_of(run: RunDir) -> Origin:
    """Return what a run has recorded. Raises TelemetryError if that was changed."""
    origin = _stored_origin(run)
    return origin if origin.flame else replace(origin, flame=[FlameCode(run.flame_version)])


def _stored_origin(run: RunDir) -> Origin:
    if isinstance(run, CurveFile):
        return run.part("origin", _ORIGIN)
    for file in intact(run.path, NAME):
        try:
            return _ORIGIN.validate_json(file.read_bytes())
        except OSError, ValueError:
            raise TelemetryError(f"`{file}` can't be read; use a good copy of the run") from None
    has_records = any(run.path.glob("telemetry/*"))
    records = run.telemetry.frame("run_meta").to_dicts() if has_records else []
    if not records:
        return Origin()
    first = records[0]
    host = {name: first[name] for name in ("device", "processor", "kernels") if first[name]}
    host |= {name: version for name, version in run.libraries.items() if name in ROUNDING}
    if run.is_of_first_release:  # its digest of the data can't be computed any more
        return Origin(init=first["init"], hosts=[host])
    data, _, frozen = (first["data"] or "").partition("+")
    return Origin(data or None, frozen=frozen, init=first["init"], hosts=[host])


def record_of(run: RunDir) -> Record | None:
    """Return the files and variables that a run has used, if it has a whole record of them.

    Raises TelemetryError if that was changed.
    """
    is_there = not isinstance(run, CurveFile) and intact(run.path, INPUTS)
    return read_record(run.path) if is_there else None


def flame_edits(run: RunDir) -> CodeEdits:
    """Say how the code of flame that made a run differs from today's."""
    return code_edits(origin_of(run).flame)


def baseline_digest(condition: Condition) -> str | None:
    """Return today's `Origin.baseline`."""
    fields = shipped_baselines().get(condition.baseline)
    if not fields:
        return None
    return short_digest(orjson.dumps(as_hashed(fields), option=orjson.OPT_SORT_KEYS))


def host_differences(one: Sequence[Host], other: Sequence[Host]) -> Iterator[str]:
    if one == other:
        return
    for name in dict.fromkeys(name for host in one for name in host):
        first, second = (
            " and ".join(sorted({host_kind(name, host[name]) for host in hosts if name in host}))
            for hosts in (one, other)
        )
        if second and first != second:
            yield f"{name} {first} against {second}"


def host_kind(name: str, value: str) -> str:
    """Leave out the number of a GPU, which changes no bit. Its model is part of `processor`."""
    return value.partition(":")[0] if name == "device" else value


def not_recorded(run: RunDir, origin: Origin) -> str | None:
    """Say what a run of an earlier release hasn't recorded, if that matters for it."""
    missing = []
    if run.condition.external and origin.modules is None and run.code is None:
        missing.append("the modules that its plug-ins import")
    if run.is_of_first_release:
        missing.append("its data and its processor")
    return " or ".join(missing) or None
