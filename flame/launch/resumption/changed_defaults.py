"""Finds the stored run that a request would have kept before an upgrade changed some defaults."""

import json
from collections.abc import Iterable, Iterator
from contextlib import suppress
from copy import deepcopy
from typing import Any

from flame.config.baselines import baseline_fields, over_baseline
from flame.config.checks.differences import as_counted
from flame.config.condition import Condition
from flame.errors import ConfigError, TelemetryError
from flame.launch.resumption.run_request import RunRequest
from flame.policies.setting_aliases import shown_path
from flame.store.provenance import baseline_digest, flame_edits, origin_of
from flame.store.rundir import RunDir

Path = tuple[str, ...]
NOT_SETTINGS = ("limits", "source")
"""Limits are in no fingerprint, and the user's code is compared on its own."""
SET_BY_TUNING = ("eval", "validation")
"""A tuning gives its runs `auto` here, where they had 0 up to release 0.13."""


def with_former_defaults(request: RunRequest) -> tuple[RunDir, str] | None:
    """Return the run that needs the fewest settings to be kept, and these as a text.

    One with corrections comes last, since no setting keeps it.
    """
    found = []
    for run in request.namesakes():
        with suppress(TelemetryError):
            wanted = _former(run.condition, request.condition) if _could_count(run, request) else {}
            if wanted and _were_defaults(run, wanted):
                found.append((run, wanted))
    if not found:
        return None
    run, wanted = min(found, key=lambda each: (bool(each[0].corrections), len(each[1])))
    is_async = run.condition.loop == "async"
    written = (
        f"`{shown_path('.'.join(path), is_async=is_async)}: {_as_yaml(value)}`"
        for path, value in wanted.items()
    )
    return run, ", ".join(written)


def _could_count(run: RunDir, request: RunRequest) -> bool:
    if not flame_edits(run) or request.rerun_outdated:
        return False
    return (run.code.sources if run.code else {}) == request.code.sources


def _were_defaults(run: RunDir, paths: Iterable[Path]) -> bool:
    """Otherwise the user has written these values then, and now asks for another run."""
    had_other_baseline = origin_of(run).baseline not in (None, baseline_digest(run.condition))
    return had_other_baseline or all(
        run.release < (0, 14) if path == SET_BY_TUNING else run.had_former_default(path)
        for path in paths
    )


def _former(stored: Condition, asked: Condition) -> dict[Path, Any]:
    """Return the stored values that differ; none if the request has chosen one of its own."""
    had, has = (as_counted(each.model_dump(mode="json")) for each in (stored, asked))
    wanted = dict[Path, Any]()
    if asked.eval.validation == "auto" and not stored.eval.validation:
        has["eval"]["validation"] = wanted[SET_BY_TUNING] = 0
    for name in has:
        parts = dict(_differing(had[name], has[name], (name,)))
        if not parts or _are_defaults(has, [*parts]):
            wanted |= parts
        elif _are_defaults(has, [(name,)]):
            wanted[name,] = stored.model_dump(mode="json", exclude_defaults=True).get(name, {})
        else:
            return {}
    return wanted


def _differing(had: Any, has: Any, path: Path) -> Iterator[tuple[Path, Any]]:
    if had == has or path[-1] in NOT_SETTINGS:
        return
    if isinstance(had, dict) and isinstance(has, dict) and had.get("type") == has.get("type"):
        for name in {**had, **has}:
            yield from _differing(had.get(name), has.get(name), (*path, name))
    else:
        yield path, had


def _are_defaults(dump: dict[str, Any], paths: list[Path]) -> bool:
    """Defaults may come from a baseline, or follow other settings. So this leaves them out."""
    fields = deepcopy(dump)
    for *outer, name in paths:
        section = fields
        for key in outer:
            section = section[key]
        section.pop(name, None)
    with suppress(ConfigError, ValueError):
        filled = over_baseline(baseline_fields(dump["baseline"]), fields)
        again = Condition.model_validate(filled).model_dump(mode="json")
        top = paths[0][0]
        return not any(_differing(again[top], dump[top], (top,)))
    return False


def _as_yaml(value: Any) -> str:
    return value if isinstance(value, str) else json.dumps(value)
