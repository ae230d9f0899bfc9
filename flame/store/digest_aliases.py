"""Lets the runs of one plug-in share a row, although its code has had several digests.

Runs with the same counted code (`flame.user_code.counted_code`) are shown with the digest of the
newest one. So is a run that was kept for that code (`flame.store.files.kept_versions`).

A digest of a script's class also changes when the script moves within its project, and may change
with a release. A new run records these other digests (`Origin.same_sources`), and so links the runs
beside it that have any of them.
"""

from collections import defaultdict
from collections.abc import Iterable
from contextlib import suppress
from functools import cached_property
from itertools import product
from pathlib import Path

import orjson

from flame.config.condition import Condition
from flame.config.plug_in_code import with_sources
from flame.errors import TelemetryError
from flame.migrations.plug_ins import equal_digests
from flame.policies.plugins import outside
from flame.store.curve_file import SUFFIX
from flame.store.files.kept_versions import NAME as KEPT
from flame.store.files.kept_versions import kept_origin, kept_versions
from flame.store.provenance import NAME
from flame.store.rundir import RunDir, is_run


class SameCode:
    """The digests that stand for one code, in some folders of runs and beside some runs.

    written: conditions whose digests the runs of their code are shown with.
    """

    def __init__(self, paths: Iterable[Path], written: Iterable[Condition] = ()) -> None:
        self._paths = [*paths]
        self._written = {each.source for condition in written for each in outside(condition)}

    def joined(self, run: RunDir) -> RunDir:
        """Give a run the digests that all runs of its code are shown with, and return it."""
        with suppress(TelemetryError):  # whatever needs a damaged run says so
            if (versions := self.versions(run)) and versions[0] is not run.condition:
                run.count_as(versions[0])
        return run

    def versions(self, run: RunDir) -> list[Condition]:
        """Return a condition under each digest of its plug-ins; none if it has no plug-ins."""
        own = {each.type: each.source for each in outside(run.own_condition)}
        if not own or run.changed_files():  # fingerprints need the contents of the files
            return []
        last, (groups, by_counted) = kept_origin(run), self._links
        earlier = [each.origin.sources for each in kept_versions(run.path)]
        choices = []
        for where, source in own.items():
            same = by_counted.get((where, last.counted.get(where, "")), [])
            its = [*same, last.sources.get(where, source), source]
            its += (each.get(where, source) for each in earlier)
            linked = dict.fromkeys(each for it in its for each in groups.get(it, [it]))
            choices.append(sorted(linked, key=lambda it: it not in self._written))
        return [
            with_sources(run.own_condition, dict(zip(own, its, strict=True)))
            for its in product(*choices)
        ]

    @cached_property
    def _links(self) -> tuple[dict[str, list[str]], dict[tuple[str, str], list[str]]]:
        """The digests that equal each one, and those of each counted code, the newest first."""
        pairs: list[tuple[str, str]] = []
        by_counted = defaultdict[tuple[str, str], list[str]](list)
        paths = map(Path.resolve, self._paths)
        folders = {path.parent if is_run(path) or path.is_file() else path for path in paths}
        patterns = f"*/{NAME}", f"*/{KEPT}", f"*{SUFFIX}"
        files = [file for folder in folders for it in patterns for file in folder.glob(it)]
        for file in sorted(
            files, key=lambda it: it.parent.name if it.name in (NAME, KEPT) else it.name
        ):
            with suppress(OSError, ValueError, LookupError, AttributeError, TypeError):
                stored = orjson.loads(file.read_bytes())
                for each in stored if file.name == KEPT else [stored]:
                    origin = each.get("origin", each)
                    pairs += ((one, str(other)) for one, other in origin["same_sources"].items())
                    for where, counted in origin.get("counted", {}).items():
                        by_counted[where, counted].insert(0, str(origin["sources"][where]))
        return equal_digests(pairs), by_counted
