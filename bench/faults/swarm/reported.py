"""Laws on what users report: no kill changes a table, and `flame diff` hides no other score."""

import io
import shutil
from collections.abc import Iterator
from contextlib import redirect_stdout, suppress
from pathlib import Path
from random import Random
from typing import Any
from unittest.mock import patch

import polars as pl

import flame
from bench.faults.swarm.drawing import Plain
from bench.faults.swarm.invariants import Fault
from flame.errors import ConfigError
from flame.launch import lifecycle
from flame.launch.progress_ui import Ui
from flame.launch.run import RunJob
from parity.reports.diff_command import main as diff

SCORES = ("score", "loss", "held_out", "unseen", "validation_score", "personal_validation")


def copy_as_killed(runs: Path, copy: Path) -> None:
    shutil.copytree(runs, copy, ignore=shutil.ignore_patterns("launcher.json", "lock"))


def wrong_reports(
    plain: Plain, resumed: flame.Run, folder: Path, rng: Random, did: list[str]
) -> Iterator[Fault]:
    """resumed: the run of these settings that was interrupted on its way."""
    has_last_score = flame.Condition(**plain).eval.scores_last_model
    moment = "score_last_model" if has_last_score else rng.choice(["compact", "free_disk"])
    did.append(f"kill before {moment}")
    runs, left, go_on = folder / "straight", folder / "left", getattr(lifecycle, moment)

    def copy_first(*given: Any, **options: Any) -> Any:
        copy_as_killed(runs, left)
        return go_on(*given, **options)

    with patch.object(lifecycle, moment, copy_first):
        straight = _run(plain, runs)
    table = _table(straight)
    for when, other in {"on its way": resumed, f"before {moment}": _run(plain, left)}.items():
        if not (its := _table(other)).equals(table):
            yield "kill-changes-table", f"{when}: {its.row(0)} for {table.row(0)}"
    with suppress(ConfigError):  # the changed setting may be out of its range
        yield from _hidden_scores(straight, _run(_changed(plain, rng), folder / "changed"))


def _run(plain: Plain, runs: Path) -> flame.Run:
    return RunJob(flame.Condition(**plain), runs=runs, resume=True).make(Ui())


def _table(run: flame.Run) -> pl.DataFrame:
    metrics = ["rounds", "time", "traffic", "passes", *SCORES]
    results = flame.open_runs(run.path)
    known = results.finals().columns
    return results.table(metrics=[name for name in metrics if name in known]).frame


def _changed(plain: Plain, rng: Random) -> Plain:
    """Change the last score, or halve a number of the method, which the server may never see."""
    if (evaluation := plain.get("eval", {})).get("rows") and rng.random() < 0.3:
        return plain | {"eval": evaluation | {"final": not evaluation.get("final")}}
    method = flame.Condition(**plain).method.model_dump(mode="json")
    names = sorted(name for name, value in method.items() if isinstance(value, float) and value)
    halved = {name: method[name] / 2 for name in rng.sample(names, min(1, len(names)))}
    given = plain.get("method", {})
    return plain | {"method": ({"type": given} if isinstance(given, str) else given) | halved}


def _hidden_scores(one: flame.Run, other: flame.Run) -> Iterator[Fault]:
    mine, theirs = (flame.open_runs(run.path).finals().row(0, named=True) for run in (one, other))
    known = (name for name in SCORES if None not in (mine.get(name), theirs.get(name)))
    if differing := [name for name in known if mine[name] != theirs[name]]:
        with redirect_stdout(io.StringIO()):
            if diff([str(one.path), str(other.path)]) == 0:
                yield "diff-hides-score", f"`flame diff` exits with 0, but {differing} differ"
