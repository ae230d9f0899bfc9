"""Derives the portal's records from telemetry, line by line and in one order.

There are three kinds of records, which are plain values:

- `node`: the metrics of a node in one cycle, or with `complete` in one round (a lap over the bins).
  With `evaluated` it has the scores of a model, beside the time and the costs of the curve's row;
- `event`: something that happened, at its place, with a severity;
- `meta`: what is run, and how keys are reduced. It isn't numbered.

The nodes make a tree, `root/<tier>/<client>`. A tier has the clients of one speed, so a real run
and its simulation have the same tree. `seq` numbers the records of a run. The server's lines
decide the order, and what workers measured is joined by the id of an assignment. So reading the
same telemetry again gives the same records with the same numbers.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from typing import Any

from flame.analysis.costs.job_timelines import JOB_RECORDS
from flame.config.condition import Condition
from flame.config.wording.terms import is_in_rounds
from flame.core.computations import ServerLog
from flame.cumulative_costs import TRAFFIC
from flame.policies.server_log import means_of
from flame.portal.alerts import Alerts, Counted, Event
from flame.portal.cycle_costs import NO_CLIENT, CycleCosts
from flame.store.slot_timeline import Slots
from flame.telemetry.metric_tree import (
    COST_KEYS,
    CYCLE_AXES,
    PER_CLASS,
    Metrics,
    Total,
    amounts_of,
    roll_up,
    tiers_of,
)

VERSION = 1
ROOT = "root"
SERVER = "aggregator"
UNKNOWN = "other"
LOST = re.compile(r"lost `(?P<node>.+?)`: (?P<why>.*)", re.DOTALL)
"""How an intrusion says that a client is lost for good."""
MOST_BARS = 20_000
"""How many jobs are kept for the timeline."""
SUMMED = ("samples", *(key for key, cost in COST_KEYS.items() if cost.total == "sum"))
"""The keys whose sums so far an evaluation has."""
TRAFFIC_KEYS = [key for key, cost in COST_KEYS.items() if cost.column in TRAFFIC]

Record = dict[str, Any]


class Derivation:
    """Turns telemetry into records.

    start: Unix time at which the run began, in seconds.
    waits: the run waits for its modelled delays, so an early update is an alert.
    is_federated: if not, its messages only serve the simulation, and no record has their bytes.
    """

    def __init__(
        self, condition: Condition, start: float, *, waits: bool, is_federated: bool = True
    ) -> None:
        self.nodes, self.start, self._waits = list(condition.nodes), start, waits
        self._withheld = () if is_federated else TRAFFIC_KEYS
        self.is_in_rounds = is_in_rounds(condition)
        self._may_leave = condition.availability.trace != "syn_0"
        self.costs = CycleCosts(condition, MOST_BARS)
        self.alerts = Alerts()
        self.slots = Slots(MOST_BARS)
        self.last: dict[str, Metrics] = defaultdict(dict)
        self.totals: dict[str, Total] = defaultdict(Total)
        """What is known about each node now: the last values, and those of the whole run."""
        self.lost: dict[str, str] = {}
        """Clients that aren't there, and why."""
        self.kept_out: set[str] = set()
        """The clients that the system model's rule has offline."""
        self.refused: dict[str, str] = {}
        """Why the last update of a client wasn't taken."""
        self.selection: Record = {}
        self.processes: dict[str, Record] = {}
        self.score = "accuracy"
        self.now = 0.0
        """The last stamp, in seconds."""
        self.wall: float | None = None
        self.spent: dict[str, float] = {}
        """The sums so far of those `CYCLE_AXES` that the run records."""
        self._overlapping: set[int] = set()
        """Assignments that an alert has named."""
        self._hosts: dict[str, str] = {}
        self._delays: dict[str, int] = {}
        self._tiers: dict[str, str] | None = None
        self._seq, self._round = 0, 0
        self._window: dict[str, list[Metrics]] = defaultdict(list)
        self._laps: dict[str, Total] = defaultdict(Total)
        self._sums: dict[str, float] = {}
        self._commits: dict[int, Record] = {0: {"cycle": 0, "wall": 0.0}}
        """By version, the place of each model that may still be evaluated."""
        self._logs: list[tuple[int, ServerLog]] = []
        """What was logged since the last evaluated model, with the version of its cycle."""
        self._under_way = Counter[str]()
        self._ready_ns = 0
        self.detailed = False
        """Whether there is a record of each update, and not only of each cycle."""
        self._has_closed = False
        self._pending: list[tuple[int, Event]] = []

    # ---- places

    def tiers(self) -> dict[str, str]:
        """Return the tier of each client. It is fixed when the first cycle closes."""
        if self._tiers is None:
            known = tiers_of(self._delays)
            self._tiers = {node: known.get(node, UNKNOWN) for node in self.nodes}
        return self._tiers

    def path_of(self, node: str) -> str:
        """Return the path of a client; the root for anything else."""
        tier = self.tiers().get(node)
        return ROOT if tier is None else f"{ROOT}/{tier}/{node}"

    # ---- lines

    def read(self, lines: Iterable[Record]) -> Iterator[Record]:
        """Yield the records that follow from more lines.

        Of a client's lines, those that the server's lines rest on must not come later.
        """
        own: list[Record] = []
        for line in lines:
            if line["node"] == SERVER:
                own.append(line)
            else:
                self._client_line(line)
        for line in own:
            record, stamp = line["record"], line.get("stamp_ns") or round(self.now * 1e9)
            kind = record["kind"]
            if kind == "dispatch" and record.get("work_ns") is None:
                record["work_ns"] = self._reported_work_ns(record)
            for client, amounts in self.costs.read(kind, record, stamp):
                self._window[client].append(amounts)
            if kind in HANDLED:
                yield from getattr(self, f"_{kind}")(line, record)
            else:
                self._note(record)
            self.slots.read(kind, record, stamp)

    def _reported_work_ns(self, dispatch: Record) -> float | None:
        """Up to release 0.4, only clients recorded how long their work is."""
        own = self.costs.reported[dispatch["id"]].get("work_ns")
        return own[0] if own else self._delays.get(dispatch["trainer"])

    def _client_line(self, line: Record) -> None:
        record = line["record"]
        match record["kind"]:
            case "run_meta":
                self._learn(record)
                self._hosts[line["node"]] = f"worker of {', '.join(record['nodes'][:3])}, …"
            case "comm" | "trainer_round" as kind:
                found = amounts_of("upload", record) if kind == "comm" else _work_of(record)
                reported = self.costs.reported  # a restarted client may repeat a record
                reported[record["id"]] = found | reported[record["id"]]
            case "resource":
                self.processes[self._hosts.get(line["node"]) or line["node"]] = record
            case "fault":
                event = _fault_event(record)
                self._pending.append((line["t_ns"], event._replace(path=self.path_of(event.path))))

    def _note(self, record: Record) -> None:
        """Take a record of the server from which none follows."""
        match record["kind"]:
            case "run_meta":
                self._learn(record)
                self.score = record.get("score") or self.score
                self.slots.open.clear()  # a resumed run assigns again what was open
            case "selection":
                self.selection = record
            case "presence":
                self.kept_out.difference_update(record["came"])
                self.kept_out.update(record["went"])

    def _learn(self, record: Record) -> None:
        for node, delay in zip(record["nodes"], record.get("delays") or (), strict=False):
            if node != SERVER:
                self._delays[node] = delay
        if not self._has_closed:
            self._tiers = None

    def _resource(self, line: Record, record: Record) -> Iterator[Record]:
        self.processes[SERVER] = record
        if line["clock"] == "wall" and self._waits:
            self.now = max(self.now, line["t_ns"] / 1e9)  # it goes on, even if no cycle closes
        yield from self._told(line, self.alerts.waited(ROOT, line))

    def _dispatch(self, line: Record, record: Record) -> Iterator[Record]:
        client = record["trainer"]
        if self.slots.open[client].keys() - self._overlapping:
            self._overlapping |= {record["id"], *self.slots.open[client]}
            held = ", ".join(map(str, self.slots.open[client]))
            yield from self._event(
                line, client, "residence_violation", f"got {record['id']} while {held} was open"
            )

    def _abandoned(self, line: Record, record: Record) -> Iterator[Record]:
        self._window[record["trainer"]].append({"evicted": (1, 1)})
        yield from self._event(
            line,
            record["trainer"],
            "given_up" if self._may_leave else "client_evicted",
            f"its slot was given up after {record['age_ns'] / 1e9:.3g} s",
        )

    def _accepted(self, line: Record, record: Record) -> Iterator[Record]:
        self.detailed = True
        client, work = record["trainer"], self.costs.take(record["id"])
        work.pop("work_ns", None)
        samples = work.pop("samples", (1.0, 1.0))[0] or 1.0
        made = {key: (value, samples) for key, (value, _) in work.items()}
        if not record["accepted"]:
            self._window[client].append(made | {"rejects": (1, 1)})
            self.refused[client] = record["reason"]
            yield from self._event(line, client, "update_rejected", record["reason"])
            return
        self.refused.pop(client, None)
        self.alerts.accepted(self.path_of(client))
        given = {
            "loss": record["loss"],
            "rate": record["rate"],
            "cosine": (record["parts"] or {}).get("cos"),
        }
        made |= {key: (value, samples) for key, value in given.items() if value is not None}
        made["staleness"] = record["staleness"], 1
        self._window[client].append(made | {"accepts": (1, 1), "samples": (samples, 1)})

    def _lateness(self, line: Record, record: Record) -> Iterator[Record]:
        self._window[record["trainer"]].append({"late_s": (record["late_s"], 1)})
        if self._waits and record["late_s"] < -SKEW_S:
            yield from self._event(
                line, record["trainer"], "clock_skew", f"{-record['late_s']:.3g} s early"
            )

    # ---- cycles

    def _agg_round(self, line: Record, record: Record) -> Iterator[Record]:
        self._has_closed = True
        at, stamp = record["at"], record["stamp_ns"]
        if logged := record.get("server_log"):
            self._logs.append((at["model_version"], logged))
        charged = max(self._ready_ns, stamp) + (record.get("server_ns") or 0)
        self._ready_ns = record.get("ready_ns") or charged
        self.now, self.wall = self._ready_ns / 1e9, record["wall_s"]
        for member in record["cohort"]:
            if not self.detailed:  # telemetry of level `summary` has only the cohort
                self._window[member["trainer"]].append(
                    {"accepts": (1, 1), "staleness": (member["staleness"], 1)}
                )
        if not record["committed"] and self.is_in_rounds:
            return  # what a scheduler's step has cost counts with the next round
        if at["round"] != self._round:
            yield from self._close_lap(line)
        self._round = at["round"]
        nodes = self._close_window()
        root = nodes[ROOT] = nodes[ROOT] | _own(record)
        self._sums |= {key: self._sums.get(key, 0) + root[key][0] for key in SUMMED if key in root}
        self.spent |= {
            cost.column: self._sums[cost.column] for cost in CYCLE_AXES if cost.column in root
        }
        version = at["model_version"] + record["committed"]
        if record["committed"]:
            self._commits[version] = {"cycle": at["cycle"], "wall": self.wall, **self._sums}
        time = {"cycle": at["cycle"], "version": version, "vt": self.now, **self.spent}
        for path, metrics in nodes.items():
            self._remember(path, metrics)
            yield self._numbered("node", line, path, time | {"metrics": metrics})
        yield from self._due_events(line["t_ns"])
        yield from self._told(
            line, self.alerts.closed(ROOT, line, record, in_rounds=self.is_in_rounds)
        )

    def _close_window(self) -> dict[str, Metrics]:
        """Return the metrics of a cycle by path. Work under way makes no row of a client."""
        of_no_client = self._window.pop(NO_CLIENT)
        leaves = {self.path_of(node): roll_up(parts) for node, parts in self._window.items()}
        self._window.clear()
        groups: dict[str, list[Metrics]] = defaultdict(list)
        for path, metrics in leaves.items():
            groups[path.rpartition("/")[0]].append(metrics)
        before, self._under_way = self._under_way, Counter()
        for node, computed in self.costs.under_way.items():
            self._under_way[self.path_of(node).rpartition("/")[0]] += computed
        for path in before | self._under_way:
            groups[path].append({"work_s": ((self._under_way[path] - before[path]) / 1e9, 1)})
        tiers = {path: roll_up(parts) for path, parts in groups.items()}
        root = roll_up([*tiers.values(), *of_no_client])
        if "passes" in root:
            root["passes"] = self.costs.never_negative(root["passes"][0]), root["passes"][1]
        nodes = {ROOT: root} | tiers | leaves
        for metrics in nodes.values():
            for key in self._withheld:
                metrics.pop(key, None)
            if "work_s" in metrics:  # whole ns may cancel, and must then leave 0
                metrics["work_s"] = round(metrics["work_s"][0], 9), metrics["work_s"][1]
        return nodes

    def _close_lap(self, line: Record) -> Iterator[Record]:
        for path, lap in self._laps.items():
            row = {"round": self._round, "complete": True, "metrics": lap.value()}
            yield self._numbered("node", line, path, row)
        self._laps.clear()

    def _agg_eval(self, line: Record, record: Record) -> Iterator[Record]:
        if self.score in record["metrics"]:  # an algorithm's own score has taken its place
            self.score = "score"
        row = self.evaluation(record)
        self._logs = [(at, logged) for at, logged in self._logs if at >= record["version"]]
        while (oldest := next(iter(self._commits), None)) is not None and oldest < row["version"]:
            del self._commits[oldest]
        self.now = max(self.now, row["vt"])
        self._remember(ROOT, row["metrics"])
        yield self._numbered("node", line, ROOT, row)
        yield from self._told(line, self.alerts.evaluated(ROOT, record))

    def evaluation(self, record: Record) -> Record:
        """Return the row of a record `agg_eval`, at the commit that made its model."""
        found = {"score": record["score"], "eval_loss": record["loss"]}
        means = means_of(logged for at, logged in self._logs if at < record["version"])
        found |= {PER_CLASS + name: value for name, value in (means | record["metrics"]).items()}
        samples = record["samples"]
        metrics = {key: (value, samples) for key, value in found.items() if value is not None}
        place = {"version": record["version"], "vt": record["stamp_ns"] / 1e9, "evaluated": True}
        return self._commits.get(record["version"], {}) | place | {"metrics": metrics}

    def _remember(self, path: str, metrics: Metrics) -> None:
        self._laps[path].add(metrics)
        self.last[path] |= metrics
        self.totals[path].add(metrics)

    # ---- events

    def _peer(self, line: Record, record: Record) -> Iterator[Record]:
        node, why = record["node"], record["why"]
        if record["up"]:
            self.lost.pop(node, None)
            yield from self._event(line, node, "joined", why)
            return
        self.lost[node] = why
        yield from self._event(line, node, "left" if record["planned"] else "client_lost", why)

    def _intrusion(self, line: Record, record: Record) -> Iterator[Record]:
        """A request to stop gets no event of its own, since the run's end has its reason."""
        if lost := LOST.match(record["what"]):
            self.lost[lost["node"]] = lost["why"]
            yield from self._event(line, lost["node"], "client_lost", lost["why"])
        elif change := record.get("change"):
            self.lost.pop(change["node"], None)
            yield from self._event(line, ROOT, "intrusion", record["what"])

    def _fault(self, line: Record, record: Record) -> Iterator[Record]:
        event = _fault_event(record)
        yield from self._event(line, event.path, event.name, event.detail)

    def _run_end(self, line: Record, record: Record) -> Iterator[Record]:
        yield from self._due_events(line["t_ns"])
        at_work = sum(bool(jobs) for jobs in self.slots.open.values())
        who = f"{len(self.lost)} of {len(self.nodes)} clients were gone, {at_work} at work"
        yield from self._told(line, self.alerts.ended(ROOT, record, who))
        yield from self._told(line, self.alerts.flush())

    def _due_events(self, until: int) -> Iterator[Record]:
        """Yield what workers reported before a moment of the server."""
        due = sorted(pair for pair in self._pending if pair[0] <= until)
        self._pending = [pair for pair in self._pending if pair[0] > until]
        for t_ns, event in due:
            yield from self._told({"t_ns": t_ns}, self.alerts.tell(event, t_ns))

    def _event(self, line: Record, node: str, name: str, detail: str) -> Iterator[Record]:
        event = Event(name, self.path_of(node), detail)
        yield from self._told(line, self.alerts.tell(event, line["t_ns"]))

    # ---- records

    def _told(self, line: Record, events: Iterable[Counted]) -> Iterator[Record]:
        for event, count, again in events:
            rest = event.described() | {"count": count, "again": again}
            yield self._numbered("event", line, event.path, rest)

    def _numbered(self, kind: str, line: Record, path: str, rest: Record) -> Record:
        self._seq += 1
        wall = line["t_ns"] / 1e9 if line.get("clock") == "wall" else self.wall
        head = {"v": VERSION, "kind": kind, "seq": self._seq, "path": path}
        ts = None if wall is None else self.start + wall
        stamp = line.get("stamp_ns")
        now = self.now if stamp is None else stamp / 1e9
        return head | {"vt": now, "wall": wall, "ts": ts} | rest


SKEW_S = 0.25
"""An update that arrives earlier than this means that clocks disagree."""


def _work_of(record: Record) -> Metrics:
    """Return what one piece of work did and cost."""
    phases = record["phases"] or {}
    waited = [phases[name] for name in ("queue", "hold") if phases.get(name) is not None]
    found = {
        "samples": record["samples"],
        "update_norm": record["delta_norm"],
        "held_out": record.get("held_out"),
        "work_ns": record["delay_ns"],
        "compute_s": phases.get("compute"),
        "compute_max_s": phases.get("compute"),
        "wait_s": sum(waited) if waited else None,
    }
    known = {key: (value, 1.0) for key, value in found.items() if value is not None}
    return known | amounts_of("trainer_round", record)


def _own(record: Record) -> Metrics:
    """Return what the server measured in a cycle."""
    phases, clock, wall = record["phases"] or {}, record["vclock_ns"], record["wall_s"]
    found = {
        "version": record["at"]["model_version"] + record["committed"],
        "variance": record["variance"],
        "grad_norm": record["grad_norm"],
        "pool": record["pool"],
        "in_flight": record["in_flight"],
        "n_eff": record["n_eff"],
        "epsilon": record.get("epsilon"),
        "fold_s": phases.get("work"),
        "sim_rate": clock / 1e9 / wall if clock is not None and wall else None,
    }
    return {key: (value, 1) for key, value in found.items() if value is not None}


def _fault_event(record: Record) -> Event:
    names = {
        "respawn": "client_lost",
        "disconnected": "broker_lost",
        "refused": "control_drop",
        "dropped": "control_drop",
    }
    what, detail = str(record["what"]), record["detail"]
    if what == "disconnected":
        detail = f"a process lost its connection: {detail}"
    elif what == "respawn":
        detail += ", and was started again"
    return Event(names.get(what, what), record["node"] or ROOT, detail)


HANDLED = frozenset(
    ("resource", "dispatch", "abandoned", "accepted", "lateness", "agg_round", "agg_eval")
) | {"peer", "intrusion", "fault", "run_end"}
"""The server's records from which others may follow. `Derivation` has a method for each."""
USED = HANDLED.union(JOB_RECORDS, ("run_meta", "selection", "presence", "comm", "trainer_round"))
"""Kinds of telemetry that are read."""
