"""What a run has recorded, without what it has measured, from memory or from its folder."""

from collections import defaultdict
from dataclasses import dataclass
from functools import cached_property
from itertools import zip_longest
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import orjson

from flame.config import Condition, World
from flame.core.rng import derive
from flame.core.time import SECOND
from flame.launch.preflight.checks.condition_and_world import check_possible
from flame.launch.preflight.preparation import prepare
from flame.launch.preflight.trial.work_counts import form_counter
from flame.runtime.compute.executors import Inline
from flame.runtime.latency import Latency
from flame.runtime.run_assembly import Roles
from flame.runtime.simulation import Simulation
from flame.runtime.storage.journal import NoJournal
from flame.store.rundir import RunDir

Record = dict[str, Any]
OF_THE_PROCESS = ("run_meta", "step_timing", "resource")
MEASURED = ("phases", "wall_s")


@dataclass
class RunHistory:
    """How a run ended, and its records. Each also has its `now`, and its `writer`."""

    verdict: str
    reason: str
    records: list[Record]

    @cached_property
    def by_kind(self) -> dict[str, list[Record]]:
        found = defaultdict(list)
        for record in self.records:
            found[record["kind"]].append(record)
        return found

    def decisions(self) -> "RunHistory":
        """Return the server's records without the clock, which no delay of a message may change."""
        own = [
            record | {"now": 0, "vclock_ns": 0}
            for record in self.records
            if record["writer"] == "aggregator" and record["kind"] not in ("fault", "comm")
        ]
        return RunHistory(self.verdict, self.reason, own)

    def difference(self, other: "RunHistory") -> str | None:
        """Say where two runs first differ; None if they don't."""
        if self.verdict != other.verdict:
            return f"{self.verdict} against {other.verdict}: {other.reason:.200}"
        for one, two in zip_longest(self.records, other.records, fillvalue={"kind": "nothing"}):
            if one != two:
                name = next(name for name in ("kind", *one, *two) if one.get(name) != two.get(name))
                return f"{one['kind']}.{name}: {one.get(name)!s:.80} against {two.get(name)!s:.80}"
        return None


class Jitter(Latency):
    """Delays messages and results by up to half a second, as a busy machine would."""

    def leg(self, src: str, to: str, msg: Any) -> int:
        return derive(0, "leg", src, to, getattr(msg, "id", 0)) % (SECOND // 2)

    def beyond(self, node: str, job: int) -> int:
        return derive(0, "work", node, job) % (SECOND // 2)


def run_in_memory(condition: Condition, latency: Latency | None = None) -> RunHistory:
    """Simulate with the machines and the driver of any run, but without the cost of a folder."""
    records = []

    def write(node: str, now: int, stamp: int | None, record: Any) -> None:
        records.append(_unmeasured(orjson.loads(orjson.dumps(record)), node, now))

    check_possible(condition, World())
    with prepare(condition, World()) as prepared:
        prepared.try_out()
        copied, learner = prepared.condition, prepared.learner
        roles = Roles.new(copied, World(), learner.facts)
        if counter := form_counter(copied, learner.facts.work, lambda: learner):
            roles.server.count_with(counter)
        sink = SimpleNamespace(write=write, takes=lambda level: True)
        parts = roles.server, roles.clients, Inline(learner), NoJournal(), sink
        end = Simulation(*parts, latency=latency).run()
    return RunHistory(end.verdict, end.reason, records)


def stored_history(path: Path) -> RunHistory:
    run = RunDir(path)
    records = [
        _unmeasured(line["record"], line["node"], line["t_ns"])
        for line in run.telemetry.lines()
        if line["record"]["kind"] not in OF_THE_PROCESS
    ]
    return RunHistory(run.verdict.verdict, run.verdict.reason, records)


def _unmeasured(record: Record, node: str, now: int) -> Record:
    kept = {name: value for name, value in record.items() if name not in MEASURED}
    return kept | {"writer": node, "now": now}
