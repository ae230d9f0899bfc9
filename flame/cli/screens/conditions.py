"""`flame conditions`: lists conditions with their fingerprints, and shows how two differ."""

import sys
from collections.abc import Sequence
from pathlib import Path

import orjson
from rich.console import Console

from flame.cli.consoles import BAD, WELL, table
from flame.config.checks.differences import differences
from flame.config.condition import Condition
from flame.config.experiments import load
from flame.config.files.json_schema import schema
from flame.config.fingerprint import condition_fp, run_fp
from flame.errors import ConfigError, reading_runs
from flame.store.rundir import RunDir

SIDES = ("one", "other")


def list_conditions(experiments: Path | None, out: Console) -> int:
    """List each baseline of each experiment, with the fingerprints for its first seed."""
    registry = load(experiments)
    rows = [
        [
            name,
            each.condition.baseline,
            ",".join(map(str, run_set.seeds)),
            condition_fp(each.condition),
            run_fp(each.condition),
        ]
        for name, run_set in registry.run_sets.items()
        for each in registry.resolve(name, seeds=run_set.seeds[:1], tuned={})
    ]
    titles = ("experiment", "baseline", "seeds", "condition_fp", "run_fp")
    out.print(table(out, titles, rows, ("seeds", "condition_fp"), folded="baseline"))
    return WELL


def show_difference(names: Sequence[str], experiments: Path | None, out: Console) -> int:
    """Show each field in which two conditions differ. The exit code is 1 if they do.

    Raises ConfigError if a name isn't a condition.
    """
    if len(names) != 2:
        raise ConfigError(
            f"two conditions can be compared, not {len(names)}",
            "give two, such as `quick smoke/fwdllm`, or none to list all",
        )
    one, other = (find_condition(name, experiments) for name in names)
    rows = [["-" if cell is None else str(cell) for cell in row] for row in differences(one, other)]
    if not rows:
        out.print(
            f"{names[0]} and {names[1]} are the same condition, run_fp {run_fp(one)}",
            soft_wrap=True,
        )
        return WELL
    for title, name in zip(SIDES, names, strict=True):
        out.print(f" {title:<5}  {name}", soft_wrap=True)
    out.print(table(out, ("field", *SIDES), rows, ()))
    prints = dict.fromkeys((condition_fp(one), condition_fp(other)))
    out.print(
        f"condition_fp {' and '.join(prints)}{', shared by both' if len(prints) == 1 else ''}"
    )
    return BAD


def print_schema() -> int:
    """Print the JSON schema: `flame conditions --schema > experiments.schema.json`."""
    sys.stdout.buffer.write(
        orjson.dumps(schema(), option=orjson.OPT_INDENT_2 | orjson.OPT_APPEND_NEWLINE)
    )
    return WELL


def find_condition(name: str, experiments: Path | None) -> Condition:
    """Find the condition of a run directory, of `RUN_SET/BASELINE`, or of a `RUN_SET` with one
    baseline.
    """
    if (Path(name) / "condition.json").is_file():
        with reading_runs("give another run, or EXPERIMENT/BASELINE"):
            return RunDir(Path(name)).condition
    registry = load(experiments)
    run_set, _, baseline = name.partition("/")
    known = registry.run_sets.get(run_set.replace("_", "-"))
    only, seeds = [baseline] if baseline else None, known.seeds[:1] if known else None
    found = registry.resolve(run_set, only=only, seeds=seeds, tuned={})
    if len(found) > 1:
        first = found[0].condition.baseline
        raise ConfigError(
            f"`{name}` has {len(found)} baselines",
            f"choose one, such as `{run_set}/{first}`",
        )
    return found[0].condition
