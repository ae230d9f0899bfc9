"""The selections of a run, each with what the selector knew at that moment."""

from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from heapq import merge
from typing import Any

import numpy as np

from flame.config import Condition
from flame.core.rng import derive
from flame.errors import ConfigError
from flame.methods import LocalSgd
from parity.derived.eligible_clients import Pools, all_pools
from parity.run_pair import Run


@dataclass(frozen=True, slots=True)
class Reported:
    """The last news of a client: its cycle, and the loss and utility of an accepted update."""

    cycle: int
    loss: float | None = None
    utility: float | None = None


@dataclass(slots=True)
class RecordedChoice:
    """One selection. Its mappings are valid until the next one is made.

    condition: of the run, before any of its `changes`.
    number: of earlier selections. round, version: of the model.
    slots: the free ones. eligible: number of clients to choose from.
    pool: returns their names; None if they can't be reconstructed.
    assigned: those who got an assignment before the next selection, each as often as it was drawn.
    percentile: of Oort's pacer, if it is recorded.
    accepted, missed: each client's last accepted update, and the last time that it was too slow.
    last_chosen: the cycle in which this selector last chose a client.
    samples: of the clients for which the records have that number.
    earlier: number of earlier selections in its cycle.
    """

    condition: Condition
    number: int
    cycle: int
    round: int
    version: int
    policy: str
    chosen: list[str]
    places: list[int] | None
    scores: list[dict[str, Any]] | None
    slots: int
    eligible: int
    pool: Callable[[], list[str] | None]
    assigned: list[str]
    accepted: Mapping[str, Reported]
    missed: Mapping[str, Reported]
    last_chosen: Mapping[str, int]
    samples: Mapping[str, int]
    percentile: float | None
    earlier: int

    def derive(self, *path: int | str) -> int:
        """Return the random number that the condition's seed gives for this path."""
        return derive(self.condition.seed, *path)


def choices_of(run: Run) -> Iterator[RecordedChoice]:
    """Yield the selections in their order."""
    known: dict[bool, dict[str, Reported]] = {True: {}, False: {}}
    news, assigned, samples = _news(run), _assigned(run), _samples(run)
    coming, last_chosen = next(news, None), dict[str, int]()
    before: dict[str, Any] = {"cycle": None, "policy": None}
    earlier = 0
    for number, row in enumerate(run.frame("selection").sort("_seq").iter_rows(named=True)):
        while coming is not None and coming[0] < row["_seq"]:
            _, is_accepted, node, reported = coming
            known[is_accepted][node] = reported
            coming = next(news, None)
        if row["policy"] != before["policy"]:
            last_chosen = {}
        earlier = earlier + 1 if row["cycle"] == before["cycle"] else 0
        yield RecordedChoice(
            run.condition,
            number,
            row["cycle"],
            row["round"],
            row["model_version"],
            row["policy"],
            row["chosen"],
            row["places"],
            row["scores"],
            slots=row["concurrency"] - row["in_flight"],
            eligible=row["eligible"],
            pool=partial(_pool, run, number),
            assigned=assigned[number],
            accepted=known[True],
            missed=known[False],
            last_chosen=last_chosen,
            samples=samples,
            percentile=row["percentile"],
            earlier=earlier,
        )
        last_chosen.update(dict.fromkeys(row["chosen"], row["cycle"]))
        before = row


def _news(run: Run) -> Iterator[tuple[int, bool, str, Reported]]:
    """Yield what selectors learn, in order: seq, whether it is an update, its client, and what."""
    columns = ("cycle", "_seq", "trainer", "loss", "utility")
    updates = run.frame("accepted", *columns, "accepted").filter("accepted").sort("_seq")
    accepted = (
        (seq, True, node, Reported(cycle, loss or 0.0, utility or 0.0))
        for cycle, seq, node, loss, utility in updates.select(columns).iter_rows()
    )
    late = run.frame("straggler", "_seq", "id", "trainer", "dropped", "why").filter("dropped")
    sent_in = dict(run.frame("dispatch", "id", "cycle").iter_rows()) if late.height else {}
    missed = (
        (seq, False, node, Reported(sent_in[key]))
        for seq, key, node, _, why in late.sort("_seq").iter_rows()
        if why in ("surplus", "deadline") and key in sent_in
    )
    return merge(accepted, missed, key=lambda each: each[0])


def _assigned(run: Run) -> defaultdict[int, list[str]]:
    """Return the clients that got an assignment, by the number of the selection before it."""
    jobs = run.frame("dispatch", "_seq", "trainer", "times")
    selections = run.frame("selection", "_seq")["_seq"].sort().to_numpy()
    numbers = np.searchsorted(selections, jobs["_seq"].to_numpy()) - 1
    assigned = defaultdict[int, list[str]](list)
    for number, node, times in zip(numbers.tolist(), jobs["trainer"], jobs["times"], strict=True):
        assigned[number] += [node] * (times or 1)
    return assigned


def _samples(run: Run) -> dict[str, int]:
    """An update of local training stands for all samples of its client, once they have arrived."""
    method = run.condition.method
    if not isinstance(method, LocalSgd) or method.pools_samples or run.condition.streaming:
        return {}
    jobs = run.frame("trainer_round", "trainer", "samples").iter_rows()
    return {node: samples for node, samples in jobs if samples}  # a diverged job has none


def _known_pools(run: Run) -> Pools | None:
    try:
        return run.derived(all_pools)
    except ConfigError:  # the file of the traces isn't here
        return None


def _pool(run: Run, number: int) -> list[str] | None:
    pools = run.derived(_known_pools)
    if pools is None or number >= pools.table.height:
        return None
    if pools.table["fingerprint"][number] != pools.table["written"][number]:
        return None
    return [pools.nodes[place] for place in np.flatnonzero(pools.free[number])]
