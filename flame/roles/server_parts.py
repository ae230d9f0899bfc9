"""Builds the parts of the server from a condition, and connects them."""

from flame.config.condition import Condition
from flame.config.fleet.offline_work import cuts_uploads, offline_rule
from flame.config.fleet.system_model import usual_watts
from flame.config.rounds import frees_slot_at_arrival, straggler_rule
from flame.config.upload_format import uploads_of
from flame.core.time import seconds
from flame.fleet.availability import first_states, unfolding_traces
from flame.fleet.work_durations import Workloads, profiles
from flame.methods.algorithm import Scheduler
from flame.methods.algorithm.wire_format import Wire
from flame.roles.accountant import accountant_of
from flame.roles.active_policies import ActivePolicies
from flame.roles.candidates.known_availability import KnownAvailability
from flame.roles.candidates.online_rule import rule_of
from flame.roles.commits import Commits
from flame.roles.cycle import Cycle
from flame.roles.departures import Departures
from flame.roles.dispatcher import Dispatcher
from flame.roles.evaluations import Evaluations
from flame.roles.global_model import GlobalModel
from flame.roles.inbox import Inbox
from flame.roles.job_messages import AlgorithmMessageBuilder, MessageBuilder
from flame.roles.membership import Membership
from flame.roles.recorder import DecisionRecorder
from flame.roles.roster import Roster
from flame.roles.scheduler_calls import Scheduling
from flame.roles.shared_state import Outbox, RoundState
from flame.roles.stall_report import Watchdog
from flame.roles.stragglers import Stragglers
from flame.roles.timing.actual_job_costs import Settlement
from flame.roles.timing.energy_and_flops import Spending
from flame.roles.timing.job_costs import Costs
from flame.roles.timing.server_time import ServerTime
from flame.roles.timing.timetable import Timetable
from flame.roles.updates.running_sums import sums_for
from flame.roles.updates.validation import Intake
from flame.tasks.task import Facts


class ServerParts:
    """The server's state, and the parts that each make one kind of decision on it.

    detailed: whether to create the records of the level `full`.
    """

    def __init__(self, condition: Condition, facts: Facts, *, detailed: bool) -> None:
        self.out = out = Outbox()

        # The state.
        self.model = model = GlobalModel(condition, facts.init, facts.layout, facts.buffers)
        uploads = uploads_of(condition, facts)
        self.intake = Intake(condition, uploads)
        self.workloads = workloads = Workloads(condition, facts.work)
        self.inbox = inbox = Inbox(condition.commit_order)
        self.roster, belief = _roster_and_belief(condition, facts)
        roster = self.roster
        self.accountant = accountant_of(condition, facts)
        self.policies = policies = ActivePolicies(condition, self.accountant)
        self.cycle = cycle = Cycle(
            facts.bins,
            squares=policies.wants_squares,
            sums=sums_for(condition, facts.layout.size),
            carries=straggler_rule(condition) == "carry",
            reuses_slots=frees_slot_at_arrival(condition),
        )
        self.state = state = RoundState(roster, inbox, cycle)

        # What a job is, and what it costs.
        model_bytes, watts = model.downloads.full().nbytes, usual_watts(condition.system_model)
        self.spending = spending = Spending(
            workloads, roster, watts, uploads.max_bytes(), detailed=detailed
        )
        belief.rule = rule_of(condition, facts, spending.watts(condition.nodes[0]))
        orders: MessageBuilder
        if isinstance(uploads, Wire):
            orders = AlgorithmMessageBuilder(condition, model, uploads, workloads, facts, spending)
        else:
            pooled = sum(facts.samples.values()) if condition.method.pools_samples else None
            orders = MessageBuilder(condition, model, uploads, workloads, pooled)
        self.orders: MessageBuilder = orders
        costs = Costs(condition, model_bytes, uploads.max_bytes(), workloads, spending)
        timetable = Timetable(condition, roster, cycle)
        self.settlement = Settlement(condition, state, timetable, workloads, costs, facts)
        self.time = ServerTime(condition, inbox)

        # The decisions.
        self.dispatcher = dispatcher = Dispatcher(
            condition, policies, state, orders, costs, timetable, detailed=detailed
        )
        self.stragglers = Stragglers(condition, state, dispatcher, costs, detailed=detailed)
        self.departures = Departures(condition, state)
        self.scheduling: Scheduling | None = None
        if isinstance(condition.method, Scheduler) and isinstance(orders, AlgorithmMessageBuilder):
            used = orders, dispatcher, self.stragglers, spending.waiting
            self.scheduling = Scheduling(condition, state, *used, detailed=detailed)
        is_scheduled = self.scheduling is not None
        self.watchdog = Watchdog(
            condition, state, self.stragglers, self.intake, is_scheduled=is_scheduled
        )
        self.commits = Commits(model, cycle, policies, self.intake)
        self.evaluations = Evaluations(condition, state, model, self.time, out, facts.score)

        # What happens beside the round.
        self.recorder = DecisionRecorder(
            condition,
            roster=roster,
            inbox=inbox,
            cycle=cycle,
            model=model,
            orders=orders,
            commits=self.commits,
            spending=spending,
            settlement=self.settlement,
            departures=self.departures,
            time=self.time,
            out=out,
            detailed=detailed,
        )
        self.membership = Membership(
            condition,
            roster=roster,
            inbox=inbox,
            dispatcher=dispatcher,
            stragglers=self.stragglers,
            settlement=self.settlement,
            spending=spending,
            departures=self.departures,
            recorder=self.recorder,
            out=out,
            too_small=workloads.counted.too_small(facts.samples) if workloads.counted else {},
        )


def _roster_and_belief(condition: Condition, facts: Facts) -> tuple[Roster, KnownAvailability]:
    away = unfolding_traces(condition)
    devices = profiles(condition, facts.samples, facts.work)
    first = None if condition.awareness == "none" else first_states(condition)
    belief = KnownAvailability(condition.awareness, away, condition.notice_ns, first)
    leaves = {node: seconds(when) for node, when in condition.population.leaves.items()}
    roster = Roster(
        devices,
        away,
        belief,
        offline_rule(condition),
        facts.samples,
        cuts_uploads=cuts_uploads(condition),
        leaves=leaves,
    )
    return roster, belief
