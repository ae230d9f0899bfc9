"""Runs each rule of slots and stragglers as a pair: exact, with absences, paced, and free.

python -m bench.real.stragglers [RULE ...]
"""

import sys
import tempfile
from typing import Any

import flame
from flame.store.rundir import RunDir
from parity.invariants.laws import check_run

COMMON: dict[str, Any] = {
    "clients": 10,
    "buffer_size": 3,
    "select": "random",
    "method": {"type": "scaffold", "batch_size": 32},
    "payload": {"down": "delta"},
    "delays": {"values": [0.03, 0.04, 0.05, 0.08, 0.13]},
    "eval": {"every": 4},
    "stop": {"cycles": 12},
}
"""Clients that remember, and payloads that build on earlier ones: both suffer from a mistake."""

RULES: dict[str, dict[str, Any]] = {
    "refill": {"loop": "async", "concurrency": 5, "refill": "at_arrival"},
    "over_select": {"over_select": 1.6, "select": "oort"},
    "deadline": {"concurrency": 3, "deadline_s": 0.12},
    "carry": {"over_select": 1.6, "stragglers": "carry", "deadline_s": 0.2, "select": "refl"},
    "dropouts": {"over_select": 1.3, "dropouts": "drop"},
    "async_dropouts": {
        "loop": "async",
        "concurrency": 5,
        "refill": "at_arrival",
        "dropouts": "drop",
    },
}

ABSENCES: dict[str, Any] = {
    "availability": {"trace": "syn_50", "time_scale": 3000},
    "awareness": "none",
}
"""Half of the clients are away, and others every 0.2 s."""

FORMS = ("exact", "absences", "paced", "free")
"""The first two don't wait, so stragglers finish before they are cancelled; not so in `paced`."""


def pair_of(rule: str, form: str, runs: str) -> flame.Pair:
    """Run a rule in both worlds."""
    fields = COMMON | RULES[rule]
    if form == "absences":
        fields |= ABSENCES | {"awareness": "oracular"}
    elif form == "free" and fields.keys() & {"deadline_s", "dropouts"}:
        # Without modelled delays only the absent are late, or all if the machine is busy.
        fields |= ABSENCES | {"limits": {"max_rejects": 1000}}
    condition = flame.Condition(**fields)
    return flame.pair(condition, runs=runs, free=form == "free", wait=form in ("paced", "free"))


def broken_laws(pair: flame.Pair) -> list[str]:
    """Return what is wrong within either run."""
    rulings = [ruling for run in (pair.sim, pair.real) for ruling in check_run(RunDir(run.path))]
    return [
        f"{ruling.law.name}: {ruling.broke or ruling.result.faults[0]}"
        for ruling in rulings
        if ruling.broke or ruling.result.faults
    ]


def main(*rules: str) -> None:
    """Print a line for each pair. Exits with 1 unless all pass."""
    has_failed = False
    for rule in rules or RULES:
        for form in FORMS:
            with tempfile.TemporaryDirectory() as runs:
                pair = pair_of(rule, form, runs)
                faults = [*pair.failed, *broken_laws(pair)]
                late = dict(pair.real.frame("straggler")["why"].value_counts().sort("why").rows())
                print(f"{rule:15} {form:9} {pair.verdict:10} {late}", *faults, flush=True)
                has_failed |= bool(faults)
    sys.exit(has_failed)


if __name__ == "__main__":
    main(*sys.argv[1:])
