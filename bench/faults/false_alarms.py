"""Measures the false alarms of the ladder, and the power of its statistical rungs.

    python -m bench.faults.false_alarms LAW [--pairs 1000] [--first 0] [--cycles 60 240]
        [--out FILE]

LAW is a file of `flame calibrate` with the latencies of a real machine.

**False alarms.** Each pair is one toy condition in arrival order, simulated twice with different
random latencies. So the two runs differ as two real runs do, and only by chance. One of them takes
the place of the real run. An enforced FAIL is a false alarm. Holm's procedure promises a share of
at most ALPHA.

**Power.** A known difference is added to the series that a rung compared. A mean is shifted by a
constant; in a distribution, a share of the values is moved beyond all others. The table says how
often the difference is caught (FAIL) or missed (PASS), for several sample sizes. A difference of
exactly the tolerance exceeds it in only half of the cases at any sample size, so 1.5 and 2 times
the tolerance are tried too.

FILE gets a line for each pair. Pairs that it already has aren't repeated.
"""

import argparse
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, NamedTuple
from unittest.mock import patch

import numpy as np
import orjson
from scipy import stats

from flame.config import Condition, World
from flame.launch.run import run
from flame.store.rundir import RunDir, RunPair
from parity.engine import Options, Report, check
from parity.measures import statistics
from parity.measures.statistics import ALPHA, outcome
from parity.rung import Measure
from parity.rungs import LADDER

SIZES = (10, 20, 40, 80, 160, 320, 640)
"""Sample sizes at which the power is measured."""
FACTORS = (1.0, 1.5, 2.0)
"""Sizes of the added difference, in multiples of the tolerance."""
MACHINE_RUNGS = ("Lt", "Sp")
"""Rungs that judge the machine, not the pair: `lateness` and `sim_speedup`.

A user sees their failures too, so they count, and the table names them.
"""

TOY: dict[str, Any] = {
    "clients": 10, "commit_order": "arrival", "pacing": "relative", "eval": {"rows": 256},
    "delays": {"values": [0.15, 0.2, 0.25, 0.25, 0.3, 0.3, 0.4, 0.5, 0.5, 0.6]},
}  # fmt: skip
SHAPES: dict[str, dict[str, Any]] = {
    "async": {
        "buffer_size": 3,
        "concurrency": 6,
        "loop": "async",
        "select": "random",
        "commit": ["agg_goal"],
    },
    "sync": {
        "buffer_size": 5,
        "concurrency": 5,
        "loop": "sync",
        "select": "random",
        "staleness": "exact",
        "method": {"type": "forward_gradient", "perturb": "guided"},
        "commit": [{"type": "variance", "threshold": 0.3}, {"type": "cap", "max": 6}],
    },
    "phones": {
        "buffer_size": 3,
        "concurrency": 6,
        "loop": "async",
        "select": "all",
        "commit": ["agg_goal"],
        "awareness": "notified",
        "availability": {"trace": "phone_2st", "time_scale": 6000, "abandon_s": 9000},
    },
}


class RecordedStatistic(NamedTuple):
    """A statistic that a rung computed, and the data that it compared."""

    name: str
    statistic: statistics.EffectSize
    real: statistics.Array
    sim: statistics.Array
    tol: float
    aligned: bool


@dataclass(frozen=True, slots=True)
class ComparedPair:
    """The report of a pair, and the statistics of each rung: code -> statistics."""

    report: Report
    recorded: dict[str, list[RecordedStatistic]]


def condition(shape: str, cycles: int, seed: int) -> Condition:
    """Return the toy condition `shape`, which is a key of `SHAPES`."""
    return Condition.model_validate(
        TOY | SHAPES[shape] | {"baseline": shape, "seed": seed, "stop": {"cycles": cycles}}
    )


def compare_pair(law: Path, shape: str, cycles: int, number: int) -> ComparedPair:
    """Simulate pair `number` with two draws of the latencies in `law`, and compare it."""
    with TemporaryDirectory() as folder:
        worlds = [
            World(kind="sim", latency=str(law), draw=2 * number + side, journal=False, blobs="none")
            for side in (0, 1)
        ]
        one, other = (
            RunDir(run(condition(shape, cycles, number + 1), world, runs=folder).path)
            for world in worlds
        )
        with record_statistics() as recorded:
            report = check(RunPair(one, other), LADDER, Options(force=True))
        return ComparedPair(report, _by_rung(report, recorded))


@contextmanager
def record_statistics() -> Iterator[list[tuple[RecordedStatistic, Measure]]]:
    """Record each statistic that is computed in this context, with its measure."""
    made: list[tuple[RecordedStatistic, Measure]] = []
    measure = statistics._measure

    def remember(
        name: str,
        statistic: statistics.EffectSize,
        real: Any,
        sim: Any,
        *,
        tol: float,
        aligned: bool,
    ) -> Measure:
        done = measure(name, statistic, real, sim, tol=tol, aligned=aligned)
        made.append((RecordedStatistic(name, statistic, real, sim, tol, aligned), done))
        return done

    with patch.object(statistics, "_measure", remember):
        yield made


def _by_rung(
    report: Report, made: Sequence[tuple[RecordedStatistic, Measure]]
) -> dict[str, list[RecordedStatistic]]:
    """Assign the recorded statistics to rungs.

    A rung may replace the effect of a measure, so measures are recognised by the other fields.
    """
    of_measure = {(done.name, done.p, done.critical, done.n): recorded for recorded, done in made}
    found: dict[str, list[RecordedStatistic]] = defaultdict(list)
    for result in report.results:
        for each in result.finding.measures:
            recorded = of_measure.get((each.name, each.p, each.critical, each.n))
            if recorded is not None:
                found[result.rung.id].append(recorded)
    return found


# ---- power


def with_shift(recorded: RecordedStatistic, factor: float, n: int) -> Measure:
    """Return the measure of the first `n` values, after adding a difference to the simulation.

    factor: size of the difference, in multiples of the tolerance.
    """
    real, sim = recorded.real[:n], recorded.sim[:n]
    if isinstance(recorded.statistic, statistics.MeanDifference):
        sim = sim + factor * recorded.tol * recorded.statistic.scale
    else:
        moved = np.random.Generator(np.random.Philox(key=n)).permutation(n)[
            : round(factor * recorded.tol * n)
        ]
        sim = sim.copy()
        sim[moved] = max(real.max(), sim.max()) + 1e3
    return statistics._measure(
        recorded.name, recorded.statistic, real, sim, tol=recorded.tol, aligned=recorded.aligned
    )


def shift_outcomes(pair: ComparedPair) -> Iterator[dict[str, Any]]:
    """Yield the verdict on each added difference.

    The strictest level of Holm's procedure is used, as if this were the measure with the smallest
    p.
    """
    family = sum(len(result.finding.measures) for result in pair.report.results)
    for rung, recorded in pair.recorded.items():
        for each in recorded:
            if not each.real.std() and not each.sim.std():
                continue
            for n in (size for size in SIZES if size <= min(each.real.size, each.sim.size)):
                for factor in FACTORS:
                    measure = with_shift(each, factor, n)
                    ended = {False: "FAIL", True: "PASS", None: "SKIP"}[
                        outcome(measure, measure.p <= ALPHA / family)
                    ]
                    yield {
                        "rung": rung,
                        "measure": each.name,
                        "n": n,
                        "factor": factor,
                        "ended": ended,
                    }


# ---- the study


def study(
    law: Path,
    shapes: Sequence[str],
    cycles: Sequence[int],
    pairs: int,
    powered: int,
    out: Path,
    first: int = 0,
) -> None:
    """Make the pairs that the file `out` lacks. Shapes and lengths take turns.

    powered: number of pairs for which the power is measured.
    first: number of the first pair. Pair i has the seed i + 1.
    """
    held = read_pairs(out)
    there = {(line["shape"], line["cycles"], line["pair"]) for line in held}
    kinds = [(shape, length) for shape in shapes for length in cycles]
    for number in range(first, first + pairs):
        shape, length = kinds[number % len(kinds)]
        if (shape, length, number) in there:
            continue
        pair = compare_pair(law, shape, length, number)
        line = {"shape": shape, "cycles": length, "pair": number, **summarize(pair.report)}
        if number < first + powered:
            line["power"] = list(shift_outcomes(pair))
        with out.open("ab") as file:
            file.write(orjson.dumps(line, option=orjson.OPT_APPEND_NEWLINE))


def summarize(report: Report) -> dict[str, Any]:
    """Return the failures and the numbers of verdicts. `MACHINE_RUNGS` are listed separately."""
    statistics = [result for result in report.results if result.finding.measures]
    failed = {
        result.rung.id: result.reason
        for result in report.results
        if result.verdict == "FAIL" and not result.warn
    }
    return {
        "failed": {rung: reason for rung, reason in failed.items() if rung not in MACHINE_RUNGS},
        "of_the_machine": {
            rung: reason for rung, reason in failed.items() if rung in MACHINE_RUNGS
        },
        "verdicts": Counter(result.verdict for result in report.results),
        "by_statistic": Counter(result.verdict for result in statistics),
        "measures": sum(len(result.finding.measures) for result in statistics),
    }


def read_pairs(path: Path) -> list[dict[str, Any]]:
    """Return the pairs in a file; none if it doesn't exist."""
    return [orjson.loads(line) for line in path.read_bytes().splitlines()] if path.is_file() else []


def alarm_table(held: Sequence[dict[str, Any]]) -> list[str]:
    """Return a Markdown table of false alarms for each shape and length."""
    titles = (
        "loop | cycles | pairs | with an enforced FAIL | share, 95 % interval | which | PASS, SKIP"
        " by statistic"
    )
    rows = [f"| {titles} |", "|---|---|---|---|---|---|---|"]
    for key in [*sorted({(line["shape"], line["cycles"]) for line in held}), None]:
        group = [line for line in held if key is None or (line["shape"], line["cycles"]) == key]
        wrong = [line for line in group if line["failed"] or line["of_the_machine"]]
        which = Counter(rung for line in wrong for rung in line["failed"] | line["of_the_machine"])
        mean = [
            sum(line["by_statistic"].get(verdict, 0) for line in group) / len(group)
            for verdict in ("PASS", "SKIP")
        ]
        names = ", ".join(f"{rung} {count}" for rung, count in which.most_common()) or "-"
        rows.append(
            f"| {' | '.join(map(str, key or ('all', '-')))} | {len(group)} | {len(wrong)} |"
            f" {_share(len(wrong), len(group))} | {names} | {mean[0]:.1f}, {mean[1]:.1f} |"
        )
    return rows


def _share(wrong: int, many: int) -> str:
    """Return a share with its exact binomial interval (Clopper and Pearson)."""
    interval = stats.binomtest(wrong, many).proportion_ci(0.95, "exact")
    return f"{wrong / many:.1%}, {interval.low:.1%} to {interval.high:.1%}"


def power_table(held: Sequence[dict[str, Any]]) -> list[str]:
    """Return a Markdown table of caught / missed differences for each measure and sample size."""
    ended: dict[tuple[str, str, float], dict[int, Counter[str]]] = defaultdict(
        lambda: defaultdict(Counter)
    )
    for line in held:
        for each in line.get("power", ()):
            ended[each["rung"], each["measure"], each["factor"]][each["n"]][each["ended"]] += 1
    rows = [
        f"| rung, measure | shift | {' | '.join(f'n={size}' for size in SIZES)} |",
        f"|---|---|{'---|' * len(SIZES)}",
    ]
    for (rung, measure, factor), by_n in sorted(ended.items()):
        cells = [_cell(by_n[size]) if size in by_n else "" for size in SIZES]
        rows.append(f"| {rung} {measure} | {factor:g} | {' | '.join(cells)} |")
    return rows


def total_table(held: Sequence[dict[str, Any]]) -> list[str]:
    """Return a Markdown table of the verdicts on each shift, over all measures and sample sizes."""
    shifts = [shift for line in held for shift in line.get("power", ())]
    counts = Counter((shift["factor"], shift["ended"]) for shift in shifts)
    rows = ["| shift | FAIL | PASS | SKIP |", "|---|---|---|---|"]
    for factor in FACTORS:
        cells = [str(counts[factor, verdict]) for verdict in ("FAIL", "PASS", "SKIP")]
        rows.append(f"| {factor:g} | {' | '.join(cells)} |")
    return rows


def _cell(ended: Counter[str]) -> str:
    total = ended.total()
    return f"{ended['FAIL'] / total:.0%} / {ended['PASS'] / total:.0%} ({total})"


def main(argv: Sequence[str] | None = None) -> int:
    """Make the missing pairs, and print the tables."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("law", type=Path, help="a file of flame calibrate")
    parser.add_argument("--pairs", type=int, default=1000)
    parser.add_argument(
        "--power", type=int, default=20, help="number of pairs for which the power is measured"
    )
    parser.add_argument("--first", type=int, default=0, help="number of the first pair")
    parser.add_argument("--cycles", type=int, nargs="+", default=[60, 240])
    parser.add_argument("--shapes", nargs="+", choices=tuple(SHAPES), default=list(SHAPES))
    parser.add_argument("--out", type=Path, default=Path("false_alarms.jsonl"))
    options = parser.parse_args(argv)
    study(
        options.law,
        options.shapes,
        options.cycles,
        options.pairs,
        options.power,
        options.out,
        options.first,
    )
    held = read_pairs(options.out)
    for table in (alarm_table, power_table, total_table):
        print(*table(held), sep="\n", end="\n\n")
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
