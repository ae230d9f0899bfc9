"""Lets the runs of one script share a row, although its classes have had several digests.

A digest changes when the script moves within its project or a module gets annotations, and may
change with a release. A new run records the other digests that its classes have in its folder
(`Origin.same_sources`), and so links the runs beside it that have any of them.
"""

from collections.abc import Iterable
from contextlib import suppress
from functools import cached_property
from itertools import product
from pathlib import Path

import orjson

from flame.config.condition import Condition
from flame.config.plug_in_code import with_digests
from flame.errors import TelemetryError
from flame.migrations.plug_ins import equal_digests
from flame.policies.plugins import outside
from flame.store.curve_file import SUFFIX
from flame.store.provenance import NAME
from flame.store.rundir import RunDir, is_run


class SameCode:
    """The digests that stand for one code, in some folders of runs and beside some runs."""

    def __init__(self, paths: Iterable[Path]) -> None:
        self._paths = [*paths]

    def joined(self, run: RunDir) -> RunDir:
        """Give a run the digests that all runs of its code are shown with, and return it."""
        with suppress(TelemetryError):  # whatever needs a damaged run says so
            if (versions := self.versions(run)) and versions[0] is not run.condition:
                run.count_as(versions[0])
        return run

    def versions(self, run: RunDir) -> list[Condition]:
        """Return a condition under each digest of its plug-ins; none if it has no plug-ins."""
        own = {each.source for each in outside(run.own_condition)}
        if not own or run.changed_files():  # fingerprints need the contents of the files
            return []
        choices = product(*(self._groups.get(source, [source]) for source in own))
        return [
            with_digests(run.own_condition, dict(zip(own, its, strict=True))) for its in choices
        ]

    @cached_property
    def _groups(self) -> dict[str, list[str]]:
        """The digests that equal each one."""
        pairs: list[tuple[str, str]] = []
        paths = map(Path.resolve, self._paths)
        for folder in {path.parent if is_run(path) or path.is_file() else path for path in paths}:
            for file in (*folder.glob(f"*/{NAME}"), *folder.glob(f"*{SUFFIX}")):
                with suppress(OSError, ValueError, LookupError, AttributeError, TypeError):
                    stored = orjson.loads(file.read_bytes())
                    same = stored.get("origin", stored)["same_sources"]
                    pairs += ((one, str(other)) for one, other in same.items())
        return equal_digests(pairs)
