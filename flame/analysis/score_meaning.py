"""What a reader must know to interpret a run's scores, and the notes that say it under a table."""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field

import orjson

from flame.store.files.caveats import accident_of, read_caveats
from flame.store.files.cost_audit import wrong_costs
from flame.store.files.final_scores import ANSWER_SCORES, read_answer_scores
from flame.store.rundir import RunDir
from flame.system.warning import kind_of
from flame.tasks.task import PLAIN, UNASKED


@dataclass(frozen=True, slots=True)
class ScoreMeaning:
    """directions: whether less is better, for each metric that the user's classes name.
    kernels: those that the run has used; None if it has asked for no fast ones.
    caveats, answer_caveats: its warnings about all scores, and about those of written answers.
    has_coded_sizes: whether its algorithm has declared the sizes of messages.
    accident: how it went on without clients that it had lost; None if it didn't.
    wrong_costs: the columns that tables and figures withhold.
    """

    directions: Mapping[str, bool] = field(default_factory=dict)
    kernels: str | None = None
    caveats: Sequence[str] = ()
    answer_caveats: Sequence[str] = ()
    has_coded_sizes: bool = False
    accident: str | None = None
    wrong_costs: Sequence[str] = ()


def meaning_of(run: RunDir) -> ScoreMeaning:
    """Raises TelemetryError."""
    processes = run.telemetry.frame("run_meta")
    return ScoreMeaning(
        orjson.loads(next(iter(processes["directions"].drop_nulls()), "{}")),
        None if run.condition.kernels in UNASKED else " and ".join(sorted(run.used_kernels)),
        read_caveats(run.path),
        read_answer_scores(run).doubts,
        run.telemetry.frame("run_end")["has_coded_sizes"].any(),
        accident_of(run),
        wrong_costs(run),
    )


def meaning_notes(
    runs: Sequence[tuple[str, ScoreMeaning]], metrics: Sequence[str]
) -> Iterator[str]:
    """Name the kernels, and yield each kind of caveat once. runs: each with the name of its row."""
    shows_answers = not {*metrics}.isdisjoint(ANSWER_SCORES)
    by_kernels, by_caveat = defaultdict(list), defaultdict(list)
    first_of_kind: dict[str, str] = {}
    for row, meaning in runs:
        by_kernels[meaning.kernels or PLAIN].append(row)
        for text in (*meaning.caveats, *(meaning.answer_caveats if shows_answers else ())):
            by_caveat[first_of_kind.setdefault(kind_of(text), text)].append(row)
        if meaning.accident:
            by_caveat[f"a run {meaning.accident}"].append(row)

    def where(rows: Sequence[str]) -> str:
        is_everywhere = {*rows} == {row for row, _ in runs}
        return "" if is_everywhere else f" (in {', '.join(dict.fromkeys(rows))})"

    if any(meaning.kernels for _, meaning in runs):
        yield "kernels used: " + "; ".join(name + where(rows) for name, rows in by_kernels.items())
    yield from (text + where(rows) for text, rows in by_caveat.items())
