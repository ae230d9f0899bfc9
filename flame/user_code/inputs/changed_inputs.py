"""Compares the record of a run's inputs with today's files and variables, or with another run's.

Contents count, so `touch`, a move or a fresh clone costs no run. A file that is gone is forgiven if
only the data were read from it, or if it is a cache that another run has made.
"""

import os
import re
from collections.abc import Iterator
from functools import cached_property
from pathlib import Path
from typing import NamedTuple

from flame.system.call_cache import memoized
from flame.system.paths import is_library
from flame.user_code.code_copy import Code
from flame.user_code.inputs import record as inputs
from flame.user_code.inputs.record import (
    FOLDER,
    KEY,
    MISSING,
    Input,
    Record,
    digest_now,
    read_record,
)
from flame.user_code.inputs.recorder import InputRecorder, ignored_names, outputs_among, settled
from flame.user_code.module_values import named

OF_THE_JOB = re.compile(
    r"\$((?!.*(ARRAY_TASK_ID|ARRAY_INDEX|PROCID|SGE_TASK_ID|JOBINDEX))"
    r"(SLURMD?|PBS|LSB|SGE|NCCL|SSH|XDG|WANDB|MLFLOW|HF|TQDM)_.*|MASTER_(ADDR|PORT)|NSLOTS"
    r"|.*(_VISIBLE_DEVICES|(OMP|MKL|BLAS)_NUM_THREADS|JOB_?ID|TMPDIR)|(?i:(https?|all|no)_proxy)"
    r"|HOME|USER(NAME|PROFILE)?|LOGNAME|HOST(NAME)?|PWD|(PYTHON)?PATH|TE?MP|SCRATCH|TERM|COLUMNS"
    r"|FLAME_CORES)"
)
"""Variables that say where a job runs."""
OTHER_CONTENTS = "other contents of"


def _is_of_job(each: Input, now: str = "") -> bool:
    is_setting = any(digest.endswith(inputs.NO_FOLDER) for digest in (each.digest, now))
    return bool(OF_THE_JOB.fullmatch(each.name)) and not is_setting


def described(names: list[str]) -> list[str]:
    """Return what `Differences.inputs` says of some changed inputs."""
    return [f"{OTHER_CONTENTS} {named(names)}"] if names else []


class InputChanges(NamedTuple):
    """changed: the inputs that differ now. unsure: those that may, but cost no run.

    data: the changed files that only the task's data have needed.
    digests: what the changed inputs have now, by `Input.key`.
    """

    changed: list[str]
    unsure: list[str]
    data: list[str]
    digests: dict[str, str]

    @property
    def findings(self) -> list[str]:
        of_data = [f"other data in {named(self.data)}"] if self.data else []
        return of_data + described(self.changed)


Writers = dict[str, list[Record]]
"""By path, the runs that have written a file."""


def homes_of(code: Code, runs: Path) -> dict[str, str]:
    """Return the folders from which the code may have made absolute paths."""
    homes = {"": Path.cwd(), "runs": runs.resolve()}
    if code.cells and code.cells.folder:
        homes["script"] = code.cells.folder
    tops = {
        it.file.partition("/")[0]: it.path.parents[it.file.count("/")]
        for it in code.modules.values()
    }
    return {name: str(folder) for name, folder in (homes | tops).items() if not is_library(folder)}


class InputsNow:
    """Today's state of the inputs of one folder's runs, for the code that would be run."""

    def __init__(self, runs: Path, code: Code) -> None:
        self._runs, self._homes = runs, homes_of(code, runs)

    def changes(self, record: Record) -> InputChanges:
        changed, unsure, data, digests = list[str](), list[str](), list[str](), dict[str, str]()
        for each, place, now in self._differing(record):
            is_of_job = each.is_variable and (KEY in (now, each.digest) or _is_of_job(each, now))
            if is_of_job or each.how == "updated":
                unsure.append(place)
            elif each.is_variable or not self._is_cache(each._replace(name=place), now):
                (data if each.is_data and not each.is_variable else changed).append(place)
                digests[each.key] = now
        changed, unsure, data = (
            [*dict.fromkeys(map(_shown, it))] for it in (changed, unsure, data)
        )
        return InputChanges(changed, unsure, data, digests)

    def moved(self, record: Record) -> list[Input]:
        """Return the inputs of a run that goes on, with the paths that they have now."""
        return [it._replace(name=self._places(it.name, record)[0]) for it in record.inputs]

    def _differing(self, record: Record) -> Iterator[tuple[Input, str, str]]:
        """Yield each input that isn't as it was, with its place and its digest now."""
        its_own = {(it.name, it.digest) for it in record.inputs if it.how == "written"}
        for each in _compared(record):
            places = self._places(each.name, record)
            for place in places:
                now = digest_now(each._replace(name=place))
                is_equal = now.rstrip(inputs.NO_FOLDER) == each.digest.rstrip(inputs.NO_FOLDER)
                if (is_equal and now != KEY) or self._is_ignored(each.name, record):
                    continue
                # The code has given the variable its default, in this process or in the run's.
                both = {now, each.digest}
                is_set = MISSING in both and any((each.name, it) in its_own for it in both)
                is_elsewhere = (
                    os.path.exists(os.environ.get(place[1:], ""))
                    if each.is_variable
                    else now == MISSING
                )
                if not (is_set or (each.is_data and is_elsewhere)):
                    yield each, place, now
        yield from ((each, each.name, "") for each in record.inputs if each.how == "updated")

    def _is_ignored(self, name: str, record: Record) -> bool:
        return inputs.is_ignored(name, [*record.ignored, *memoized(ignored_names, ignored_names)])

    def _places(self, name: str, record: Record) -> list[str]:
        """Return what a path may stand for. Which folder the code has begun with isn't known."""
        if record.homes == self._homes or not os.path.isabs(name):
            return [name]
        both = [(Path(it), Path(self._homes.get(key, it))) for key, it in record.homes.items()]
        path = Path(name)
        inner = [str(now / path.relative_to(it)) for it, now in both if path.is_relative_to(it)]
        beside = [(it.parent, now.parent) for it, now in both if path.is_relative_to(it.parent)]
        outer = [str(now / path.relative_to(it)) for it, now in beside if not inner]
        has_moved = record.homes.get("runs") != self._homes.get("runs")  # and not only the script
        if "*" in name:
            places = inner if has_moved and inner else [*inner, name]
            return [next(filter(inputs.matches, places), places[0])]
        if has_moved and inner and not any(map(os.path.exists, inner)):
            return inner[:1]
        return [*filter(os.path.exists, dict.fromkeys([*inner, *outer, name]))] or [name]

    def _is_cache(self, each: Input, now: str) -> bool:
        """A run that has made the file must still have its inputs, or it would make another."""
        if now != MISSING and not each.is_data and each.how != inputs.AWAITED:
            return False
        paths = Path(os.path.abspath(each.name)), *Path(os.path.abspath(each.name)).parents
        writers = (record for path in paths for record in self._writers.get(str(path), ()))
        return any(each.is_data or self._is_current(record) for record in writers)

    def _is_current(self, record: Record) -> bool:
        return all(
            now in ("", KEY) or _is_of_job(it, now) for it, _, now in self._differing(record)
        )

    @cached_property
    def _writers(self) -> Writers:
        """A study asks for each of its runs, and a new run changes the folder's time."""
        last = memoized((InputsNow, self._runs), dict[str, Writers])
        if (state := repr((self._runs.stat().st_mtime_ns, self._homes))) not in last:
            last.clear()
            last[state] = self._read_writers()
        return last[state]

    def _read_writers(self) -> Writers:
        found = Writers()
        for file in self._runs.glob(f"*/{inputs.NAME}"):
            record = read_record(file.parent)
            for each in self.moved(record) if record else ():
                if record and each.how in ("written", "updated") and not each.is_variable:
                    found.setdefault(os.path.abspath(each.name), []).append(record)
        return found


def _compared(record: Record) -> list[Input]:
    """A killed run may have written what it gave to a library, and hasn't looked into folders."""
    outputs, variables = outputs_among(record.inputs), set[str]()
    found = []
    for each in record.inputs:
        if each.how not in ("read", "probed", "pattern", inputs.AWAITED) or each.name in variables:
            continue
        if each.is_variable:
            variables.add(each.name)  # a later process has what the code set
        is_open = each.digest == FOLDER and each.how == "read"
        found += [] if is_open or outputs.explain(each) else [each]
    return found


def _shown(name: str) -> str:
    return name.removeprefix(os.getcwd() + os.sep)


def count_inputs(recorder: InputRecorder, *, with_data: bool) -> int | None:
    """Count what a process has read that would cost a run; None if it couldn't be watched."""
    seen = [*recorder.seen.values()]
    found = [it._replace(is_data=it.is_data and not with_data) for it in settled(seen)]
    digests = digests_by_name(Record({}, recorder.ignored, found))
    return None if any(it.how == "unwatched" for it in seen) else sum(map(bool, digests.values()))


def digests_by_name(record: Record) -> dict[str, str]:
    """Return the inputs that would cost a run, by names that a move of the project keeps.

    Its outputs have empty digests. Files of data are left out, since their rows are compared.
    """
    start = record.homes.get("", "") + os.sep
    outputs = [each for each in record.inputs if each.how in ("written", "updated")]
    return {
        each.name.removeprefix(start): each.digest if each.how != "written" else ""
        for each in (*_compared(record), *outputs)
        if each.digest != KEY and not _is_of_job(each)
        if each.is_variable or not each.is_data
        if not inputs.is_ignored(each.name, record.ignored)
    }
