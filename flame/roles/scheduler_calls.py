"""Lets a `flame.Scheduler` close cycles, hold clients back from selection, and cancel jobs.

`schedule` is called before slots are filled, whenever a job has begun or ended, a cycle has closed,
or one of the scheduler's timers has fired. A scheduler that has read `server.online` is also called
when the server finds that changed. The scheduler sees only what the inbox has released, and its
timers go through the inbox too. So it decides the same in a simulation and in a real run. Its whole
state is in the server, and so in each checkpoint.

Its timers count as deadlines, so an update at the very same time comes first.

A *step* is a `server.call` that is no round. It closes a cycle too, but leaves the model as it is.

A run ends as STARVED if no client works and no timer is set. It also does if no cycle closes within
`limits.max_rejects` replies, if no reply is used within 10 000 calls and 20 more for each of these
replies, or if steps use 300 times as many replies without a round.
"""

from flame.config.condition import Condition
from flame.config.rounds import step_misfit
from flame.core.computations import Call
from flame.core.effects import Effect, Emit
from flame.core.rng import derive
from flame.core.time import in_seconds
from flame.methods.algorithm.jobs import Job
from flame.policies.select.random import cohort_path, first_free
from flame.roles.cycle import AcceptedUpload
from flame.roles.dispatcher import Dispatcher
from flame.roles.inbox import DEADLINE, OWN, Key
from flame.roles.job_messages import AlgorithmMessageBuilder
from flame.roles.roster import Assignment
from flame.roles.shared_state import RoundState
from flame.roles.stragglers import Stragglers
from flame.roles.timing.energy_and_flops import WaitingClients
from flame.telemetry.records import Scheduled

CALLS_PER_UPDATE, LEAST_CALLS = 20, 10_000
"""These limit how often `schedule` may be called without closing a cycle.

A scheduler that only sets timers and cancels jobs would otherwise run forever.
"""
STEPS_PER_UPDATE = 300
"""Between two rounds, `server.call` may use this many times `limits.max_rejects` replies.

By default, a round may then have 3000 exchanges with each client.
"""


class Scheduling:
    """Calls the user's `schedule`, and carries out what it decides.

    detailed: whether to create records of the level `full`.
    """

    def __init__(
        self,
        condition: Condition,
        state: RoundState,
        orders: AlgorithmMessageBuilder,
        dispatcher: Dispatcher,
        stragglers: Stragglers,
        waiting_clients: WaitingClients,
        *,
        detailed: bool,
    ) -> None:
        self._condition, self._waiting_clients = condition, waiting_clients
        self._roster, self._inbox, self._cycle = state
        self._orders, self._dispatcher, self._stragglers = orders, dispatcher, stragglers
        self._detailed, self._nodes = detailed, condition.nodes
        self._waiting: dict[int, Job] = {}
        self._held: list[int] = []
        self._timers: dict[int, Key] = {}
        self._timers_set = self._calls = self._calls_at_close = 0
        self._replies_in_steps, self._round_stamp = 0, -1
        self._seen: tuple[int, ...] = ()
        self._reads_present = self._reads_online = False
        self._sends_at = 0
        state.cycle.close_on_request()

    def look(self, stamp: int) -> None:
        """Keep the time of the next jobs, and advance the roster to it for `server.online`."""
        self._sends_at = stamp
        if self._reads_online:
            self._roster.advance(stamp)

    @property
    def has_news(self) -> bool:
        """Whether `schedule` must be called again, because something has happened since.

        It is False once the scheduler has exceeded its limits.
        """
        return self._situation() != self._seen and self.why_starved() is None

    def why_starved(self) -> str | None:
        calls, replies = self._calls - self._calls_at_close, self._replies_in_steps
        most = self._condition.max_rejects(self._cycle.slots)
        if calls >= LEAST_CALLS + CALLS_PER_UPDATE * most:
            return f"`schedule` was called {calls} times without calling `server.combine`"
        if replies > STEPS_PER_UPDATE * most:
            return (
                f"`server.call` has used {replies} replies without a round; call `server.combine`,"
                f" or raise `limits.max_rejects` above {most} if a round needs more"
            )
        return None

    def release(self, key: Key) -> bool:
        """Remove a fired timer. Returns False if it isn't the scheduler's, but another deadline."""
        return key[2] == OWN and self._timers.pop(key[3], None) is not None

    def call(self, stamp: int) -> list[Effect]:
        """Call `schedule`, and carry out its decisions. Its wishes to combine wait in the cycle."""
        from flame.methods.algorithm.deciding_server import Agenda

        arrived = self._take_arrivals()
        views = self._working, self._job_of, self._present, self._online, self._common_cohort
        # The order of a set depends on its history, which a checkpoint doesn't keep.
        agenda = Agenda(*views, self._waiting, arrived, set(self._held))
        self._calls += 1
        self._orders.schedule(agenda, self._cycle.goal, stamp, self._calls)
        effects: list[Effect] = []
        for job in agenda.cancelled.values():
            effects += self._cancel(self._roster.open[job.id], stamp)
        held, released = self._hold(agenda.held)
        for node in (*released, *(self._nodes[job.client] for job in arrived)):
            self._waiting_clients.end_if_free(node, stamp)
        wakes = [*dict.fromkeys(at for at in agenda.wakes if not self._has_timer(at))]
        effects += map(self._set_timer, wakes)
        for ids, call in agenda.combined:
            self._request_close(ids, call, stamp)
        if self._detailed and (held or released or wakes or agenda.combined):
            combined = [ids for ids, _ in agenda.combined]
            effects += self._records(stamp, held, released, wakes, combined)
        self._seen = self._situation()
        return effects

    def _request_close(self, ids: list[int], call: Call | None, stamp: int) -> None:
        is_round = call is None or call.is_round
        if not is_round and (misfit := step_misfit(self._condition)):
            raise misfit.as_error()
        self._cycle.request_close(ids, call)
        if ids or (is_round and stamp > self._round_stamp):  # empty calls could never end
            self._calls_at_close = self._calls
        if is_round:
            self._replies_in_steps, self._round_stamp = 0, stamp
        else:
            self._replies_in_steps += len(ids)

    def _situation(self) -> tuple[int, ...]:
        roster, cycle = self._roster, self._cycle
        fired = self._timers_set - len(self._timers)
        # Departures count only if the scheduler reads them, as each call changes its random draws.
        members = len(roster.members) + (roster.turnover if self._reads_present else 0)
        beliefs = roster.belief_changes if self._reads_online else 0
        return cycle.progress.cycle, roster.next_id, len(roster.open), members, fired, beliefs

    def _present(self) -> tuple[int, ...]:
        self._reads_present, members = True, self._roster.members.items()
        staying = (node for node, member in members if not (member.gone or member.never))
        return tuple(sorted(map(self._nodes.index, staying)))

    def _online(self) -> tuple[int, ...]:
        self._reads_present = self._reads_online = True
        self._roster.advance(self._sends_at)
        return tuple(sorted(map(self._nodes.index, self._roster.online())))

    def _common_cohort(self) -> tuple[int, ...] | None:
        if not self._condition.same_clients:
            return None
        online, at = [*map(self._nodes.__getitem__, self._online())], self._cycle.progress
        key = derive(self._condition.seed, *cohort_path(at.model_version, 0))
        drawn = first_free(self._nodes, online, self._cycle.goal, key=key)
        return tuple(sorted(map(self._nodes.index, drawn)))

    def _take_arrivals(self) -> tuple[Job, ...]:
        arrived = tuple(map(self._answered, self._cycle.accepted[len(self._waiting) :]))
        self._waiting.update((job.id, job) for job in arrived)
        return arrived

    def _working(self) -> list[Job]:
        return [Job(*self._assigned(row), id=row.id) for row in self._roster.open.values()]

    def _job_of(self, client: int) -> Job | None:
        member = self._roster.members.get(self._nodes[client])
        if member is None or member.row is None or member.row.id not in self._roster.open:
            return None
        return Job(*self._assigned(member.row), id=member.row.id)

    def _answered(self, upload: AcceptedUpload) -> Job:
        row, update = upload.row, upload.update
        assert update is not None
        reported = in_seconds(upload.stamp - row.stamp), upload.samples, update.loss
        return Job(*self._assigned(row), *reported, id=row.id)

    def _assigned(self, row: Assignment) -> tuple[int, int, float, int]:
        assert row.order is not None
        return self._nodes.index(row.node), row.version, in_seconds(row.stamp), row.order.steps

    def _cancel(self, row: Assignment, stamp: int) -> list[Effect]:
        effects = self._stragglers.cancel(row, stamp, "cancelled")
        if not row.owed:
            self._dispatcher.replace(row)
        return effects

    def _hold(self, clients: set[int]) -> tuple[list[str], list[str]]:
        """Hold back exactly these clients. Returns the newly held ones, and the released ones."""
        before = set(self._held)
        if clients == before:
            return [], []
        self._held = sorted(clients)
        held = [self._nodes[client] for client in sorted(clients - before)]
        released = [self._nodes[client] for client in sorted(before - clients)]
        self._roster.hold(held, released)
        return held, released

    def _has_timer(self, stamp: int) -> bool:
        return any(key[0] == stamp for key in self._timers.values())

    def _set_timer(self, stamp: int) -> Effect:
        self._timers_set += 1
        key = self._timers[self._timers_set] = (stamp, DEADLINE, OWN, self._timers_set)
        return self._inbox.set_timer(key)

    def _records(
        self,
        stamp: int,
        held: list[str],
        released: list[str],
        wakes: list[int],
        combined: list[list[int]],
    ) -> list[Effect]:
        at, (first, *later) = self._cycle.progress, combined or [[]]
        waiting = len(self._waiting) + sum(map(len, later))
        records = [Scheduled(at, stamp, held, released, wakes, first, waiting)]
        for ids in later:
            waiting -= len(ids)
            records.append(Scheduled(at, stamp, [], [], [], ids, waiting))
        return [*map(Emit, records)]
