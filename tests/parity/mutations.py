"""Faults of a pair: how to create each one, and which rungs must fail then.

The root cause comes first.
"""

from collections.abc import Callable
from math import nextafter
from typing import Any

from flame.config import Condition
from flame.core.time import SECOND
from flame.store.rundir import RunPair
from tests.parity.conftest import set_replay_result
from tests.parity.edits import Edit, Line, cycle_is, id_is
from tests.parity.fixtures import arriving, asynchronous, away, condition, fidelity, guided

Spoil = Callable[[RunPair], None]
CYCLES = 24
GATED = condition(
    commit=[{"type": "variance", "threshold": 0.25}, {"type": "cap", "max": 3}],
    stop={"cycles": CYCLES},
)
"""The gate opens for some bins, and the cap closes the others."""
METHODS = {
    "forward_gradient": GATED,
    "local_sgd": condition(method="local_sgd", commit=["agg_goal"], stop={"cycles": CYCLES}),
    "scaffold": condition(method="scaffold", commit=["agg_goal"], stop={"cycles": CYCLES}),
}
ASYNC, GUIDED, AWAY = asynchronous(), guided(), away()


def real(edit: Callable[..., None], *args: Any, **values: Any) -> Spoil:
    """Return a change of the real run."""
    return lambda pair: edit(Edit(pair.real), *args, **values)


def sim(edit: Callable[..., None], *args: Any, **values: Any) -> Spoil:
    """Return a change of the simulated run."""
    return lambda pair: edit(Edit(pair.sim), *args, **values)


def both(edit: Callable[..., None], *args: Any, **values: Any) -> Spoil:
    """Return the same change of both runs."""

    def spoil(pair: RunPair) -> None:
        for run in (pair.real, pair.sim):
            edit(Edit(run), *args, **values)

    return spoil


def each(name: str, **values: Any) -> Callable[[Line], Any]:
    """Return a function that changes each element of a list of records."""
    return lambda record: [one | values for one in record[name]]


def compute(seconds: float) -> Callable[[Line], Any]:
    """Return the phases of a job that computes for this long."""
    return lambda record: record["phases"] | {"compute": seconds}


def add(name: str, amount: float) -> Callable[[Line], Any]:
    """Return a function that adds `amount` to a field."""
    return lambda record: record[name] + amount


def multiply(name: str, factor: float) -> Callable[[Line], Any]:
    """Return a function that multiplies an integer field by `factor`."""
    return lambda record: round(record[name] * factor)


def member(place: int, **values: Any) -> Callable[[Line], Any]:
    """Return a function that changes one member of a cohort."""
    return lambda record: [
        each | values if number == place else each for number, each in enumerate(record["cohort"])
    ]


def without(*numbers: int) -> Callable[[Line], Any]:
    """Return a function that removes these assignments from a cohort."""
    return lambda record: [each for each in record["cohort"] if each["id"] not in numbers]


def backwards(name: str) -> Callable[[Line], Any]:
    """Return a function that reverses a list."""
    return lambda record: record[name][::-1]


def committed(record: Line) -> bool:
    """Return whether the cycle committed."""
    return bool(record["committed"])


def commits(version: int) -> Callable[[Line], bool]:
    """Return a function that tells whether a cycle committed on top of this version."""
    return lambda record: committed(record) and record["at"]["model_version"] == version


def lose(pair: RunPair) -> None:
    """Lose an update that was dispatched and due before the last cycle closed."""
    both(Edit.drop, "accepted", id_is(94))(pair)
    both(Edit.set, "agg_round", cycle_is(CYCLES - 1), cohort=without(94), goal=3)(pair)


def cohorts(pair: RunPair) -> dict[int, list[Line]]:
    """Return the members of each cycle of the simulation."""
    found: dict[int, list[Line]] = {}
    Edit(pair.sim).each(
        "agg_round", lambda record: found.update({record["at"]["cycle"]: record["cohort"]})
    )
    return found


def swap_commits(pair: RunPair) -> None:
    """Exchange two cohorts."""
    seen = cohorts(pair)
    for cycle, other in ((5, 6), (6, 5)):
        sim(Edit.set, "agg_round", cycle_is(cycle), cohort=seen[other])(pair)


def count_twice(pair: RunPair) -> None:
    """Count a member of cycle 5 in cycle 6 too."""
    seen = cohorts(pair)
    sim(Edit.set, "agg_round", cycle_is(6), cohort=[seen[5][0], *seen[6][1:]])(pair)


def dispatch_early(pair: RunPair) -> None:
    """Write a client's next assignment before the cycle closes that frees it."""

    def move(lines: list[Line]) -> list[Line]:
        assign = next(
            line
            for line in lines
            if line["record"]["kind"] == "dispatch" and line["record"]["id"] == 9
        )
        close = next(
            line
            for line in lines
            if line["record"]["kind"] == "agg_round" and cycle_is(1)(line["record"])
        )
        assign["seq"], close["seq"] = close["seq"], assign["seq"]
        return lines

    Edit(pair.real).lines(move)


def set_due(due: Callable[[Line], int], where: Callable[[Line], bool]) -> Callable[[Edit], None]:
    """Return a change of the due of assignments, wherever it is recorded."""

    def edit(run: Edit) -> None:
        run.set("dispatch", where, due_ns=due)
        run.set("task_send", where, stamp_ns=due)
        run.set(
            "accepted",
            where,
            due_ns=due,
            interval_ns=lambda record: [record["interval_ns"][0], due(record)],
        )
        run.set(
            "agg_round",
            cohort=lambda record: [
                one | {"stamp_ns": due(one)} if where(one) else one for one in record["cohort"]
            ],
        )

    return edit


def hurry(pair: RunPair) -> None:
    """Make one client of the simulation a second faster."""
    dues: dict[int, int] = {}
    Edit(pair.sim).each(
        "dispatch", lambda record: dues.update({record["id"]: record["due_ns"] - SECOND}), is_slow
    )
    sim(Edit.set, "dispatch", is_slow, delay_ns=add("delay_ns", -SECOND))(pair)
    set_due(lambda record: dues[record["id"]], is_slow)(Edit(pair.sim))


def is_slow(record: Line) -> bool:
    """Return whether a record is about the slowest client."""
    return bool(record["trainer"] == "t3")


def withheld(pair: RunPair) -> tuple[int, int]:
    """Return the id and the due of the first withheld update."""
    number, due = pair.real.telemetry.frame("withheld").select("id", "due_ns").row(0)
    return number, due


def count_late(pair: RunPair) -> None:
    """Count a withheld update a nanosecond too late in both runs."""
    number, due = withheld(pair)
    both(Edit.set, "withheld", id_is(number), due_ns=due + 1)(pair)
    both(set_due(lambda record: due + 1, id_is(number)))(pair)

    def sent_at_that_due(line: Line) -> Line:
        record = line["record"]
        is_its_answer = record["kind"] == "task_send" and record["id"] == number
        return line | {"t_ns": due + 1} if is_its_answer else line

    Edit(pair.sim).lines(lambda lines: [*map(sent_at_that_due, lines)])


def send_early(pair: RunPair) -> None:
    """Send every withheld update ten seconds before its client is back."""
    shift = {"task_send": -10 * SECOND}
    Edit(pair.real).lines(
        lambda lines: [
            line | {"t_ns": line["t_ns"] + shift.get(line["record"]["kind"], 0)} for line in lines
        ]
    )


MUTATIONS: dict[str, tuple[str, Spoil]] = {
    "a replay differs in one step": (
        "P0",
        lambda pair: set_replay_result(pair.real, difference="step 4: effect 1"),
    ),
    "a worker starts from other parameters": ("I0", real(Edit.set, "run_meta", init="x")),
    "the sim has other data": ("I0", sim(Edit.set, "run_meta", data="x")),
    "evaluations are not written": ("TC1", both(Edit.drop, "agg_eval")),
    "lateness is not written": ("TC1", real(Edit.drop, "lateness")),
    "bytes are not counted": ("TC1", sim(Edit.drop, "comm")),
    "a cycle has no virtual clock": (
        "TC1 K10",
        sim(Edit.set, "agg_round", cycle_is(4), vclock_ns=None),
    ),
    "the virtual clock falls": ("K1", sim(Edit.set, "agg_round", cycle_is(7), vclock_ns=5)),
    "the virtual clock stands still": ("K7 Sp", sim(Edit.set, "agg_round", vclock_ns=0)),
    "the sim sleeps": ("Sp", sim(Edit.verdict, wall_s=1000.0)),
    "the virtual clock is slow": (
        "K3b K4 K3 K2 Kt",
        sim(Edit.set, "agg_round", vclock_ns=multiply("vclock_ns", 3)),
    ),
    "a client is faster in the sim": ("P3", hurry),
    "updates are late": (
        "Lt",
        real(Edit.set, "lateness", lambda record: record["id"] % 4 == 0, late_s=0.4),
    ),
    "an update is later than the grace": ("Lt", real(Edit.set, "lateness", id_is(11), late_s=16.0)),
    "fewer clients are eligible": (
        "A2 DK3 S34",
        sim(Edit.set, "selection", eligible=multiply("eligible", 0.5)),
    ),
    "a selection is missing": ("A2", real(Edit.drop, "selection", cycle_is(3))),
    "the pool has other clients": (
        "S34",
        sim(Edit.set, "selection", cycle_is(3), eligible_fp="x"),
    ),
    "another client is chosen": (
        "S34 A2c Sdet S1",
        sim(Edit.set, "selection", cycle_is(3), chosen=["t0", "t1", "t2", "t2"]),
    ),
    "more clients are in flight than C": (
        "S34",
        sim(Edit.set, "dispatch", id_is(16), in_flight=5),
    ),
    "the fast contribute more": (
        "S2 P1",
        sim(Edit.set, "agg_round", cohort=member(3, trainer="t0")),
    ),
    "a client is dispatched twice": ("R1", sim(Edit.repeat, "dispatch", id_is(6), id=900)),
    "an id is dispatched twice": ("R1", sim(Edit.repeat, "dispatch", id_is(6))),
    "a dispatch precedes the close that frees its slot": ("R1", dispatch_early),
    "an update is computed twice": ("W1", sim(Edit.repeat, "trainer_round", id_is(6, 8))),
    "work takes longer in the sim": ("T2", sim(Edit.set, "trainer_round", phases=compute(90.0))),
    "work takes longer in the real run": (
        "Tcl T3",
        real(Edit.set, "trainer_round", phases=compute(90.0)),
    ),
    "a due is shifted by a nanosecond": (
        "K6",
        sim(Edit.set, "dispatch", id_is(7), due_ns=add("due_ns", 1)),
    ),
    "a member's stamp is shifted": (
        "K6",
        real(Edit.set, "agg_round", cycle_is(6), cohort=member(2, stamp_ns=1)),
    ),
    "an update has another stamp than its assign": (
        "K6",
        sim(Edit.set, "accepted", id_is(9), interval_ns=[0, 1]),
    ),
    "an update echoes another assign": ("K6", real(Edit.set, "task_send", id_is(9), id=999)),
    "an update of another client": ("K6", sim(Edit.set, "accepted", id_is(14), trainer="t0")),
    "jobs overrun": (
        "Ovr",
        real(Edit.set, "trainer_round", lambda record: record["id"] < 20, overran=True),
    ),
    "an accept is not written": ("U4", sim(Edit.drop, "accepted", id_is(22))),
    "an update is lost": ("U4", lose),
    "the server counts an update twice": (
        "Ru",
        sim(Edit.set, "agg_round", cycle_is(7), accepts=add("accepts", 1)),
    ),
    "an update counts in two cycles": ("U4", count_twice),
    "an update is refused and taken": (
        "U4",
        real(Edit.repeat, "accepted", id_is(22), accepted=False, reason="stale", rate=None),
    ),
    "a cycle closes one short": (
        "U4",
        both(Edit.set, "agg_round", cycle_is(CYCLES - 1), cohort=without(96)),
    ),
    "a cohort is reversed": (
        "U5 L1",
        real(Edit.set, "agg_round", cycle_is(8), cohort=backwards("cohort")),
    ),
    "updates wait at the server": ("U6", real(Edit.set, "lateness", late_s=-3.0)),
    "evaluations hold up the run": (
        "U6e",
        real(Edit.set, "agg_eval", stamp_ns=add("stamp_ns", -5 * SECOND)),
    ),
    "two commits change places": ("L1", swap_commits),
    "a model digest differs": ("L1", sim(Edit.set, "agg_round", cycle_is(CYCLES - 1), model="x")),
    "a variance differs in the last bit": (
        "L1 V2",
        sim(
            Edit.set,
            "agg_round",
            cycle_is(9),
            variance=lambda record: nextafter(record["variance"], 9.0),
        ),
    ),
    "variances drift": ("L1 V2 V2b", sim(Edit.set, "agg_round", variance=add("variance", 0.1))),
    "a bin goes on where the other commits": (
        "L1 V1 V1c K8 U2",
        sim(Edit.set, "agg_round", commits(1), committed=False, reason="keep"),
    ),
    "commits have another reason": (
        "L1 V4 V5",
        sim(Edit.set, "agg_round", committed, reason="plateau"),
    ),
    "a rate differs": ("L1", sim(Edit.set, "agg_round", cycle_is(2), cohort=member(1, rate=0.5))),
    "K differs in a cycle": ("U4 L1 DK1", sim(Edit.set, "agg_round", cycle_is(6), goal=3)),
    "C differs in a cycle": ("L1 DK2", sim(Edit.set, "agg_round", cycle_is(6), concurrency=5)),
    "the last cycle is missing": ("L1", sim(Edit.drop, "agg_round", cycle_is(CYCLES - 1))),
    "a message is a byte too long": (
        "Cm",
        sim(Edit.set, "comm", id_is(9), message_bytes=add("message_bytes", 1)),
    ),
    "a message has another payload": ("Cm", real(Edit.set, "comm", id_is(9), payload="other")),
    "a message is counted twice": (
        "Cm",
        real(Edit.repeat, "comm", lambda r: r["id"] == 9 and r["direction"] == "up"),
    ),
    "an update is older in the sim": ("U3", sim(Edit.set, "accepted", id_is(9), staleness=1.0)),
    "an age is negative": ("U3", both(Edit.set, "accepted", id_is(9), staleness=-1.0)),
    "an update has another utility": ("F13", sim(Edit.set, "accepted", id_is(9), utility=7.5)),
    "a step has another length": ("G1", sim(Edit.set, "agg_round", committed, grad_norm=1.0001)),
    "a commit averages one update more": (
        "G2",
        sim(Edit.set, "agg_round", committed, pool=add("pool", 1)),
    ),
    "a weight differs": ("G3", sim(Edit.set, "accepted", id_is(9), rate=0.5)),
    "the align gate lowers a weight in one run": (
        "G3",
        sim(Edit.set, "accepted", id_is(9), gated=True),
    ),
    "a total is one more": (
        "U2",
        sim(Edit.set, "agg_round", cycle_is(CYCLES - 1), accepts=add("accepts", 1)),
    ),
    "a score differs": (
        "C1",
        sim(Edit.set, "agg_eval", lambda record: record["version"] == 3, score=0.1),
    ),
    "a loss differs": (
        "C2",
        sim(Edit.set, "agg_eval", lambda record: record["version"] == 3, loss=0.1),
    ),
    "an evaluation is missing": (
        "C1 C2",
        sim(Edit.drop, "agg_eval", lambda record: record["version"] == 2),
    ),
    "a cap ends the run before its budget": (
        "K9",
        both(Edit.stored, lambda s: s["condition"]["stop"].update(runtime_s=1e5)),
    ),
    "a run crashes": ("En", real(Edit.verdict, verdict="CRASH")),
    "a run hits the wall ceiling": ("K5", real(Edit.verdict, verdict="WALL_CEILING")),
}
"""Of pairs of each method.

Rungs about the gate and about bins are skipped where a method has none.
"""

ELSEWHERE: dict[str, tuple[str, Spoil, Condition]] = {
    # Only a gate needs the variance, and only bins have pools that grow from cycle to cycle.
    "the gate's variance is not written": (
        "TC1",
        real(Edit.forget, "agg_round", "variance"),
        GATED,
    ),
    "both runs use another rate than their condition has": (
        "Oc",
        both(Edit.set, "agg_round", rate_policy="felix"),
        GATED,
    ),
    "the simulated clients answer before they are due": (
        "Kl",
        sim(Edit.set, "task_send", stamp_ns=add("stamp_ns", SECOND)),
        GATED,
    ),
    "both runs miscount their rejected updates": (
        "Iv",
        both(Edit.set, "agg_round", rejects=1),
        GATED,
    ),
    "the pool is larger": ("V3 G2", sim(Edit.set, "agg_round", pool=add("pool", 1)), GATED),
    # Selection and availability are the same for every method.
    "the sim knows other speeds": (
        "A2b",
        sim(Edit.set, "run_meta", delays=backwards("delays")),
        ASYNC,
    ),
    "a slot is free too early": ("Sr", sim(Edit.set, "agg_round", cycle_is(5), in_flight=0), ASYNC),
    "slow clients are penalised": (
        "Sd",
        sim(Edit.set, "selection", scores=each("scores", penalty=0.1)),
        GUIDED,
    ),
    "closes are late": (
        "A1 A5",
        sim(Edit.set, "agg_round", stamp_ns=multiply("stamp_ns", 2)),
        AWAY,
    ),
    "a run lasts a nanosecond longer": (
        "A4 A4dur",
        sim(Edit.set, "agg_round", cycle_is(39), stamp_ns=add("stamp_ns", 1)),
        AWAY,
    ),
    "fewer clients are there": (
        "A2 A3",
        sim(Edit.set, "selection", eligible=multiply("eligible", 0.5)),
        AWAY,
    ),
    "an absence is not noticed": ("A6", sim(Edit.drop, "withheld"), AWAY),
    "the pool is not who is there": (
        "A7",
        sim(Edit.set, "selection", cycle_is(7), eligible_fp="0" * 16),
        AWAY,
    ),
    "answers are sent while away": ("A8", send_early, AWAY),
    "slots are given up late": (
        "C3",
        sim(Edit.set, "abandoned", age_ns=multiply("age_ns", 30)),
        AWAY,
    ),
    "a withheld update has another age": (
        "C2w",
        lambda pair: both(Edit.set, "accepted", id_is(withheld(pair)[0]), staleness=30.0)(pair),
        AWAY,
    ),
    "a withheld update counts late": ("A6", count_late, AWAY),
    "a withheld update is put off": (
        "K11",
        lambda pair: real(Edit.set, "lateness", id_is(withheld(pair)[0]), late_s=-45.0)(pair),
        AWAY,
    ),
}
"""Of pairs of one condition."""


def odd(record: Line) -> bool:
    """Return whether the number of the cycle is odd."""
    return bool(record["at"]["cycle"] % 2)


def rarer_commits(record: Line) -> bool:
    """Drop more and more commits towards the end of the run."""
    version = record["at"]["model_version"]
    return committed(record) and version > 30 and version % (3 if version > 60 else 2) != 0


def half_as_fast(pair: RunPair) -> None:
    """Double all times of the simulation."""
    Edit(pair.sim).lines(lambda lines: [line | {"t_ns": 2 * line["t_ns"]} for line in lines])


LONG, ALL = fidelity(300), fidelity(20, select="all")
LONG_ASYNC = arriving(asynchronous(stop={"cycles": 150}))
LONG_GUIDED = arriving(guided(150))
LONG_AWAY = arriving(away(150))

SHIFTS: dict[str, tuple[Condition, Spoil]] = {
    "A1": (LONG_AWAY, sim(Edit.set, "agg_round", stamp_ns=multiply("stamp_ns", 2))),
    "A2": (LONG, sim(Edit.set, "selection", eligible=multiply("eligible", 0.5))),
    "A2b": (
        LONG_ASYNC,
        sim(Edit.set, "run_meta", delays=lambda record: [2 * each for each in record["delays"]]),
    ),
    "A3": (LONG_AWAY, sim(Edit.set, "selection", eligible=multiply("eligible", 0.5))),
    "A4": (LONG_AWAY, sim(Edit.set, "agg_round", stamp_ns=multiply("stamp_ns", 0.002))),
    "A4dur": (LONG_AWAY, sim(Edit.set, "agg_round", stamp_ns=multiply("stamp_ns", 0.002))),
    "A5": (LONG_AWAY, sim(Edit.set, "agg_round", stamp_ns=multiply("stamp_ns", 2))),
    "A7": (LONG_AWAY, sim(Edit.set, "selection", eligible=lambda record: record["candidates"])),
    "S34": (LONG, sim(Edit.set, "selection", chosen=lambda record: record["chosen"][1:])),
    "Sr": (LONG_ASYNC, sim(Edit.set, "agg_round", in_flight=0)),
    "A2c": (LONG, sim(Edit.set, "selection", chosen=["t0"] * 4)),
    "Sd": (LONG_GUIDED, sim(Edit.set, "selection", scores=each("scores", penalty=1.0))),
    "Sdet": (ALL, sim(Edit.set, "selection", cycle_is(3), chosen=backwards("chosen"))),
    "S1": (LONG, sim(Edit.set, "selection", chosen=["t0"])),
    "S2": (LONG_ASYNC, sim(Edit.set, "agg_round", cohort=each("cohort", trainer="t0"))),
    "W1": (LONG, sim(Edit.repeat, "trainer_round", lambda record: record["id"] % 2 == 0)),
    "DK3": (LONG, sim(Edit.set, "selection", eligible=multiply("eligible", 0.5))),
    "U5": (LONG, sim(Edit.set, "agg_round", cohort=backwards("cohort"))),
    "P1": (LONG, sim(Edit.set, "agg_round", cycle_is(4), cohort=member(0, trainer="t9"))),
    "U3": (LONG, sim(Edit.set, "accepted", staleness=add("staleness", 2))),
    "V1": (
        LONG,
        sim(
            Edit.set,
            "agg_round",
            lambda record: committed(record) and record["at"]["bin"] % 2 == 0,
            committed=False,
        ),
    ),
    "V1c": (LONG, sim(Edit.set, "agg_round", rarer_commits, committed=False, reason="keep")),
    "V2": (LONG, sim(Edit.set, "agg_round", variance=add("variance", 0.1))),
    "V4": (LONG, sim(Edit.set, "agg_round", committed, reason="plateau")),
    "V5": (
        LONG,
        sim(
            Edit.set,
            "agg_round",
            lambda record: record["reason"] == "keep" and odd(record),
            reason="natural",
        ),
    ),
    "DK1": (LONG, sim(Edit.set, "agg_round", odd, goal=3)),
    "DK2": (LONG, sim(Edit.set, "agg_round", odd, concurrency=3)),
    "F13": (LONG, sim(Edit.set, "accepted", utility=add("utility", 1.0))),
    "G1": (LONG, sim(Edit.set, "agg_round", committed, grad_norm=1.5)),
    "G2": (LONG, sim(Edit.set, "agg_round", committed, pool=add("pool", 2))),
    "G3": (LONG, sim(Edit.set, "accepted", lambda record: record["id"] % 2, rate=0.5)),
    "K8": (LONG, half_as_fast),
    "U2": (LONG, half_as_fast),
    "C1": (LONG, sim(Edit.set, "agg_eval", score=add("score", -0.08))),
    "C2": (LONG, sim(Edit.set, "agg_eval", loss=add("loss", 0.2))),
}
"""LOGICAL statistics -> a pair of the fidelity tier, and how its sim becomes a run of another law.
"""
