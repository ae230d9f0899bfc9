"""Pairs: a real run over MQTT and its simulation are equal in every cycle, row and bit."""

import shutil
from pathlib import Path

import polars as pl
import pytest

from flame.runtime.replay import replay
from flame.store.rundir import RunDir

from .support import (
    ASYNC,
    GATED,
    LOCAL,
    PHONES,
    SCAFFOLD,
    SCALARS,
    WIDE,
    condition,
    parted,
    released,
    run_for_real,
    simulate,
)

pytestmark = [pytest.mark.slow, pytest.mark.real]
NO_MOSQUITTO = pytest.mark.skipif(
    shutil.which("mosquitto") is None, reason="mosquitto isn't installed: apt-get install mosquitto"
)
FEDPROX = {"method": {"type": "fedprox", "batch_size": 32}}
DITTO = {
    "method": {"type": "ditto", "steps": 1},
    "eval": {"held_out": 0.25},
    "stop": {"cycles": 12},
}
DILOCO = {"method": {"type": "diloco", "steps": 2}, "stop": {"cycles": 12}}
DRAWN = {
    "baseline": "local_only",
    "payload": {"down": "once_per_version"},
    "loop": "sync",
    "method": {"type": "local_only", "steps": 3, "partial_work": {"chance": 0.8}},
    "select": {"type": "with_replacement", "by": "samples"},
    "eval": {"held_out": 0.25},
    "stop": {"cycles": 8},
}
AWAY = {
    "buffer_size": 2,
    "concurrency": 4,
    "availability": {"trace": "syn_50", "time_scale": 1000, "abandon_s": 400},
    "stop": {"cycles": 12},
}


def held_out(run):
    """Return the scores that accepted updates report for the clients' models."""
    accepted = run.frame("accepted").select("id")
    scores = run.frame("trainer_round").join(accepted, on="id", how="semi").sort("id")
    return scores.select("id", "held_out", "scored").rows()


@pytest.mark.parametrize(
    ("shape", "broker"),
    [
        (GATED, "embedded"),
        (SCAFFOLD | FEDPROX, "embedded"),
        (SCAFFOLD | DITTO, "embedded"),
        (SCAFFOLD | DRAWN, "embedded"),
        pytest.param(SCAFFOLD | DILOCO, "embedded", marks=pytest.mark.slow),  # loads torch
        pytest.param(ASYNC, "mosquitto", marks=NO_MOSQUITTO),
        pytest.param(LOCAL, "mosquitto", marks=NO_MOSQUITTO),
    ],
    ids=["gated", "fedprox", "ditto", "drawn", "diloco", "async", "local"],
)
def test_a_pair_is_equal_and_replays(shape, broker, tmp_path: Path):
    what = condition(shape, seed=2)
    sim, real = simulate(what, tmp_path), run_for_real(what, tmp_path, broker=broker)
    assert (sim.verdict, real.verdict) == ("COMPLETED", "COMPLETED")
    assert parted(real, sim) == []
    assert held_out(real) == held_out(sim)
    assert {node.node for node in replay(real.path) if node.steps} == {"aggregator", *what.nodes}


def test_policies_change_at_the_same_cycle_in_both_runs(tmp_path: Path):
    changes = [
        {
            "cycle": 6,
            "set": {"server_opt": {"type": "momentum", "lr": 0.05}, "select": "async_oort"},
        },
        {
            "cycle": 12,
            "set": {
                "commit": [{"type": "pool_size", "n": 6}],
                "rate": {"type": "grad_aware", "base": "fedbuff"},
            },
        },
    ]
    what = condition(ASYNC, changes=changes)
    sim, real = simulate(what, tmp_path), run_for_real(what, tmp_path)
    assert parted(real, sim) == []
    assert real.frame("agg_round")["reason"].unique(maintain_order=True).to_list() == [
        "goal",
        "keep",
        "pool_size",
    ]


def sent(run):
    """Return messages and bytes of released updates, by direction and kind of payload.

    Resent messages are left out.
    """
    comm = run.frame("comm").filter(pl.col("payload") != "resend")
    counted = comm.join(run.frame("accepted").select("id").unique(), on="id", how="semi")
    grouped = counted.group_by("direction", "payload").agg(pl.len(), pl.sum("message_bytes"))
    return {
        (direction, kind): (count, size) for direction, kind, count, size in grouped.iter_rows()
    }


@pytest.mark.parametrize(
    ("shape", "changes", "kinds"),
    [
        (SCALARS, {}, {"full", "replay"}),
        (
            GATED,
            {
                "payload": {"down": "replay"},
                "method": GATED["method"] | {"up": "seeds"},
                "task": {"type": "toy", **WIDE},
            },
            {"full", "none", "replay"},
        ),
        (SCAFFOLD, {"payload": {"down": "once_per_version", "wire_dtype": "bf16"}}, {"full"}),
    ],
    ids=["scalars", "guided", "halves"],
)
def test_a_pair_sends_the_same_bytes_with_any_payload(shape, changes, kinds, tmp_path: Path):
    what = condition(shape, **changes)
    sim, real = simulate(what, tmp_path), run_for_real(what, tmp_path)
    assert parted(real, sim) == []
    assert sent(real) == sent(sim)
    assert {kind for _, kind in sent(sim)} >= kinds | {"update"}


def test_a_pair_with_joins_leaves_and_a_time_budget_is_equal(tmp_path: Path):
    population = {"joins": {"t1": 0.3, "t5": 0.55}, "leaves": {"t0": 0.9}}
    what = condition(
        ASYNC, population=population, stop={"runtime_s": 1.6}, buffer_size=2, concurrency=4
    )
    sim, real = simulate(what, tmp_path), run_for_real(what, tmp_path)
    assert "budget" in real.reason
    assert parted(real, sim) == []
    assert {rank for _, rank, _, _ in released(sim)} >= {0, 1, 2, 3, 5}


@pytest.mark.parametrize(
    "shape",
    [
        GATED | AWAY | {"awareness": "oracular", "staleness": "accept"},
        ASYNC | AWAY,
        pytest.param(LOCAL | PHONES, marks=pytest.mark.warns("late updates count fully")),
        SCAFFOLD | PHONES,
        LOCAL | PHONES | {"select": {"type": "poisson", "rate": 0.4}},
    ],
    ids=["gated", "unaware", "local", "scaffold", "poisson"],
)
def test_a_pair_with_absent_clients_is_equal(shape, tmp_path: Path):
    what = condition(shape)
    sim, real = simulate(what, tmp_path), run_for_real(what, tmp_path)
    assert (sim.verdict, real.verdict) == ("COMPLETED", "COMPLETED")
    assert len(sim.frame("withheld")) > 0
    assert len(sim.frame("abandoned")) > 0
    assert parted(real, sim) == []


@pytest.mark.parametrize(
    "shape",
    [
        {"select": "refl", "rate": "refl", "concurrency": 4},
        {"select": "feddance"},
        pytest.param(
            {
                "select": "oracle",
                "loop": "async",
                "changes": [{"cycle": 4, "set": {"select": "power_of_choice"}}],
            },
            marks=pytest.mark.warns("runs synchronous rounds"),
        ),
    ],
    ids=["refl", "feddance", "asking"],
)
def test_a_pair_with_forecasts_or_questions_to_clients_is_equal(shape, tmp_path: Path):
    away = {"trace": "syn_20", "time_scale": 3000}
    what = condition(LOCAL, availability=away, awareness="oracular", stop={"cycles": 8}, **shape)
    sim, real = simulate(what, tmp_path), run_for_real(what, tmp_path)
    assert (sim.verdict, real.verdict) == ("COMPLETED", "COMPLETED")
    assert len(sim.frame("withheld")) > 0
    assert parted(real, sim) == []


def test_a_pair_with_network_delays_and_blocking_evaluations_is_equal(tmp_path: Path):
    """504 bytes take 50 ms down and 100 ms up.

    Dispatches wait for the end of an evaluation.
    """
    wan = {"seconds": 0.02, "down_mbit": 0.08064, "up_mbit": 0.04032}
    evaluation = {"rows": 32, "seconds": 0.1, "blocks": True}
    what = condition(ASYNC, network=wan, eval=evaluation, commit=[{"type": "cap", "max": 2}])
    sim, real = simulate(what, tmp_path), run_for_real(what, tmp_path)
    assert parted(real, sim) == []
    for run in (sim, real):
        assigns = run.frame("dispatch").select("trainer", "payload", "stamp_ns", "due_ns").rows()
        delays = RunDir(run.path).delays
        assert {(kind, due - stamp - delays[node]) for node, kind, stamp, due in assigns} == {
            ("full", 190_000_000),
            ("none", 140_000_000),
        }
        commits = run.frame("agg_round").filter("committed")["stamp_ns"].to_list()
        scored = run.frame("agg_eval")["stamp_ns"].to_list()
        assert scored == [at + 100_000_000 for at in commits]
        assert not any(
            at <= stamp < end
            for at, end in zip(commits, scored, strict=True)
            for _, _, stamp, _ in assigns
        )


@pytest.mark.parametrize(
    ("rules", "verdict", "closes"),
    [
        ({"target": {"at_least": 0.42}}, "CONVERGED", 13),
        ({"stall": {"window_s": 1, "min_delta": 0.3, "on": "score"}}, "STALLED", 9),
        ({"target": {"at_most": 0.01, "metric": "loss"}}, "DID_NOT_CONVERGE", 20),
    ],
    ids=["converged", "stalled", "missed"],
)
def test_a_target_ends_both_runs_at_the_same_cycle(rules, verdict, closes, tmp_path: Path):
    what = condition(ASYNC, stop={"cycles": 20} | rules)
    sim, real = simulate(what, tmp_path), run_for_real(what, tmp_path)
    assert (sim.verdict, real.verdict, sim.cycles) == (verdict, verdict, closes)
    assert parted(real, sim) == []


@pytest.mark.parametrize("method", ["local_sgd", "ditto"])
def test_the_measures_of_evaluations_are_equal_in_both_runs(method, tmp_path: Path):
    measures = {"initial": True, "train_set": True, "per_client": True}
    shape = {
        "task": "tests.tasks.measured:Points" if method == "local_sgd" else "toy",
        "clients": 12,
        "method": {"type": method, "batch_size": 64},
        "eval": {"held_out": 0.2, "validation": 0.2, **measures},
        "stop": {"cycles": 4},
    }
    what = condition(SCAFFOLD | shape, seed=2)
    sim, real = simulate(what, tmp_path), run_for_real(what, tmp_path)
    assert parted(real, sim) == []
    assert real.client_scores().equals(sim.client_scores())
    curves = [run.curve().drop("wall_s", "compute_s") for run in (real, sim)]
    assert curves[0].equals(curves[1])
    assert curves[0]["commits"].to_list() == [0, 1, 2, 3, 4]
    assert {"train_set_loss", "validation_loss", "held_out_worst"} <= {*curves[0].columns}
    assert replay(real.path)
