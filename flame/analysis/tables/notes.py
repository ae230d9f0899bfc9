"""The notes below a table: how its rows differ, their units, and what its numbers are of."""

import re
from collections import Counter, defaultdict
from collections.abc import Collection, Hashable, Iterable, Iterator, Mapping, Sequence
from itertools import combinations
from typing import Any

from flame.analysis.costs.budget import Budget
from flame.analysis.measures import AT_BEST_VALIDATION, LOSS_DROPS, MEASURES
from flame.analysis.personal_model_scores import SCORED_SHARE
from flame.analysis.run_metrics import loss_drop_note, main_metric
from flame.analysis.run_reader import OpenedRun
from flame.analysis.run_settings import as_text, describe
from flame.analysis.tables.metric_columns import (
    heading,
    is_in_curves,
)
from flame.analysis.tables.row_names import ABSENT
from flame.analysis.targets_and_budgets import STALLED
from flame.analysis.tuning.best_settings import repeats_test_values
from flame.config.baselines import baseline_notes
from flame.config.fleet.delays import ONE_SECOND
from flame.config.stop_rules import MAY_LEARN_MORE
from flame.core.metric_direction import MACRO, assumed_lower, is_error
from flame.cumulative_costs import ON_REQUEST, TRAFFIC
from flame.methods.flower import Flower
from flame.methods.local_sgd import LocalSgd
from flame.methods.method import Method
from flame.policies.server_log import PREFIX, TAKEN
from flame.store.rundir import GOOD

LOCAL_WORK = re.compile(r"method\.((\w+_)?(epochs|steps)|seconds|batch_size|partial_work\..*)")
"""The settings that say how much a client trains in a round."""
RATE = "method.lr"
FINE_TUNING = [f"fine_tune.{name}" for name in ("epochs", "steps", "lr", "batch_size", "only")]


Rows = Sequence[tuple[Sequence[OpenedRun], Mapping[str, Any]]]
"""The runs of each row, and the cells that name it."""


def notes_on_metrics(
    runs: Sequence[OpenedRun],
    metrics: Sequence[str],
    finals: Mapping[str, str],
    target: float | None,
    budget: Budget | None,
) -> list[str]:
    """Say where a number isn't of the model or the test rows that its title suggests."""
    notes = [
        f"`{name}` always equals its value on the test set, so it may be computed on that"
        for name in finals.values()
        if repeats_test_values(runs, name)
    ]
    notes += [
        f"`{name}` is its last value, and no mean over the run"
        for name in finals.values()
        if name.startswith(PREFIX) and name not in TAKEN
    ]
    reaching = main_metric(runs)
    if target is not None and reaching != "score":
        notes.append(f"the target is one of {heading(reaching, runs)[0]}, for all rows")
    if tuned := _names(run for run in runs if run.settings.get("fine_tune.who")):
        notes.append(f"{tuned}: times and costs leave out fine-tuning")
    of_classes = [name for name in metrics if name in (*MACRO, "mcc", "f1")]
    notes += [
        f"some runs lack `{name}`, which flame records since release 0.10"
        for name in MACRO
        if name in metrics and any(run.curve.height and name not in run.curve for run in runs)
    ]
    of_server = ({"score", "loss", *MEASURES, *of_classes} - {AT_BEST_VALIDATION}) & {*metrics}
    if of_server or (target is not None and reaching == "score"):
        notes += _personal_models(runs, of_classes)
    if AT_BEST_VALIDATION in metrics:
        notes += _on_best_validation(runs)
    has_peaks = not {"peak", AT_BEST_VALIDATION}.isdisjoint(metrics)
    if any(run.final_row for run in runs) and (target is not None or has_peaks):
        notes.append("final scores are of all test rows, but peaks and targets of `eval.rows`")
    whole = [name for name, column in finals.items() if not is_in_curves(column, runs)]
    if budget and whole:
        notes.append(f"the budget doesn't limit measures of a whole run: `{'`, `'.join(whole)}`")
    if budget and any(run.final_row for run in runs):
        notes.append("scores within a budget are of `eval.rows`, and not of all test rows")
    notes += dict.fromkeys(
        f"{run.settings['baseline']}: {run.task_score} is that of the server's model; the"
        " algorithm's own result is `score`"
        for run in runs
        if run.task_score in metrics and run.score_name != run.task_score
    )
    notes += dict.fromkeys(
        assumed_lower(run.task_score)
        for run in runs
        if run.sign < 0 and is_error(run.task_score)
        if run.task_score not in run.meaning.directions
    )
    if LOSS_DROPS.keys() & metrics:
        notes += filter(None, [loss_drop_note(run.reopened() for run in runs if run.curve.height)])
    return notes


def _on_best_validation(runs: Sequence[OpenedRun]) -> Iterator[str]:
    """Say which runs lack that measure, and which have it of other models or samples."""
    evaluated = [run for run in runs if run.curve.height]
    metric = main_metric(runs)
    lacking = [run for run in evaluated if run.reported(AT_BEST_VALIDATION, metric) is None]
    if lacking:
        yield (
            f"{len(lacking)} of {len(runs)} runs lack `{AT_BEST_VALIDATION}`, which needs"
            " validation scores of the model that is tested, as `eval.validation: 0.1` gives them;"
            " personal models also need `eval.held_out`"
        )
    personal = (run for run in evaluated if run.is_personal and run.score_name == run.task_score)
    names = _names(personal)
    if names and metric == "score":
        yield f"{names}: `{AT_BEST_VALIDATION}` is of personal models, on their held-out samples"
    if repeats_test_values(runs, "validation_score"):
        yield f"the validation scores equal the test scores, so `{AT_BEST_VALIDATION}` is the peak"


def _personal_models(runs: Sequence[OpenedRun], others: Sequence[str]) -> list[str]:
    personal = [run for run in runs if run.is_personal and not run.has_personal_layers]
    if not personal:
        return []
    names = _names(personal)
    remedy = "report `held_out`"
    also = ", as is any target" if main_metric(runs) == "score" else ""
    if not all("held_out" in run.curve.columns for run in personal):
        remedy = "to score those, set `eval.held_out: 0.2` and keep the telemetry level `full`"
    scores = ", ".join([*others, heading("score", runs)[0]])
    return [
        f"{names}: {scores} and loss are of the server's model, and not of the"
        f" clients' personal ones{also}; {remedy}"
    ]


def notes_on_baselines(runs: Sequence[OpenedRun]) -> list[str]:
    notes, names = baseline_notes(), dict.fromkeys(run.baseline for run in runs)
    return [f"{name}: {notes[name]}" for name in names if name in notes]


def starts_at(run: OpenedRun, target: float, metric: str) -> bool:
    """Whether the evaluation before the first round is at the target."""
    if metric not in run.curve:
        return False
    scores = run.curve.filter(version=0)[metric].drop_nulls()
    return any(run.sign_of(metric) * (score - target) >= 0 for score in scores)


def note_on_work(rows: Rows) -> list[str]:
    """Say if arms differ in how much their clients train, unless a column shows that."""
    works = [
        {key: value for key, value in run.settings.items() if value and LOCAL_WORK.fullmatch(key)}
        for (run, *_), _ in rows
    ]
    labelled = [*zip(rows, works, strict=True)]
    hidden = {key for (_, label), work in labelled for key in work.keys() - label}
    keys = sorted(key for key in hidden if len({as_text(work.get(key)) for work in works}) > 1)
    names = defaultdict(list)
    for (arm, label), work in labelled:
        words = describe(work, keys).replace("method.", "") or "no such setting"
        name = [label.get("run_set"), label.get("name", arm[0].settings["baseline"])]
        names[words].append(" ".join(filter(None, name)))
    groups = [f"{words} in {', '.join(dict.fromkeys(each))}" for words, each in names.items()]
    return [f"local work differs: {'; '.join(groups)}"] if keys else []


def note_on_fine_tuning(rows: Rows) -> list[str]:
    """Say if the arms that fine-tune do so differently, unless a column shows that."""
    names = defaultdict(list)
    for (run, *_), label in rows:
        if run.settings.get("fine_tune.who"):
            given = {key: run.settings[key] for key in FINE_TUNING if run.settings.get(key)}
            if "fine_tune.steps" not in given:
                given = {"fine_tune.epochs": 1} | given
            words = describe(given, [key for key in given if key not in label])
            names[words.replace("fine_tune.", "") or "no other setting"].append(row_name(label))
    groups = [f"{words} in {', '.join(each)}" for words, each in names.items()]
    return [f"fine-tuning differs: {'; '.join(groups)}"] if len(groups) > 1 else []


def note_on_rates(rows: Rows) -> list[str]:
    """Name the clients' learning rates if they differ, unless a column or the tuning does."""
    by_rate, is_hidden = defaultdict(list), False
    for (run, *_), label in rows:
        if (rate := run.settings.get(RATE)) is not None:
            by_rate[as_text(rate)].append(row_name(label))
            is_hidden |= RATE not in (*label, *(run.winner.tuned if run.winner else ()))
    groups = [f"{rate} in {', '.join(names)}" for rate, names in by_rate.items()]
    return [f"`{RATE}` differs: {'; '.join(groups)}"] if is_hidden and len(by_rate) > 1 else []


def _names(runs: Iterable[OpenedRun]) -> str:
    return ", ".join(dict.fromkeys(run.settings["baseline"] for run in runs))


def row_name(label: Mapping[str, Any]) -> str:
    return " ".join(as_text(cell) for cell in label.values() if cell != ABSENT)


def notes_on_extremes(rows: Rows) -> list[str]:
    """Say if a row rests on few clients, or on one round. A note quotes the first such run."""
    found = defaultdict[str, list[str]](list)
    for arm, label in rows:
        name = row_name(label)
        for run in arm:
            for kind, text in run.basis.extremes.items() if run.basis else ():
                found[f"{name} {kind}"].append(f"{name}, seed {run.settings['seed']}: {text}")
    return [
        first + (f" (likewise {len(others)} more of its seeds)" if others else "")
        for first, *others in found.values()
    ]


def notes_on_endings(rows: Rows) -> list[str]:
    notes = []
    for arm, label in rows:
        name = row_name(label)
        endings = Counter(run.verdict for run in arm if run.verdict not in GOOD)
        notes += [f"{name}: {count} of {len(arm)} {verdict}" for verdict, count in endings.items()]
    has_stalled = any(run.verdict == STALLED for arm, _ in rows for run in arm)
    return [*notes, MAY_LEARN_MORE] if has_stalled else notes


# ---- The notes under a table on what its bytes include.


NOTABLE_SHARE = 0.1
WITHOUT_HEADERS = {
    "down_bytes": ["timed_down_bytes"],
    "up_bytes": ["timed_up_bytes"],
    "bytes": [*ON_REQUEST, "server_bytes"],
}


def notes_on_bytes(runs: Sequence[OpenedRun], columns: Collection[str]) -> Iterator[str]:
    """columns: those of the curves that the table shows."""
    evaluated = [run for run in runs if run.curve.height]
    timed = [run for run in evaluated if all(map(run.has_cost, ON_REQUEST))]
    if (lacking := len(evaluated) - len(timed)) and not {*columns}.isdisjoint(ON_REQUEST):
        yield (
            f"{lacking} of {len(runs)} runs have no uplink and downlink, which need telemetry"
            " `full` and a run made after release 0.9"
        )
    if coded := _names(run for run in runs if run.meaning.has_coded_sizes):
        yield f"{coded}: bytes, time and energy follow declared sizes (`coded_bytes`)"
    alone = _names(run for run in runs if not run.is_federated)
    if alone and not {*columns}.isdisjoint(TRAFFIC):
        yield f"{alone}: no traffic is shown, since no model is shared"
    shares = [
        1 - sum(run.final(part) or 0 for part in WITHOUT_HEADERS[column]) / whole
        for run in timed
        for column in WITHOUT_HEADERS.keys() & columns
        if (whole := run.final(column))
    ]
    if max(shares, default=0) > NOTABLE_SHARE:
        yield (
            f"up to {100 * max(shares):.0f} % of these bytes are flame's headers, which `uplink`"
            " and `downlink` leave out"
        )


# ---- Says if a table has held-out scores of only some clients.


def notes_on_scored_clients(
    name: str, arm: Sequence[OpenedRun], target: float | None, budget: Budget | None, window: int
) -> Iterator[str]:
    """Yield the least share of clients behind a row's numbers. target: one of `held_out`."""
    runs = [run for run in arm if SCORED_SHARE in run.curve]
    shares = {
        f"within {budget}" if budget else "at the end": [
            budget.last_row(run).get(SCORED_SHARE) if budget else run.final(SCORED_SHARE)
            for run in runs
        ]
    }
    if target is not None:
        shares["at the target"] = [
            run.cost_to(target, SCORED_SHARE, "held_out", window) for run in runs
        ]
    least = {when: min(filter(None, found), default=1) for when, found in shares.items()}
    if few := [f"{100 * share:.3g} % {when}" for when, share in least.items() if share < 1]:
        yield (
            f"{name}: held-out scores are only of the clients that have trained, as few as"
            f" {', and '.join(few)}"
        )


# ---- Rows whose time or rounds are in different units, so that neither is ahead of the other.
#
# The default delay is that of a step or an update, however much work that is. And a round of
# FedAsync is a single update.


TIMES = ("time_s", "time_to_peak")
NOTES = {
    "time": (
        "the default delays give unequal work the same time, so such rows get no speed-up or bold"
        " against each other; give `hardware` or `delays.per_pass`"
    ),
    "rounds": (
        "some rows make a round of each update, so equal rounds don't give them as many updates,"
        " and what depends on rounds gets no speed-up or bold against the others; compare by time"
        " or uploads, and stop by `accepts` or `runtime_s`"
    ),
}

Units = dict[str, Hashable]
"""By the keys of `NOTES`, for those that a value rests on."""


def units_of(run: OpenedRun, column: str, until: Iterable[str] | None) -> Units:
    """Return what a value of this column is measured in.

    until: the columns of its budget; empty for a cost to a target, and None for the run's end.
    """
    if column == "peak_bytes":  # it doesn't grow with the length of a run
        return {}
    units, columns = Units(), {column, *(until or ())}
    if not columns.isdisjoint(TIMES) or (until is None and run.settings.get("stop.runtime_s")):
        units["time"] = _work_of_a_delay(run)
    if "commits" in columns or (until is None and _stops_by_rounds(run)):
        units["rounds"] = _is_one_update(run)
    return {name: unit for name, unit in units.items() if unit is not None}


def gets_fewer_updates(run: OpenedRun) -> bool:
    """Whether its limit counts rounds, each of which is a single update."""
    return _stops_by_rounds(run) and bool(_is_one_update(run))


def notes_on_units(scales: Iterable[Units]) -> Iterator[str]:
    """Yield a note for each unit in which two of these differ."""
    for one, other in combinations(scales, 2):
        yield from (NOTES[name] for name in one if one[name] != other.get(name, one[name]))


def notes_on_rounds(scales: Iterable[Units]) -> Iterator[str]:
    """Yield the note on rounds, which any table needs: its rows have learned from unequal work."""
    return (note for note in notes_on_units(scales) if note == NOTES["rounds"])


def on_equal_terms(rows: Sequence[int], scales: Sequence[Units]) -> list[list[int]]:
    """Split rows into groups within which no units differ."""
    groups = list[list[int]]()
    for row in rows:
        for group in groups:
            if not (scales and any(notes_on_units(scales[each] for each in (row, *group)))):
                group.append(row)
                break
        else:
            groups.append([row])
    return groups


def _work_of_a_delay(run: OpenedRun) -> Hashable:
    """None unless the time rests on the default delays alone."""
    settings = run.settings
    modelled = ("hardware", "system_model", "network.", "delays.per_pass", "delays.computing_s")
    if any(value and name.startswith(modelled) for name, value in settings.items()):
        return None
    # A user's class is stored without its parent, so its settings must tell the family.
    has = {name.split(".")[1] for name in settings if name.startswith("method.")}
    family = LocalSgd if "epochs" in has else Flower if "config" in has else Method
    delays = family.defaults.get("delays", ONE_SECOND)["values"]
    if settings.get("delays.values") != [*delays]:
        return None
    size = settings.get("method.batch_size"), settings.get("method.perturb.probes", 1)
    return family, size, settings.get("method.checkpointed")  # only `backprop` has that


def _stops_by_rounds(run: OpenedRun) -> bool:
    limits = ("rounds", "cycles", "accepts", "runtime_s")
    given = {name for name in limits if run.settings.get(f"stop.{name}")}
    return bool(given) and given <= {"rounds", "cycles"}


def _is_one_update(run: OpenedRun) -> bool | None:
    """None if the settings don't tell, as for a scheduler or a gate that pools several cycles."""
    settings = run.settings
    if run.ignores_goal:
        return None
    if settings["buffer_size"] > 1:
        return False
    return True if "method.epochs" in settings and settings["loop"] == "async" else None
