"""Finds the stored runs that have the user's classes under another digest.

A digest counts paths from the script's folder, so it changes when the script moves within its
project. Another release or Python may give another one too: those up to 0.14 hashed bytecode. So
the classes of such a run are loaded, if they are trusted, and hashed as today's are. None of their
functions is called. New runs record the digests that were found, so that tables give all one row.

The same goes for a module that has only got other annotations (`annotated_modules`).
"""

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import flame
from flame.config.condition import Condition
from flame.config.plug_in_code import CODE_LOCK, code_of
from flame.errors import TelemetryError
from flame.store.origin import Origin, origin_of
from flame.store.rundir import RunDir, named_like_runs
from flame.store.user_values import other_readable_values
from flame.system.one_call import memoized, one_call
from flame.user_code.annotated_modules import reannotated
from flame.user_code.cell_digests import names_a_copy
from flame.user_code.cells import PYTHON, PickledClasses
from flame.user_code.code import EARLIER_SOURCES, Code, copied_source, module_of, module_source
from flame.user_code.project_paths import script_folder
from flame.user_code.stored import digests_in, is_trusted, made_with


@one_call()
def note_earlier_sources(condition: Condition, runs: Path) -> None:
    """Let the `Code` of a condition have the other digests of its classes among some runs."""
    with CODE_LOCK:
        code = code_of(condition)
    if {*code.sources.values()} <= {*code.same_sources.values()}:
        return

    def note() -> None:
        others = [*_with_edited_modules(runs, code)]
        if code.cells is not None:
            others += memoized((_made_otherwise, runs), lambda: [*_made_otherwise(runs)])
        for run in others:
            for its, todays in same_sources(run, code).items():
                EARLIER_SOURCES[todays].add(its)

    memoized((note_earlier_sources, runs, *code.sources.values()), note)


def same_sources(run: RunDir, code: Code, *, may_move: bool = True) -> dict[str, str]:
    """Return today's digest for each other one that the run has of the same class or module.

    may_move: also if the paths are the same, and only the script is elsewhere.
    """
    with suppress(TelemetryError):
        if (stored := run.code) is None:
            return {}
        same = reannotated(stored.modules, code.modules)
        for where, its in stored.sources.items() if same or _is_made_otherwise(run) else ():
            if (todays := code.sources.get(where, its)) == its:
                continue
            if not names_a_copy(module_of(where), where):
                is_same = bool(same) and module_source(where, its, stored.modules) == todays
            else:
                is_same = todays in _sources_of_class(run, where, code, may_move=may_move)
            same |= {its: todays} if is_same else {}
        return same
    return {}


def _sources_of_class(run: RunDir, where: str, code: Code, *, may_move: bool) -> Iterator[object]:
    stored, today = run.code, Origin(script_values=code.script_values)
    if stored and stored.cells and not other_readable_values(origin_of(run), today):
        folders = [stored.cells.folder or script_folder(), *([script_folder()] if may_move else [])]
        for folder in folders if is_trusted(stored) else ():
            yield _source(stored, where, run.condition.seed, folder)


def _with_edited_modules(runs: Path, code: Code) -> Iterator[RunDir]:
    """Yield one run for each version of the code."""
    now = {name: module.digest for name, module in code.modules.items()}
    with suppress(OSError):  # whatever needs the folder says so
        versions = {digests_in(it): it for it in named_like_runs(runs.absolute())} if now else {}
        for its, path in versions.items():
            with suppress(TelemetryError):
                if any(now.get(name, digest) != digest for name, digest in its):
                    yield RunDir(path)


def _made_otherwise(runs: Path) -> Iterator[RunDir]:
    with suppress(OSError):  # whatever needs the folder says so
        for path in named_like_runs(runs):
            with suppress(TelemetryError):
                if made_with(path) and _is_made_otherwise(run := RunDir(path)):
                    yield run


def _is_made_otherwise(run: RunDir) -> bool:
    is_of_release = run.flame_version.partition("+")[0] == flame.__version__
    return not is_of_release or made_with(run.path) != (PYTHON, script_folder().as_posix())


def _source(stored: Code, where: str, seed: int, folder: Path) -> str | None:
    def load(cells: PickledClasses) -> dict[str, type]:
        with suppress(Exception):  # then they count as other classes
            return {f"{each.__module__}:{each.__qualname__}": each for each in cells.load()[0]}
        return {}

    cells = stored.cells
    assert cells is not None
    with CODE_LOCK, suppress(Exception):
        kind = memoized((_source, cells.digest), lambda: load(cells))[where]
        return copied_source(kind, stored.modules, seed, folder)
    return None
