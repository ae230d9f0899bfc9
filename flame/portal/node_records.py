"""The records of one run by node, and what is known about each node now.

`concerns` decides which records a subscriber of a node sees: those of the node and of its children,
and every alert below it. So the root of 30 000 clients costs what the root of three does. Stream
and history use the same rule. The rows of a long run are thinned (`flame.portal.downsampling`).
"""

from collections import Counter, defaultdict, deque
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, replace
from datetime import datetime
from functools import cached_property
from hashlib import sha1
from heapq import nlargest
from itertools import product
from pathlib import Path
from typing import Any

import orjson

from flame.analysis.run_metrics import is_federated
from flame.config.checks.differences import flat_settings
from flame.config.wording.descriptions import describe_parts, may_schedule
from flame.config.wording.terms import is_in_rounds
from flame.core.availability_trace import AnyTrace
from flame.core.time import SECOND
from flame.errors import ConfigError, TelemetryError
from flame.fleet.availability import unfolding_traces
from flame.fleet.client_costs import ClientCosts
from flame.portal.derived_records import ROOT, VERSION, Derivation, Record
from flame.portal.downsampling import SERIES, series_of, thinned
from flame.portal.job_timeline import drawn_job, duration_ns
from flame.portal.telemetry_tail import RewoundError, Tail
from flame.store.arms import arm_of, world_settings
from flame.store.files.counted_work import read_work
from flame.store.files.final_scores import last_evaluation
from flame.store.redaction import shown_reason
from flame.store.rundir import CUT_SHORT, RunDir, Verdict
from flame.store.slot_timeline import Slot
from flame.system.quoting import shell_word
from flame.telemetry.metric_tree import KEYS, PER_CLASS, Metrics, key_of

MOST_ROWS = 8_192
"""Alerts and other events that are kept, and rows of a series that are sent of all children."""
MOST_POINTS = 1_024
"""Rows to which a series of a node is thinned. It may grow to twice as many."""
FEWEST_POINTS = 16
MOST_LEAF_ROWS = 40_000
"""The same for all clients together."""
MOST_CHILDREN = 500
MOST_LANES = 40
MOST_ITEMS = 100
"""Items of a list in the condition that are sent."""
MOST_BARS = 1_500
"""Jobs of a timeline that are sent for one run."""
KILLED = "its process has ended without a verdict, as if it was killed"


def parent_of(path: str) -> str:
    """Return the path above; empty for the root."""
    return path.rpartition("/")[0]


def concerns(record: Mapping[str, Any], path: str) -> bool:
    """Whether a subscriber of the node at `path` sees a record."""
    place: str = record["path"]
    if place == path or (record["kind"] == "node" and parent_of(place) == path):
        return True
    return record["kind"] == "event" and place.startswith(path + "/")


class UnknownNodeError(Exception):
    """There is no node with this path."""


class History:
    """One run. `advance` reads what is new; everything else only looks.

    Raises RunDirError if the folder isn't a run.
    """

    def __init__(self, run: RunDir) -> None:
        self.run, self.condition = run, run.condition
        self._begin()

    def _begin(self) -> None:
        self._tail = Tail(self.run.path / "telemetry")
        self.derivation = Derivation(
            self.condition,
            _start_of(self.run),
            waits=self.run.world.wait,
            is_federated=is_federated(self.run),
        )
        self._leaf_points = _share(MOST_LEAF_ROWS, len(self.condition.nodes))
        self._rows = defaultdict[tuple[str, str], list[Record]](list)
        self._events: deque[Record] = deque(maxlen=MOST_ROWS)
        self._alerts: deque[Record] = deque(maxlen=MOST_ROWS)
        self._tiers: dict[str, str] = {}
        self._groups: dict[str, list[str]] = {ROOT: []}
        self.last = 0
        """Number of the newest record."""

    def advance(self) -> list[Record]:
        """Read one more part of the telemetry, and return the new records.

        Raises TelemetryError for a corrupt line, and for a run of an earlier version.
        """
        try:
            lines = self._tail.read()
        except RewoundError:
            self._begin()
            return self.advance()
        try:
            found = list(self.derivation.read(lines))
        except KeyError as error:
            what = f"its telemetry has no `{error.args[0]}`, so an earlier version wrote it"
            raise TelemetryError(f"`{self.run.label}` can't be shown: {what}") from None
        for record in found:
            self._keep(record)
            self.last = record["seq"]
        return found if found or not lines else self.advance()

    def _keep(self, record: Record) -> None:
        if record["kind"] == "event":
            (self._events if record["severity"] == "info" else self._alerts).append(record)
            return
        rows = self._rows[record["path"], series_of(record)]
        rows.append(record)
        most = self._leaf_points if record["path"].count("/") > 1 else MOST_POINTS
        if len(rows) > 2 * most:
            older = len(rows) - most // 2  # a stream that reconnects needs the newest as they are
            rows[:older] = thinned(rows[:older], most)

    def load(self) -> "History":
        """Read everything that is there."""
        while self.advance():
            pass
        return self

    def since(self, path: str, after: int = 0, most: int | None = None) -> list[Record]:
        """Return what a subscriber of `path` has seen after number `after`, thinned.

        most: asks for only so many of the newest records, which are thinned no more than is kept.

        Raises UnknownNodeError.
        """
        children = self.children(path)
        points = dict.fromkeys(children, _share(MOST_ROWS, len(children))) | {path: MOST_POINTS}
        events = (*self._events, *self._alerts)
        found = [event for event in events if event["seq"] > after and concerns(event, path)]
        for node, series in product(points, SERIES):
            rows = [row for row in self.rows(node, series) if row["seq"] > after]
            found += thinned(rows, points[node]) if most is None else rows
        return list(deque(sorted(found, key=lambda record: record["seq"]), maxlen=most))

    def rows(self, path: str, series: str = "cycles") -> Sequence[Record]:
        """Return the rows of one node. series: one of `SERIES`."""
        return self._rows.get((path, series), ())

    # ---- the tree

    def _members(self) -> dict[str, list[str]]:
        """Return the clients below the root and below each tier."""
        tiers = self.derivation.tiers()
        if tiers is not self._tiers:
            self._tiers, self._groups = tiers, {ROOT: list(tiers)}
            for tier in sorted({*tiers.values()}):
                self._groups[f"{ROOT}/{tier}"] = []
            for node, tier in tiers.items():
                self._groups[f"{ROOT}/{tier}"].append(node)
        return self._groups

    def paths(self) -> Iterator[str]:
        """Yield the path of every node, the root first."""
        groups = self._members()
        yield from groups
        yield from (f"{ROOT}/{tier}/{node}" for node, tier in self.derivation.tiers().items())

    def children(self, path: str) -> list[str]:
        """Return the paths of the children, the newest to report first if there are too many.

        Raises UnknownNodeError.
        """
        groups, (*above, name) = self._members(), path.split("/")
        if path == ROOT:
            return list(groups)[1:]
        if path not in groups:
            if self.derivation.path_of(name) != path or not above:
                raise UnknownNodeError(path)
            return []
        found = [f"{path}/{node}" for node in groups[path]]
        if len(found) <= MOST_CHILDREN:
            return found
        newest = {each: rows[-1]["seq"] for each in found if (rows := self.rows(each))}
        return nlargest(MOST_CHILDREN, found, key=lambda each: newest.get(each, 0))

    def node(self, path: str) -> Record:
        """Return what is known about a node and its children now. Raises UnknownNodeError."""
        children, final = self.children(path), self.final() if path == ROOT else None
        return self._counts(path) | {
            "path": path,
            "children": [self._child(child) for child in children],
            "state": None if children else self.explain(path.rpartition("/")[2]),
            "device": self._device(path),
            "total": self._total(path) | _values(final["metrics"] if final else {}),
            "final": final,
            "spent": self.derivation.spent,
            "processes": self.derivation.processes if path == ROOT else {},
            "seq": self.last,
        }

    def final(self) -> Record | None:
        """Return the row of `eval.final`, which no record has."""
        has_one = self.condition.eval.scores_last_model and self.run.ended
        last = last_evaluation(self.run) if has_one else {}
        return self.derivation.evaluation(last) if last else None

    def _counts(self, path: str) -> dict[str, int]:
        """Return how many clients are below a path, and how many of them are there."""
        places = [self.derivation.path_of(node) for node in self.derivation.lost]
        lost = sum(place == path or place.startswith(f"{path}/") for place in places)
        clients = len(self._clients(path))
        return {"clients": clients, "alive": clients - lost}

    def _child(self, path: str) -> Record:
        name = path.rpartition("/")[2]
        is_client = path not in self._members()
        return {
            "path": path,
            **({"clients": 0} if is_client else self._counts(path)),
            "state": self.explain(name) if is_client else None,
            "device": self._device(path),
            "total": self._total(path),
        }

    def _device(self, path: str) -> str | None:
        """Return the name of a client's device, as its file was when the run began."""
        with suppress(TelemetryError):  # a run that is just starting hasn't stored its devices
            if path not in self._members() and self._costs:
                device = self._costs.device(path.rpartition("/")[2])
                return device.name if device else None
        return None

    @cached_property
    def _costs(self) -> ClientCosts | None:
        work = read_work(self.run.path, is_counted=bool(self.condition.hardware))
        return ClientCosts(self.condition, work) if work else None

    @cached_property
    def _traces(self) -> Mapping[str, AnyTrace]:
        """Empty if their file is missing, or isn't the one that the run had."""
        with suppress(ConfigError):
            if self.condition.availability.path is None or not self.run.changed_files():
                return unfolding_traces(self.condition)
        return {}

    def _total(self, path: str) -> dict[str, float]:
        total = _values(self.derivation.totals[path].value())
        if computed := self.derivation.costs.under_way[path.rpartition("/")[2]]:
            total["work_s"] = total.get("work_s", 0.0) + computed / 1e9
        return total

    def _clients(self, path: str) -> list[str]:
        """Return the names of the clients at or below a path. Raises UnknownNodeError."""
        below = self._members().get(path)
        if below is not None:
            return below
        self.children(path)
        return [path.rpartition("/")[2]]

    def explain(self, client: str) -> tuple[str, str]:
        """Say what a client is doing, and why it can't be chosen or wasn't."""
        known, now = self.derivation, self.derivation.now
        refused = known.refused.get(client)
        more = f"; its last update was refused: {refused}" if refused else ""
        if client in known.lost:
            return "gone", f"can't be chosen: {known.lost[client]}{more}"
        for job in known.slots.open.get(client, {}).values():
            if now < job.done / 1e9:
                return "at work", f"can't be chosen before {job.done / 1e9:.2f} s, when it is done"
            if now < job.due / 1e9:
                return "away", f"its update waits until it is back at {job.due / 1e9:.2f} s"
            if not job.is_taken and known.detailed:
                return "late", f"can't be chosen: its update was due at {job.due / 1e9:.2f} s"
            return "waiting", "its slot is held until the server has used its update"
        if client in known.kept_out:
            return "away", f"can't be chosen: the system model has it offline{more}"
        if client in self._traces and not self._traces[client].available(round(now * SECOND)):
            return "away", f"is offline by its trace{more}"
        last = known.selection
        if not last or client in last["chosen"]:
            return "free", f"can be chosen{more}"
        chosen = f"`{last['policy']}` chose {len(last['chosen'])} of {last['eligible']} free ones"
        at = last["at"]
        is_round = self.derivation.is_in_rounds
        when = f"round {at['model_version'] + 1}" if is_round else f"cycle {at['cycle']}"
        return "free", f"wasn't chosen in {when}: {chosen}{more}"

    # ---- the timeline

    def lanes(
        self,
        path: str,
        begin: float | None = None,
        most: int = MOST_LANES,
        skipped: int = 0,
        only: Collection[str] = (),
    ) -> Record:
        """Return the jobs of `most` clients below a path, from stamp `begin` on.

        Without `begin`, these are the newest. If there are more clients, those that have worked are
        ordered by their longest jobs. `flame.portal.job_timeline` explains `jobs`.

        skipped: how many of the slowest to leave out.
        only: the clients to choose from, as another run has them; empty for all.
        """
        below, jobs = self._clients(path), self.derivation.costs.jobs.all
        now = round(self.derivation.now * 1e9)
        below = [*filter(set(only or below).__contains__, below)]
        if len(below) > MOST_LANES:
            longest = Counter[str]()
            for job in jobs:
                longest[job.client] = max(longest[job.client], duration_ns(job))
            below = sorted(filter(longest.__contains__, below), key=lambda node: -longest[node])
        ranked, below = len(below), below[skipped : skipped + most]
        wanted = set(below)
        found = [job for job in jobs if job.client in wanted]
        if begin is None or len(found) <= MOST_BARS:
            part = found[-MOST_BARS:]
        else:
            part = [job for job in found if (job.freed or now) / 1e9 >= begin][:MOST_BARS]
        drawn: dict[str, list[list[Any]]] = {node: [] for node in below}
        slots: dict[int | None, Slot] = {slot.id: slot for slot in self.derivation.slots.all}
        in_rounds = self.derivation.is_in_rounds
        for job in part:
            drawn[job.client].append(drawn_job(job, slots.get(job.id), now, in_rounds=in_rounds))
        return {
            "jobs": drawn,
            "clients": len(self._clients(path)),
            "ranked": ranked,
            "whole": len(part) == len(found) and len(jobs) != jobs.maxlen,
            "end": self.derivation.now,
        }

    # ---- what is run

    def meta(self, state: str = "GOING") -> Record:
        """Return what a reader needs before any record. state: as for `summary`."""
        names = [*KEYS, *(name for name in self._total(ROOT) if name.startswith(PER_CLASS))]
        declared = {name: _declaration(name, self.derivation.score) for name in names}
        return self.summary(state) | {"keys": declared, "libraries": self.run.libraries}

    def summary(self, state: str) -> Record:
        """Return what is run, and how it has ended.

        state: the run's verdict as `flame status` has it. A killed run hasn't stored one.
        """
        stored, verdict = flat_settings(self.condition), self.run.verdict
        if verdict is not None:
            verdict = replace(verdict, reason=shown_reason(verdict.verdict, verdict.reason))
        elif state != "GOING":
            verdict = Verdict(state, KILLED)
        name = self.run.name
        # A run by rules since corrected joins no mean of newer seeds.
        old_release = [str(self.run.release)] if self.run.corrections else []
        of_world, group = world_settings(self.run), [*arm_of(self.run), *old_release]
        return {
            "v": VERSION,
            "kind": "meta",
            "run": self.run.label,
            "world": self.run.world.kind,
            "baseline": self.condition.name,
            "run_set": name.run_set if name else "",
            "seed": self.condition.seed,
            "clients": self.condition.clients,
            "about": describe_parts(self.condition),
            "in_rounds": is_in_rounds(self.condition),
            "may_schedule": may_schedule(self.condition),
            "is_async": self.condition.loop == "async",
            "run_fp": self.run.run_fp,
            "group": sha1(" ".join(group).encode()).hexdigest()[:12],
            "condition": {place: _shortened(value) for place, value in stored.items()} | of_world,
            "started": self.derivation.start,
            "verdict": None if verdict is None else [verdict.verdict, verdict.reason],
            "cut_short": _why_cut_short(self.run, verdict) if verdict else None,
            "cycles": verdict.cycles if verdict else None,
            # The verdict of a crash may have no times.
            "wall_s": (verdict and verdict.wall_s) or self.derivation.wall,
            "virtual_s": (verdict and verdict.virtual_s) or self.derivation.now,
        }


def _why_cut_short(run: RunDir, verdict: Verdict) -> str | None:
    """Return the reason, and the way on unless an error would only come again."""
    if verdict.verdict not in CUT_SHORT:
        return None
    can_go_on = verdict.verdict != "CRASH" or not run.ended
    way_on = f"; to go on: flame resume {shell_word(run.path)}" if can_go_on else ""
    return verdict.reason + way_on


def summarize(run: RunDir, verdict: str) -> Record:
    """Return what a list of runs says of one, besides its numbers.

    verdict: as `flame status` has it.
    """
    meta = History(run).summary(verdict)
    return meta | {"verdict": meta["verdict"] or [verdict, ""], "outcome": _outcome(run.path)}


def _outcome(run: Path) -> str | None:
    """Return that of the run's last comparison."""
    try:
        pairs = orjson.loads((run / "parity.json").read_bytes())["pairs"]
        return str(pairs[0]["outcome"]) if pairs else None
    except FileNotFoundError:
        return None
    except OSError, ValueError, LookupError, TypeError:
        return "unreadable"


def _declaration(name: str, score: str) -> Record:
    declared = asdict(key_of(name))
    if name in ("score", "held_out"):
        declared["label"] = declared["label"].replace("accuracy", score.replace("_", " "))
    return declared


def _values(metrics: Metrics) -> dict[str, float]:
    return {key: value for key, (value, _) in metrics.items()}


def _share(rows: int, nodes: int) -> int:
    return min(MOST_POINTS, max(FEWEST_POINTS, rows // max(1, nodes)))


def _start_of(run: RunDir) -> float:
    """Return the Unix time at which the run began."""
    if run.name is None:
        return (run.path / "condition.json").stat().st_mtime
    digits = run.name.time.replace("T", "").rstrip("Z")
    return datetime.strptime(f"{digits:0<20}+0000", "%Y%m%d%H%M%S%f%z").timestamp()


def _shortened(value: Any) -> Any:
    if isinstance(value, list) and len(value) > MOST_ITEMS:
        return [*value[:MOST_ITEMS], f"and {len(value) - MOST_ITEMS} more"]
    return value
