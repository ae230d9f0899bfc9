"""What has changed of the user's code and inputs since a run, and the mark that vouches for that.

A mark is a digest of what each changed thing was and is. So it fits no later edit.
"""

from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace
from typing import NamedTuple

from flame.launch.resumption.run_request import RunRequest, same_sources
from flame.policies.plugins import outside
from flame.store.files.kept_versions import KeptVersion, kept_versions
from flame.store.identity import other_packages
from flame.store.provenance import Origin, counted_origin
from flame.store.rundir import RunDir
from flame.store.variable_differences import changed_values, other_values, uncompared_values
from flame.user_code.code_copy import Code, digest_of
from flame.user_code.counted_code import (
    WORD,
    edited_definitions,
    have_one_code,
    ignored_by,
    reached_code,
)
from flame.user_code.inputs.cached_inputs import named_in
from flame.user_code.inputs.changed_inputs import InputChanges, InputsNow, homes_of
from flame.user_code.inputs.record import Record
from flame.user_code.inputs.recorder import ignored_names
from flame.user_code.module_search import short_digest
from flame.user_code.module_values import OUTSIDE, named
from flame.user_code.outside_values import ARGV
from flame.user_code.secrets import IGNORES
from flame.user_code.value_texts import DECLARED, IGNORED

IF_HARMLESS = f"if they change no result, list them in `{IGNORES}`"
_UNSEEN = (None, IGNORED, DECLARED)


class RunChange(NamedTuple):
    """why: a sentence without its subject, the run; empty if nothing that counts has changed.

    is_edit: the code is among the changes. changes: how many there are.
    version: what the run must note if it is kept; None if that is its last version already.
    """

    why: str
    mark: str
    is_edit: bool
    changes: int
    uncompared: list[str]
    version: KeptVersion | None


def change_since(
    run: RunDir, record: Record | None, request: RunRequest, doubts: Mapping[str, str]
) -> RunChange:
    """Compare with the closest version of a run. doubts: further reasons, each by its digest."""
    first, then, given = (
        counted_origin(run, record),
        run.code and run.code.values,
        request.code.values,
    )
    if (
        given
        and OUTSIDE in given.texts
        and given.arguments is not None
        and not (then and then.counted)
    ):
        # Up to 0.15, a run has at most its whole command line.
        flags = {name: text for name, text in given.record.items() if name.startswith(ARGV)}
        first = replace(first, values={**(first.values or {}), **flags})
        if not then or then.arguments != given.arguments:
            doubts = {**doubts, ascii(given.arguments): "isn't known to have had these arguments"}
    sources = first.sources or {each.type: each.source for each in outside(run.condition)}
    versions = [KeptVersion(replace(first, sources=sources)), *kept_versions(run.path)]
    now = request.origin if first.counted else replace(request.origin, counted={})
    is_same_code = request.fingerprint == run.run_fp
    listed = ignored_by(run.code.modules) if not is_same_code and run.code else set()
    if gone := listed and listed - {*ignored_names()}:
        doubts = {**doubts, ascii(sorted(gone)): f"had {named(sorted(gone))} in `{IGNORES}`"}

    def since(had: KeptVersion) -> RunChange:
        before, read = had.origin, InputChanges([], [], [], {})
        if record:
            read = InputsNow(request.runs, request.code).changes(record.with_digests(had.inputs))
        its_run, is_copy = (run, is_same_code) if had is versions[0] else (None, False)
        code = [] if is_copy else [*_other_code(its_run, before, now, request.code)]
        unknown = _no_longer_ignored(before, now) if first.sources else []
        new = {digest: why for digest, why in doubts.items() if digest not in had.doubts}
        of_script = other_values(before, now, of_script=True) if code else None
        values = [*filter(None, [of_script, other_values(before, now)]), *read.findings]
        changed = changed_values(before, now)
        found = [*_edits(run, request.code, now, changed, bool(of_script))] if code else []
        packages = other_packages(before, now)
        found += filter(None, [packages, f"no record of {named(unknown)}" if unknown else ""])
        reasons = [f"had {' and '.join(found + values)}"] if found or values else []
        may_ignore = values and (of_script or not code)  # an edit would still count
        why = " and ".join([*reasons, *new.values()]) + (f"; {IF_HARMLESS}" if may_ignore else "")
        states = code, changed, read.digests, packages, unknown, [*new]
        is_noted = had is versions[-1] and not why and (is_copy or before.sources == now.sources)
        today = KeptVersion(now, {**had.inputs, **read.digests}, [*had.doubts, *new])
        return RunChange(
            why,
            short_digest(ascii(states).encode())[:8],
            bool(code),
            len([*code, *changed, *read.digests, *found, *new]),
            [*uncompared_values(before, now), *read.unsure],
            None if is_noted else today,
        )

    return min(map(since, reversed(versions)), key=lambda each: each.changes)


def with_named_inputs(version: KeptVersion, run: RunDir, request: RunRequest) -> KeptVersion:
    """Add the files and variables that only the edit names or reaches, and so no record has."""
    folders, inputs = homes_of(request.code, request.runs).values(), {**version.inputs}
    whole = [code.texts for code in (run.code or Code(), request.code)]
    for both in whole, map(reached_code, whole):
        old, new = (named_in(texts, folders) for texts in both)
        inputs |= {key: digest for key, digest in new.items() if key not in old}
    return replace(version, inputs=inputs)


def _other_code(
    run: RunDir | None, before: Origin, now: Origin, code: Code
) -> Iterator[tuple[str | None, str]]:
    """Yield two digests of each edited plug-in. run: the one whose copy `before` describes."""
    for where, source in now.sources.items():
        its, counted = before.sources.get(where), before.counted.get(where)
        if its == source or (counted and counted == now.counted.get(where)):
            continue
        if run and run.code and _has_script(run.code, code, where):
            if have_one_code(run.code.modules, code.modules):
                continue
        elif run and same_sources(run, code, may_move=run.has_all_records).get(its or "") == source:
            continue
        yield counted or its, now.counted.get(where, source)


def _has_script(stored: Code, code: Code, where: str) -> bool:
    """Whether a run's plug-in differs from today's in no more than the contents of its modules."""
    if (plug_in := code.plug_ins.get(where)) is None:
        return False
    modules = {name: stored.modules[name] for name in plug_in.modules if name in stored.modules}
    return stored.sources.get(where) == digest_of(modules, plug_in.digest)


def _no_longer_ignored(before: Origin, now: Origin) -> list[str]:
    """The run hasn't recorded these values."""
    unknown = (name for name, text in (before.values or {}).items() if text == IGNORED)
    return [name for name in unknown if (now.values or {}).get(name) not in _UNSEEN]


def _edits(
    run: RunDir, code: Code, now: Origin, changed: Collection[str], has_other_values: bool
) -> Iterator[str]:
    """Name the files and their definitions, but for the `changed` values, which are named anyway.

    has_other_values: the script's variables differ.
    """
    stored, places = run.code or Code(), list[str]()
    left_out = {*changed, *(code.values.unused if code.values and now.counted else ())}
    for name, module in code.modules.items():
        old = stored.modules.get(name, replace(module, source=b""))
        edited = (f"{name}.{it}" for it in edited_definitions([old.source], [module.source]))
        names = [it.rstrip(".") for it in edited if it not in left_out]
        places += [f"`{module.file}`{_listed(names, name)}"] if names else []
    if (
        stored.cells
        and code.cells
        and not all(_has_script(stored, code, it) for it in code.sources)
    ):
        words = WORD.findall(" ".join(each.text for each in code.plug_ins.values()))
        names = edited_definitions(stored.cells.texts.values(), code.cells.texts.values())
        names = [it for it in names if it and it.partition(".")[0] in words]
        names = [it for it in names if not (has_other_values and it in code.script_values)]
        is_cause = names or (not has_other_values and stored.modules.keys() == code.modules.keys())
        places += [f"the script{_listed(names)}"] if is_cause else []
    if places or not (has_other_values or changed):
        yield f"other code in {' and '.join(places) or 'its classes'}"


def _listed(names: list[str], module: str = "") -> str:
    """A module's own name stands for its statements outside of definitions."""
    shown = [name for name in names if name != module]
    others = "" if shown == names else ", and outside of them"
    return f" ({named(shown)}{others})" if shown else ""
