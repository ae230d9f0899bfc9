"""Links that follow traces, and the server's shared link, against a SimPy model."""

from random import Random

import numpy as np
import pytest

import flame
from bench.real.stragglers import broken_laws
from bench.references.links.comparisons import (
    Sharing,
    error_on_traces,
    highest_rate,
    simulate,
    times_of,
)
from flame.config.fingerprint import condition_fp, run_fp
from flame.launch.progress_ui import Ui
from flame.launch.run import RunJob, resume
from flame.roles.timing.link_lookahead import Bookings, FairRates
from flame.store.rundir import RunDir
from parity.invariants.laws import check_run
from tests.recorded import shared


def write_traces(folder):
    """Return a file of throughputs with outages, and one of packets."""
    random = Random(2)
    rates, packets = folder / "rates.txt", folder / "packets.txt"
    rates.write_text(
        "".join(f"{n * 0.37:.2f} {random.choice([0.3, 2]) * (n % 6 != 3)}\n" for n in range(30))
    )
    packets.write_text("".join(f"{ms}\n" for ms in sorted(random.choices(range(900), k=60))))
    return rates, packets


@pytest.mark.slow
def test_traces_give_the_times_of_the_model(tmp_path):
    rates, packets = write_traces(tmp_path)
    sizes = {"size": 160_000, "clients": 4, "updates": 40}
    assert error_on_traces(tmp_path, [rates, packets], [packets, rates], **sizes) < 1e-6


def test_recorded_traces_give_the_times_of_the_model(tmp_path):
    files = [shared("links/hsdpa/norway_bus_1"), shared("links/mahimahi/ATT-LTE-driving-2016.up")]
    assert error_on_traces(tmp_path, files, files, size=400_000, clients=4, updates=40) < 1e-3


@pytest.mark.slow_except("async, at close-0.05")
@pytest.mark.parametrize(
    ("loop", "bar"), [("rounds", 1e-6), ("async", 0.05), ("async, at close", 0.05)]
)
def test_a_hundred_clients_share_the_servers_link_fairly(loop, bar, tmp_path):
    errors, use = Sharing(loop, load=2, line=0.1, updates=200).compare(tmp_path)
    assert np.abs(errors).max() < bar
    assert 0.9 < use < 1 + 1e-5


@pytest.mark.slow
def test_equal_uploads_take_as_long_as_all_their_bytes(tmp_path):
    settings = {"buffer_size": 50, "concurrency": 50, "stop": {"rounds": 2}}
    run = simulate(tmp_path, 8000, [1.0] * 50, network={"server_up_mbit": 0.64}, **settings)
    assert times_of(run).tolist() == pytest.approx([1 + 5, 2 * (1 + 5)])


@pytest.mark.slow
def test_dropped_stragglers_leave_the_link_to_the_next_round(tmp_path):
    settings = {"buffer_size": 1, "concurrency": 2, "stragglers": "drop", "stop": {"rounds": 3}}
    run = simulate(tmp_path, 8000, [1.0, 2.5], network={"server_up_mbit": 0.064}, **settings)
    assert times_of(run).tolist() == pytest.approx([2, 4, 6])


@pytest.mark.slow
def test_a_selectors_question_shares_the_link(tmp_path):
    def first_selection_s(**wan):
        select = {"type": "power_of_choice", "candidates": 8}
        condition = flame.Condition(
            baseline="fedavg",
            buffer_size=2,
            concurrency=2,
            select=select,
            network=wan,
            stop={"rounds": 1},
        )
        return flame.run(condition, runs=tmp_path).frame("dispatch")["stamp_ns"][0] / 1e9

    alone = first_selection_s(down_mbit=0.001)
    assert first_selection_s(server_down_mbit=0.008) == pytest.approx(alone)


def test_a_transfer_takes_only_the_rate_that_is_left():
    bookings, all_of_it = Bookings(10.0), FairRates(np.zeros(1), np.full(1, 10.0))
    assert bookings.book(2.0, 20, 10.0, all_of_it) == 4.0
    assert bookings.book(0.0, 20, 5.0, all_of_it) == 6.0  # 10 bytes before that one, 10 after it
    assert bookings.book(0.0, 30, 10.0, all_of_it) == 7.0


AWAY = {"trace": "syn_50", "time_scale": 1000}
LOOPS = [
    {"loop": "async", "concurrency": 5, "refill": "at_arrival"},
    {"loop": "async", "concurrency": 6},
    {"concurrency": 5, "stragglers": "keep"},
    {"over_select": 1.6},
    {"over_select": 1.6, "stragglers": "carry"},
    {"concurrency": 3, "deadline_s": 2.0},
]


def mixture(seed, folder):
    random, (rates, packets) = Random(seed), write_traces(folder)
    own = [{}, {"down_trace": str(rates), "up_trace": [str(packets), str(rates)]}, {"up_mbit": 0.5}]
    choices = {
        "dropouts": ["wait", "drop"],
        "availability": [{}, AWAY | {"offline_work": "pause"}, AWAY | {"offline_work": "lose"}],
        "awareness": ["none", "oracular"],
        "select": ["random", "oort"],
        "speed_variation": [None, {"sd": 0.5}],
        "population": [{}, {"leaves": {"t1": 0.7}, "joins": {"t2": 0.5}}],
        "eval": [{"every": 0}, {"every": 3, "seconds": 0.1, "blocks": True}],
        "faults": [{}, {}, {"late": 0.2, "late_s": 0.1, "crashes": [{"who": "t3", "at_s": 1}]}],
    }
    return flame.Condition(
        task={"type": "surrogate", "parameters": 1000},
        method={"type": "local_sgd", "steps": 1},
        clients=9,
        buffer_size=3,
        delays={"values": [0.1, 0.1, 0.2, 0.3]},
        network={"seconds": 0.01, "server_down_mbit": 0.8, "server_up_mbit": 0.8}
        | random.choice(own),
        seed=seed,
        stop={"cycles": 12},
        **{name: random.choice(values) for name, values in choices.items()} | LOOPS[seed % 6],
    )


class Crashes(Ui):
    def closed(self, now_ns, wall_s, at, in_flight):
        assert at.cycle < 7


def history(run):
    return run.frame("agg_round").select("stamp_ns", "model", "state").rows()


@pytest.mark.slow
@pytest.mark.warns("a round asks 5 clients and takes 3", seed=2)
@pytest.mark.parametrize("seed", range(6))
def test_a_mixture_keeps_to_the_laws_and_the_limit_and_resumes(seed, tmp_path):
    condition, world = mixture(seed, tmp_path), flame.World(checkpoint=2)
    run = flame.run(condition, world, runs=tmp_path)
    assert run.verdict == "COMPLETED", run.reason
    rulings = check_run(RunDir(run.path))
    assert [found for each in rulings if (found := each.broke or each.result.faults)] == []
    if not condition.population.leaves and condition.dropouts == "wait":  # else some send nothing
        assert highest_rate(run, 8000, 0.01) < 100_000 * (1 + 1e-5)
    cut = RunJob(condition, world, runs=tmp_path).make(Crashes())
    assert cut.verdict == "CRASH"
    assert history(resume(cut.path, condition, world)) == history(run)


@pytest.mark.slow
@pytest.mark.real
@pytest.mark.parametrize("offline_work", ["pause", "lose"])
def test_a_pair_is_exact(offline_work, tmp_path):
    rates, packets = write_traces(tmp_path)
    traces = {"down_trace": str(rates), "up_trace": str(packets), "trace_offset_s": 0.2}
    condition = flame.Condition(
        method={"type": "local_sgd", "steps": 1},
        buffer_size=3,
        delays={"values": [0.1, 0.2, 0.3]},
        speed_variation={"sd": 0.4},
        availability=AWAY | {"offline_work": offline_work},
        network={"server_down_mbit": 0.1, "server_up_mbit": 0.1, **traces},
        stop={"cycles": 10},
        **LOOPS[0],
    )
    pair = flame.pair(condition, runs=tmp_path, wait=False)
    assert (pair.verdict, [*pair.failed, *broken_laws(pair)]) == ("EQUAL", [])
    assert pair.sim.frame("withheld").height


def test_the_content_of_each_trace_counts_in_the_fingerprints(tmp_path):
    rates, _ = write_traces(tmp_path)
    condition = flame.Condition(network={"up_trace": str(tmp_path)}, stop={"cycles": 1})
    before = run_fp(condition), condition_fp(condition)
    rates.write_text("0 1\n")
    assert not {run_fp(condition), condition_fp(condition)} & {*before}


@pytest.mark.parametrize("slow_s", [4, 10, 40])
def test_links_that_are_slow_at_first_keep_within_the_servers_limit(tmp_path, slow_s):
    mbit = 8000 * 8 / 1e6  # the server sends a model in a second
    trace = tmp_path / "tunnel.txt"
    trace.write_text(f"0 {mbit / 100}\n{slow_s} {mbit * 10}\n1000 {mbit * 10}\n")
    condition = flame.Condition(
        task={"type": "surrogate", "parameters": 1000},
        method={"type": "local_sgd", "steps": 1},
        delays={"values": [1.0]},
        network={"down_trace": str(trace), "server_down_mbit": mbit},
        stop={"rounds": 1},
    )
    left_s = 10 * (1 - slow_s / 100)
    expected = slow_s + left_s + 1
    assert flame.run(condition, runs=tmp_path).virtual_s == pytest.approx(expected, rel=0.025)


def test_a_limit_that_is_never_reached_changes_no_time(tmp_path):
    (trace := tmp_path / "trace.txt").write_text("0 0.0031\n0.7 0.37\n0.8 0.0031\n1.1 0.37\n")

    def dues(**limit):
        condition = flame.Condition(
            task={"type": "surrogate", "parameters": 1000},
            method={"type": "local_sgd", "steps": 1},
            network={"down_trace": str(trace), "trace_offset_s": 0.13, **limit},
            stop={"rounds": 2},
        )
        return flame.run(condition, runs=tmp_path).frame("dispatch")["due_ns"].to_list()

    assert dues(server_down_mbit=1000) == dues()
