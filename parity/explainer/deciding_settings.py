"""What decides each quantity of a run: its settings, and the code that applies them.

A key is the kind of a record, a message or an effect, with or without one of its fields. The fields
of a kind are in causal order: if several differ, the first is the one that is reported. So a part
comes before its total. A field or a kind that isn't here is still compared, after the others.
"""

import sys
from functools import reduce
from typing import NamedTuple

from flame.config import Condition


class Decider(NamedTuple):
    """words: what a field is, or what a run does with a kind. module: its path in flame."""

    words: str
    settings: str
    module: str


ROSTER, DISPATCHER, INBOX = "roles/roster", "roles/dispatcher", "roles/inbox"
CYCLE, COMMITS, MODEL = "roles/cycle", "roles/commits", "roles/global_model"
SERVER, CLIENT, ORDERS = "roles/server", "roles/client", "roles/job_messages"
MEMBERSHIP, EVALUATIONS = "roles/membership", "roles/evaluations"
TIMETABLE, LINKS = "roles/timing/timetable", "roles/timing/job_times"
JOB_TIMES = "roles/timing/job_times"
SLOTS = Decider("the number of slots in use", "concurrency refill", ROSTER)
FREE = Decider("the number of clients that are neither busy nor away", "awareness refill", ROSTER)
ORDER = Decider("the update that is next in order", "commit_order delays", INBOX)
WEIGHT = Decider("the weight", "rate", SERVER)
STALENESS = Decider("the staleness", "staleness_unit", "policies/staleness")
REFUSAL = Decider("the acceptance", "staleness", SERVER)
RESULT = Decider("the client's result", "method seed task", CLIENT)
COMMIT = Decider("the decision for a new model", "commit", COMMITS)
DOWNLOAD = Decider("the download", "payload.down", ORDERS)
DUE = Decider("the due time", "delays hardware network availability.trace system_model", DISPATCHER)
STAMP = Decider("the time of the dispatch", "eval.blocks", DISPATCHER)
SEED = Decider("the draw that seeds the work", "seed", ROSTER)
SIZES = ("buffer_size concurrency sizes", "roles/active_policies")

DECIDERS: dict[str, Decider] = {
    "selection": Decider("fills a free slot", "concurrency refill loop", DISPATCHER),
    "selection.stamp_ns": STAMP,
    "selection.candidates": Decider("the number of clients", "population", ROSTER),
    "selection.goal": Decider("the number of updates K", *SIZES),
    "selection.concurrency": Decider("the concurrency C", *SIZES),
    "selection.in_flight": SLOTS,
    "selection.eligible": FREE,
    "selection.eligible_fp": FREE._replace(words="the set of clients neither busy nor away"),
    "selection.pending": Decider(
        "the number of updates that wait for a close", "buffer_size", CYCLE
    ),
    "selection.policy": Decider("the selector", "select", DISPATCHER),
    "selection.chosen": Decider("the choice of clients", "select seed same_clients", DISPATCHER),
    "selection.scores": Decider("a score of the selector", "select", DISPATCHER),
    "poll": Decider("asks for losses", "select", DISPATCHER),
    "dispatch": Decider("assigns work", "select concurrency", DISPATCHER),
    "dispatch.stamp_ns": STAMP,
    "dispatch.payload": DOWNLOAD,
    "dispatch.work_ns": Decider(
        "the modelled work", "delays hardware speed_variation system_model", TIMETABLE
    ),
    "dispatch.up_ns": Decider(
        "the modelled time of the upload", "network payload.up system_model", LINKS
    ),
    "dispatch.delay_ns": Decider(
        "the modelled duration", "delays hardware network speed_variation system_model", DISPATCHER
    ),
    "dispatch.due_ns": DUE,
    "dispatch.watts": Decider("the modelled power", "hardware system_model", DISPATCHER),
    "dispatch.draw": SEED,
    "dispatch.in_flight": SLOTS,
    "assign": Decider("assigns work", "select concurrency", DISPATCHER),
    "assign.payload": DOWNLOAD,
    "assign.taken": Decider("the last accepted answer", "method", ROSTER),
    "comm": Decider("sends a message", "payload.down payload.up", "runtime/codec"),
    "withheld": Decider("delays an absent client's update", "availability.trace", JOB_TIMES),
    "settled": Decider("charges what a client did", "method", "roles/timing/actual_job_costs"),
    "abandoned": Decider("lets a slot time out", "availability.abandon_s dropouts", DISPATCHER),
    "straggler": Decider("gives up work", "deadline_s stragglers dropouts", "roles/stragglers"),
    "voided": Decider("gives up the job of a client that has left", "population", MEMBERSHIP),
    "presence": Decider("asks who is online", "system_model", "roles/candidates/online_rule"),
    "scheduled": Decider("lets `schedule` decide", "method", "roles/scheduler_calls"),
    "cancel": Decider("cancels work", "deadline_s stragglers dropouts", "roles/stragglers"),
    "wake": Decider("waits for a client to return", "availability.trace awareness", DISPATCHER),
    "peer": Decider("lets a client join or leave", "population", MEMBERSHIP),
    "trainer_round": RESULT._replace(words="computes an update"),
    "trainer_round.version": Decider("the model version", "payload.down", CLIENT),
    "trainer_round.delay_ns": Decider("the modelled duration", "delays hardware", CLIENT),
    "trainer_round.samples": Decider("the number of samples", "partition method", CLIENT),
    "trainer_round.passes": RESULT._replace(words="the number of passes"),
    "trainer_round.loss": RESULT._replace(words="the client's loss"),
    "trainer_round.delta_norm": RESULT._replace(words="the norm of the client's result"),
    "update": Decider("uploads", "method payload.up", CLIENT),
    "accepted": Decider("takes an update", "commit_order", INBOX),
    "accepted.id": ORDER,
    "accepted.interval_ns": Decider("the time from dispatch to release", "commit_order", INBOX),
    "accepted.staleness": STALENESS,
    "accepted.accepted": REFUSAL,
    "accepted.reason": REFUSAL,
    "accepted.loss": RESULT,
    "accepted.utility": RESULT,
    "accepted.spot": RESULT._replace(words="a value of the upload"),
    "accepted.rate": WEIGHT,
    "accepted.parts": Decider("a factor of the weight", "rate method", SERVER),
    "accepted.gated": WEIGHT._replace(words="the gate on the weight"),
    "accepted.slot_freed": SLOTS._replace(words="the freeing of the slot"),
    "agg_round": Decider("has all its updates", "buffer_size deadline_s", CYCLE),
    "agg_round.goal": Decider("the number of updates K", *SIZES),
    "agg_round.concurrency": Decider("the concurrency C", *SIZES),
    "agg_round.rate_policy": WEIGHT._replace(words="the rule for weights"),
    "agg_round.cohort": Decider("the cohort", "buffer_size rate", CYCLE),
    "agg_round.sent": Decider("the digest of the uploads", "method payload.up", CLIENT),
    "agg_round.pool": Decider("the number of pooled updates", "commit", CYCLE),
    "agg_round.variance": Decider("the variance of the pooled updates", "commit", CYCLE),
    "agg_round.threshold": COMMIT._replace(words="the threshold of the variance"),
    "agg_round.committed": COMMIT,
    "agg_round.reason": COMMIT._replace(words="the reason for a new model"),
    "agg_round.grad_norm": Decider("the norm of the aggregate", "aggregate method rate", MODEL),
    "agg_round.model": Decider("the model after the server's step", "server_opt aggregate", MODEL),
    "agg_round.step_norm": Decider("the norm of the step", "server_opt aggregate", MODEL),
    "agg_round.model_norm": Decider("the norm of the model", "server_opt aggregate", MODEL),
    "agg_round.memory": Decider("the server's memory", "method", MODEL),
    "agg_round.epsilon": Decider("the privacy spent", "aggregate", "roles/accountant"),
    "agg_round.only_noise": Decider("whether the draw was empty", "select", "roles/accountant"),
    "agg_round.in_flight": SLOTS,
    "agg_round.state": Decider("the digest of who got and freed a slot", "refill", ROSTER),
    "evaluate": Decider("starts an evaluation", "eval.every eval.seconds", EVALUATIONS),
    "combine": Decider("combines the updates", "method", MODEL),
    "ask": Decider("asks for losses", "select", DISPATCHER),
    "agg_eval": Decider("takes an evaluation", "eval.every eval.seconds", EVALUATIONS),
    "agg_eval.loss": Decider("the test loss", "task eval.rows", "runtime/compute/learner"),
    "agg_eval.score": Decider("the test score", "task eval.rows", "runtime/compute/learner"),
    "agg_eval.metrics": Decider(
        "the further scores", "task partition eval fine_tune", "runtime/compute/evaluation"
    ),
    "run_end": Decider("ends", "stop", "roles/stop_rules"),
}
DECIDERS |= {  # the columns of a pin
    "pin": Decider("goes on", "stop", "roles/stop_rules"),
    "pin.sent": DECIDERS["selection.chosen"],
    "pin.scores": Decider("the selector's score", "select", DISPATCHER),
    "pin.due": DUE._replace(words="the due time in seconds"),
    "pin.down_bytes": DOWNLOAD._replace(words="the size of the downloads"),
    "pin.rejected": REFUSAL._replace(words="the list of rejected updates"),
    "pin.clients": Decider("the cohort", "buffer_size delays", CYCLE),
    "pin.staleness": STALENESS,
    "pin.losses": RESULT._replace(words="the loss"),
    "pin.utilities": RESULT._replace(words="the utility"),
    "pin.norms": RESULT._replace(words="the norm of the result"),
    "pin.held_out": RESULT._replace(words="the score on the held-out samples"),
    "pin.weights": WEIGHT,
    "pin.passes": DECIDERS["trainer_round.passes"],
    "pin.up_bytes": Decider("the size of the uploads", "method payload.up", CLIENT),
    "pin.time": Decider("the time in seconds", "delays hardware deadline_s", CYCLE),
    "pin.variance": DECIDERS["agg_round.variance"],
    "pin.reason": DECIDERS["agg_round.reason"],
    "pin.grad_norm": DECIDERS["agg_round.grad_norm"],
    "pin.step_norm": DECIDERS["agg_round.step_norm"],
    "pin.model_norm": DECIDERS["agg_round.model_norm"],
    "pin.epsilon": DECIDERS["agg_round.epsilon"],
    "pin.flops": Decider("the counted work", "hardware method", TIMETABLE),
    "pin.joules": Decider("the energy", "hardware network", TIMETABLE),
    "pin.loss": Decider("the test loss", "server_opt aggregate task", MODEL),
    "pin.score": Decider("the test score", "task eval.rows", "runtime/compute/learner"),
    "pin.end": Decider("the verdict", "stop", "roles/stop_rules"),
    "pin.moved": Decider("the last model's distance from the first", "server_opt aggregate", MODEL),
}
UNKNOWN = Decider("", "", SERVER)


def in_causal_order(kind: str, fields: set[str]) -> list[str]:
    """Return the fields of a kind in the order in which they are compared."""
    known = [key.partition(".")[2] for key in DECIDERS if key.startswith(f"{kind}.")]
    return [name for name in known if name in fields] + sorted(fields.difference(known))


def settings_and_code(decider: Decider, condition: Condition) -> tuple[list[str], list[str]]:
    """Return the settings with their values, and the code: the user's, or else flame's."""
    settings, code, own = list[str](), list[str](), list[str]()
    for name in decider.settings.split():
        value: object = reduce(getattr, name.split("."), condition)
        parts = value if isinstance(value, tuple) else (value,)
        policies = [part for part in parts if hasattr(part, "type")]
        if policies:
            settings.append(f"{name}: {', '.join(policy.type for policy in policies)}")
            code += [] if settings[1:] else map(_source_of, policies)
            own += (policy.type for policy in policies if ":" in policy.type)
        elif value is not None and value is not False:  # a switch is named only if it is on
            settings.append(f"{name}: {value}" if isinstance(value, str | int | float) else name)
    if decider.module == MODEL and ":" in (method := condition.method.type):
        own = [
            f"the server's step (`combine`) of {method}",
            *(each for each in own if each != method),
        ]
    return settings, [*dict.fromkeys([*(own or code), f"flame/{decider.module}.py"])]


def _source_of(policy: object) -> str:
    name, module = str(getattr(policy, "type", "")), sys.modules[type(policy).__module__]
    if ":" in name:  # a plug-in, which isn't imported here
        return name
    return module.__name__.replace(".", "/") + ("/" if hasattr(module, "__path__") else ".py")
