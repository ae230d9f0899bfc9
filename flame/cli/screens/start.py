"""The few lines with which `flame run` starts: what will run, what differs, what is wrong."""

from collections.abc import Iterator, Sequence
from typing import Any

from rich.console import Console
from rich.text import Text

from flame.cli.screens.preflight import gate, grid_of, in_words, machine_rows
from flame.config.checks.comparable import shared_fps
from flame.config.stops import StopRules
from flame.config.wording.described import describe_parts
from flame.config.wording.words import is_in_rounds
from flame.launch.preflight.estimates.disk import describe_disk, disk_needed
from flame.launch.preflight.estimates.duration import describe_all
from flame.launch.preflight.findings import Findings
from flame.launch.preflight.issue import is_refused
from flame.launch.preflight.plan import Plan

WITH_VALUES = 3
"""Of more baselines than this, only the names of the fields that differ are shown."""
NOTABLE_BYTES = 10**9
LONGEST = 30
"""Characters of a value."""
COUNTS = "a cycle collects updates from clients; a commit makes a new model from one cycle or more"


def show_briefly(plan: Plan, found: Findings, console: Console, *, force: bool) -> None:
    """Print what will run, and its problems; only these if nothing will."""
    if not is_refused(found.issues, force):
        first = plan.conditions[0]
        task, *_ = describe_parts(first)
        title = Text.assemble((plan.run_set, "bold"), f": {first.trainers} clients on {task}")
        console.print(title.append("  (--verbose shows all settings)", "dim"))
        console.print(grid_of([*_rows(plan, found)]))
    if found.issues:
        console.print(gate(found.issues, force))


def _rows(plan: Plan, found: Findings) -> Iterator[tuple[str, str]]:
    seeds = f"seed{'s' * (len(plan.seeds) > 1)} {', '.join(map(str, plan.seeds))}"
    worlds = " and ".join(dict.fromkeys(world.kind for world in plan.worlds))
    yield "runs", f"{', '.join(plan.baselines)}; {seeds}; {worlds}"
    conditions = [each.condition for each in plan.baselines.values()]
    plain = [each.model_dump(mode="json", exclude={"baseline"}) for each in conditions]
    if differing := [*_differing(plain)]:
        yield "differ in", ", ".join(differing)
    in_rounds = all(map(is_in_rounds, conditions))
    limits = " or ".join(_limits(conditions[0].stop, "rounds" if in_rounds else "commits"))
    yield "until", f"{limits}; {describe_all(plan, found.measured, found.machine)}"
    if not in_rounds:
        yield "counts", COUNTS
    if (disk := disk_needed([(plan, found.measured)]))[1] >= NOTABLE_BYTES:
        yield "disk", describe_disk(disk, plan.runs)
    yield from (row for row in machine_rows(plan, found) if row[0] in ("busy", "off"))
    if len(shared_fps(conditions)) > 1:
        yield "warning", "the baselines can't be compared: they differ in more than policies"
    yield from (("note", note) for note in plan.notes)
    yield from (("warning", caution) for caution in found.cautions)


def _limits(stop: StopRules, commits: str) -> Iterator[str]:
    """Yield the rules that end a run, as `12 cycles`. commits: the word for them."""
    units = {
        "cycles": "cycles",
        "commits": commits,
        "accepts": "accepted updates",
        "runtime_s": "virtual seconds",
        "wall_s": "seconds of wall time",
        "cpu_s": "CPU seconds",
    }
    for rule, limit in stop.model_dump(mode="json", exclude_defaults=True).items():
        if limit is None:
            continue
        if rule in units:
            yield f"{in_words(rule, limit)} {units[rule]}"
        elif rule == "target":
            yield str(stop.target)
        elif rule == "stall":
            yield "a stall"
        else:
            yield f"{rule} {in_words(rule, limit)}"


def _differing(values: Sequence[Any], place: str = "") -> Iterator[str]:
    """Yield the outermost differences. Policies of different types aren't compared inside."""
    if all(each == values[0] for each in values):
        return
    names = [*map(_name, values)]
    if all(isinstance(each, dict) for each in values) and len({*names}) == 1:
        for key in dict.fromkeys(key for each in values for key in each):
            yield from _differing([each.get(key) for each in values], f"{place}.{key}".lstrip("."))
    elif len(values) <= WITH_VALUES and len({*names}) > 1 and max(map(len, names)) <= LONGEST:
        yield f"{place} ({' | '.join(names)})"
    else:
        yield place


def _name(value: Any) -> str:
    if isinstance(value, list):
        return "+".join(map(_name, value)) or "-"
    return str(value.get("type", "set")) if isinstance(value, dict) else in_words("", value)
