"""The few lines with which `flame run` starts: what will run, what differs, what is wrong.

What most baselines share has a row for each topic. A baseline that deviates has a row of its own.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from statistics import fmean

from rich.console import Console
from rich.text import Text

from flame.cli.screens.preflight import grid_of, in_words, machine_rows
from flame.config.baselines import shipped_baselines
from flame.config.checks.differences import flatten
from flame.config.condition import Condition
from flame.config.fleet.link_traces import read_traces
from flame.config.fleet.system_model import may_change_jobs
from flame.config.stop_rules import StopRules
from flame.config.wording.descriptions import describe_parts, notable_settings
from flame.config.wording.terms import is_in_rounds
from flame.core.time import SECOND
from flame.hardware.device_assignment import DeviceFleet
from flame.launch.preflight.estimates.disk import describe_disk, disk_needed
from flame.launch.preflight.estimates.duration import SAMPLED, describe_all
from flame.launch.preflight.estimates.measurements import LearnerFacts
from flame.launch.preflight.findings import Findings
from flame.launch.preflight.run_plan import RunPlan
from flame.methods.algorithm import Scheduler
from flame.methods.local_sgd import LocalSgd
from flame.policies.select import Random

NOTABLE_BYTES = 10**9
MOST_DEVICES = 4
MODES = {"sim": "simulated", "real": "real"}
TOPICS = {
    "method": "training",
    "select": "selection",
    "rate": "weighting",
    "server_opt": "server",
    "eval": "evaluation",
}
"""The field's words for settings."""
IN_OTHER_ROWS = (
    *("baseline", "seed", "buffer_size", "concurrency", "loop"),
    *("hardware", "delays.values", "network.up_trace", "network.down_trace"),
)
IN_HEADLINES = ("clients", "task.type", "stop.")
"""The title and the row `until` have those of the first baseline."""
COUNTS = (
    "a cycle collects updates from clients; a round is one cycle or more, and commits a new model"
)


def show_briefly(plan: RunPlan, found: Findings, console: Console) -> None:
    """Print what will run."""
    first = plan.conditions[0]
    task, *_ = describe_parts(first)
    title = Text.assemble((plan.run_set, "bold"), f": {first.clients} clients on {task}")
    console.print(title.append("  (--verbose shows all settings)", "dim"))
    console.print(grid_of([*_rows(plan, found)]))


def _rows(plan: RunPlan, found: Findings) -> Iterator[tuple[str, str]]:
    seeds = f"seed{'s' if len(plan.seeds) > 1 else ''} {', '.join(map(str, plan.seeds))}"
    modes = " and ".join(dict.fromkeys(MODES[world.kind] for world in plan.worlds))
    yield "runs", f"{', '.join(plan.baselines)}; {seeds}; {modes}"
    conditions = [each.condition for each in plan.baselines.values()]
    yield from _setting_rows(conditions, found, is_real=plan.real is not None)
    limits = " or ".join(_limits(conditions[0].stop))
    yield "until", f"{limits}; {describe_all(plan, found.measured, found.machine)}"
    if not all(map(is_in_rounds, conditions)):
        yield "counts", COUNTS
    if (disk := disk_needed([(plan, found.measured)]))[1] >= NOTABLE_BYTES:
        yield "disk", describe_disk(disk, plan.runs)
    yield from dict.fromkeys(row for row in machine_rows(plan, found) if row[0] in ("busy", "off"))
    yield from (("note", note) for note in (*plan.notes, *found.notes))
    yield from (("warning", caution) for caution in found.cautions)


def _limits(stop: StopRules) -> Iterator[str]:
    """Yield the rules that end a run, as `12 rounds`."""
    units = {
        "cycles": "cycles",
        "rounds": "rounds",
        "accepts": "accepted updates",
        "runtime_s": "simulated seconds",
        "wall_s": "seconds of wall time",
        "cpu_s": "CPU seconds",
    }
    for rule, limit in stop.model_dump(mode="json", exclude_defaults=True).items():
        if limit is None:
            continue
        if rule in units:
            yield f"{in_words(rule, limit)} {units[rule]}"
        elif rule in ("target", "stall"):
            yield str(getattr(stop, rule))
        elif rule == "rule" and stop.rule:
            yield f"{stop.rule.type} ends it"
        elif rule != "rule_reads":
            yield f"{rule} {in_words(rule, limit)}"


def _setting_rows(
    conditions: list[Condition], found: Findings, *, is_real: bool
) -> Iterator[tuple[str, str]]:
    hidden = IN_OTHER_ROWS if is_real else (*IN_OTHER_ROWS, "limits.")
    notable, values = {}, {}
    for condition in conditions:
        name, plain = condition.baseline, flatten(condition.model_dump(mode="json"))
        read = dict(_as_read(condition, found.measured[name]))
        named = ((key, key if isinstance(value, str) else "values", value) for key, value in plain)
        values[name] = {key: in_words(field, value) for key, field, value in named} | read
        keys = [key for key in notable_settings(condition) if not key.startswith(hidden)]
        notable[name] = {key: values[name][key] for key in (*read, *keys)}
    # What a shipped name implies would seem to differ, if only the user's baselines showed it.
    spelt_out = [
        pair
        for name in notable
        if name not in shipped_baselines()
        for pair in notable[name].items()
    ]
    for name, settings in notable.items():
        settings.update(pair for pair in spelt_out if pair in values[name].items())
    counts = Counter(pair for settings in notable.values() for pair in settings.items())
    first = values[conditions[0].baseline]
    usual = {"rounds": first["rounds"]}
    usual |= dict(pair for pair, count in counts.items() if 2 * count > len(conditions))
    yield from _by_topic({key: usual[key] for key in usual if not key.startswith(IN_HEADLINES)})
    usual |= {key: first[key] for key in first if key.startswith(IN_HEADLINES)}
    for name, settings in notable.items():
        own = {key: values[name].get(key, "-") for key in settings | usual}
        if own := {key: text for key, text in own.items() if text != usual.get(key)}:
            yield name, "; ".join(map(": ".join, _by_topic(own)))


def _by_topic(settings: Mapping[str, str]) -> list[tuple[str, str]]:
    """Return rows such as `partition`, `dirichlet, alpha 0.3`."""
    topics = defaultdict(list)
    for key, text in settings.items():
        field, _, inner = key.removesuffix(".type").partition(".")
        words = f"no {inner}" if text == "-" else f"{inner} {text}"
        topics[TOPICS.get(field, field)].append(words.strip())
    return [(topic, ", ".join(parts)) for topic, parts in topics.items()]


def _as_read(condition: Condition, measured: LearnerFacts) -> Iterator[tuple[str, str]]:
    """Describe rounds, devices and traces. A trace in a wrong unit shows in its mean rate."""
    goal, at_once = condition.start
    at_once = min(at_once, condition.clients)
    kind = "asynchronous, " if condition.loop == "async" else ""
    more = f", {at_once} at work" if at_once != goal else ""
    if isinstance(condition.method, Scheduler):
        yield "rounds", f"as scheduled, up to {at_once} at work"
    else:
        yield "rounds", f"{kind}{goal} client{'s' if goal > 1 else ''} each{more}"
    if condition.hardware and measured.work:
        clients = min(condition.clients, SAMPLED)
        fleet = DeviceFleet(condition.hardware, measured.work.devices, clients)
        names = Counter(fleet.device(client).name for client in range(clients))
        shares = [f"{count / clients:.0%} {name}" for name, count in names.most_common()]
        if len(names) > MOST_DEVICES:
            files = ", ".join(entry.device for entry in condition.hardware)
            shares[MOST_DEVICES:] = [f"and {len(names) - MOST_DEVICES} more of {files}"]
        yield "devices", ", ".join(shares)
    elif delays := condition.delays.values:
        ends = dict.fromkeys(f"{end(delays):g}" for end in (min, max))
        unit = "a step" if isinstance(condition.method, LocalSgd) else "an update"
        yield "delays", f"{' to '.join(ends)} s {'a pass' if condition.delays.per_pass else unit}"
    if condition.same_clients and not _draws_in_common(condition):
        yield "same_clients", "ignored by this selector"
    if may_change_jobs(condition.system_model):
        yield "times", "nominal on this screen, since `system_model` changes each job"
    for way in condition.network.traces:
        traces = read_traces(condition.network, way)
        rates, length_s = [t.mean_mbit for t in traces], fmean(t.period for t in traces) / SECOND
        spread = f" ({len(rates)} traces, {min(rates):.4g} to {max(rates):.4g})"
        spread = spread if len(rates) > 1 else ""
        yield f"{way}link", f"{fmean(rates):.4g} Mbit/s on average over {length_s:g} s{spread}"


def _draws_in_common(condition: Condition) -> bool:
    return isinstance(condition.select, Random) and condition.select.every == "cycle"
