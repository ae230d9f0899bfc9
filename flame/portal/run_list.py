"""The list of runs. An experiment has the rows and winners of `flame table NAME --best`."""

from collections import Counter, defaultdict
from collections.abc import Sequence

from flame.analysis.results import Results
from flame.analysis.run_metrics import main_metric
from flame.analysis.run_reader import OpenedRun, with_earlier_code, with_one_meaning
from flame.analysis.tables.metric_columns import target_costs, usual_metrics
from flame.analysis.tuning.best_settings import tuning_notes
from flame.config.files.sweeps import describe_point
from flame.errors import ConfigError
from flame.portal.derived_records import Record
from flame.portal.opened_runs import ReadRuns
from flame.portal.tables import last_values, notes_on_todays_code


def listing(reading: ReadRuns) -> Record:
    """Return the `runs`, their `experiments`, the `columns` of both, and `notes`.

    A real run is ranked among real ones, as with `--where world=real`.
    """
    runs, summaries = with_one_meaning([*reading.runs]), [*reading.runs.values()]
    names = [*usual_metrics(runs), *sorted({"time_s", "joules"} & {*target_costs(runs)})[::-1]]
    columns, rows = last_values([[run] for run in runs], names)
    entries = {run.name: its | row for run, its, row in zip(runs, summaries, rows, strict=True)}
    run_sets, experiments = defaultdict[str, list[OpenedRun]](list), []
    for run in runs:
        run_sets[run.run_set].append(run)
    for its in map(with_earlier_code, run_sets.values()):
        for run in its:
            entries[run.name] |= {"is_replaced": run.is_replaced, "score_name": run.score_name}
            entries[run.name] |= {"has_earlier_code": run.has_earlier_code}
        for world in sorted({run.arm.kind for run in its if run.is_whole}):
            results = Results([run for run in its if run.arm.kind == world])
            is_tuning = entries[its[0].name]["is_tuning"]
            found = {"run_set": its[0].run_set, "world": world}
            experiments.append(found | _experiment(results, names, is_tuning=is_tuning))
    unreadable = [
        {"run": path.name, "verdict": ["UNREADABLE", why], "values": {}}
        for path, why in reading.unreadable.items()
    ]
    return _with_common_settings_once([*entries.values(), *unreadable]) | {
        "experiments": experiments,
        "columns": columns,
        "notes": reading.notes,
    }


def _experiment(results: Results, names: Sequence[str], *, is_tuning: bool) -> Record:
    """Return its `arms`, its leading `metric`, and the `notes` on how its runs were chosen."""
    arms, notes = results._grouped
    arms, best = arms and results._arms, []
    runs = [run for arm in arms for run in arm]
    notes = [*notes, *notes_on_todays_code(runs), *tuning_notes(arms)]
    beaten = Counter(arm[0].settings["baseline"] for arm in arms)
    if max(beaten.values(), default=0) > 1 and not is_tuning:
        try:
            winners = results._best()
            best, notes = winners._arms, [*notes, *winners._notes]
        except ConfigError as error:
            notes.append(error.what)
    beaten -= Counter(arm[0].settings["baseline"] for arm in best)
    firsts = {arm[0].name for arm in best if beaten[arm[0].settings["baseline"]]}
    _, rows = last_values(arms, names)
    for (run, *_), row in zip(arms, rows, strict=True):
        row["is_best"] = run.name in firsts
        row["winner"] = run.winner and describe_point(run.winner.point)
    return {"arms": rows, "metric": main_metric(runs), "notes": [*dict.fromkeys(notes)]}


def _with_common_settings_once(listed: Sequence[Record]) -> Record:
    """The page asks for the list every few seconds, and most settings of its runs are equal."""
    first, *others = [run["condition"] for run in listed if "condition" in run] or [{}]
    common = {name for name in first if all(other.get(name) == first[name] for other in others)}

    def rest(run: Record) -> Record:
        return {name: value for name, value in run["condition"].items() if name not in common}

    runs = [run | {"condition": rest(run)} if "condition" in run else run for run in listed]
    return {"runs": runs, "common": {name: first[name] for name in first if name in common}}
