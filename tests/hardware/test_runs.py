"""Time, memory and energy of runs on devices with round prices, against sums by hand."""

import pytest

import flame
from flame.config.fingerprint import condition_fp, run_fp
from flame.examples.algorithms.fedkseed import FedKSeed
from flame.launch.resumption.continuation import resume
from flame.runtime.replay import replay
from flame.tasks.task import TaskWarning
from tests.counting.small import (
    FORWARD,
    GRADIENT,
    WATTS,
    WEIGHT_BYTES,
    TwoLayers,
    condition,
    counts_of,
    device_file,
    warnings_of,
)
from tests.launch.interrupted import books, cut_short
from tests.pairs.support import cycles, parted, run_for_real
from tests.refusals import assert_refused

EPOCH_S = 25 * GRADIENT / 1e6
LINK = {"down_mbit": WEIGHT_BYTES * 8e-6, "up_mbit": WEIGHT_BYTES * 4e-6}
"""The model takes a second down, and two up."""


@pytest.fixture
def boards(tmp_path):
    """A board, and one of half its speed."""
    return [device_file(tmp_path), device_file(tmp_path, "slow", speed=0.5)]


@pytest.mark.slow
def test_time_and_energy_of_rounds(boards, tmp_path):
    curve = flame.run(condition(hardware=boards, network=LINK), runs=tmp_path).curve()
    round_s = 1 + 2 * EPOCH_S + 2
    joules = 4 * (2 * 1 + 3 * 2) + 5 * (2 + 4) * EPOCH_S + 0.5 * 2 * EPOCH_S
    assert curve["time_s"].to_list() == pytest.approx([round_s, 2 * round_s])
    assert curve["joules"].to_list() == pytest.approx([joules, 2 * joules])
    assert curve["flops"].to_list() == [100 * GRADIENT, 200 * GRADIENT]
    assert set(curve["peak_bytes"]) == {counts_of(condition()).peak_bytes}


@pytest.mark.slow
def test_dropped_work_counts_as_far_as_it_got(boards, tmp_path):
    made = condition(hardware=boards, buffer_size=2, stragglers="drop", stop={"rounds": 1})
    curve = flame.run(made, flame.World(level="summary"), runs=tmp_path).curve()
    assert curve["flops"][0] == pytest.approx((2 + 2 * 0.5) * 25 * GRADIENT)
    assert curve["joules"][0] == pytest.approx(4 * 5 * EPOCH_S)


@pytest.mark.slow
def test_the_losses_that_a_selector_asks_for_count(boards, tmp_path):
    select = {"type": "power_of_choice", "candidates": 4}
    made = condition(
        hardware=boards[0], select=select, buffer_size=1, concurrency=1, stop={"rounds": 1}
    )
    curve = flame.run(made, runs=tmp_path).curve()
    assert curve["flops"][0] == 100 * FORWARD + 25 * GRADIENT
    assert curve["time_s"][0] == pytest.approx(25 * FORWARD / 1e6 + EPOCH_S)


@pytest.mark.slow
def test_a_limit_in_seconds_gives_a_slow_device_fewer_steps(boards, tmp_path):
    method = flame.FedAvg(seconds=4.5 * 5 * GRADIENT / 1e6, batch_size=5)
    run = flame.run(condition(method, hardware=boards), runs=tmp_path)
    steps = run.frame("trainer_round").filter(version=0).sort("trainer")["steps"]
    assert steps.to_list() == [4, 2, 4, 2]


class Longer(flame.Algorithm):
    def send(self, server, client):
        return flame.Message(server.weights, steps=1 + server.version)


@pytest.mark.slow
def test_the_steps_of_a_message_are_charged(boards, tmp_path):
    curve = flame.run(condition(Longer(), hardware=boards[0]), runs=tmp_path).curve()
    assert curve["flops"].to_list() == pytest.approx([40 * GRADIENT, 120 * GRADIENT])
    assert curve["time_s"][1] == pytest.approx(30 * GRADIENT / 1e6)


@pytest.mark.slow
def test_without_watts_or_devices_there_are_no_joules(boards, tmp_path):
    unknown = device_file(tmp_path, "unknown", watts=None)
    with pytest.warns(TaskWarning, match="no joules"):
        mixed = flame.run(condition(hardware=[boards[0], unknown]), runs=tmp_path)
    counted, plain = (flame.run(condition(count_work=on), runs=tmp_path) for on in (True, False))
    for run in (mixed, counted):
        assert {"flops", "peak_bytes", "joules"} & {*run.curve().columns} == {"flops", "peak_bytes"}
    assert "flops" not in plain.curve().columns
    assert cycles(counted) == cycles(plain)


def with_small_devices(tmp_path, **changes):
    peak_gb = counts_of(condition()).peak_bytes / 1e9
    file = device_file(tmp_path, memory_gb=peak_gb)
    hardware = [file, {"device": file, "memory_gb": 0.99 * peak_gb}]
    return condition(task=TwoLayers(sizes=(20, 50, 20, 10)), hardware=hardware, **changes)


@pytest.mark.slow_except("more1")
@pytest.mark.warns("a round asks 4 clients and takes 2")
@pytest.mark.parametrize("more", [{}, {"population": {"joins": {"t1": 0.01, "t2": 0.02}}}])
def test_a_client_without_the_memory_is_left_out(tmp_path, more):
    made = with_small_devices(tmp_path, buffer_size=2, stop={"rounds": 4}, **more)
    with pytest.warns(TaskWarning, match="2 of 4 clients are left out, with 60% of the samples"):
        run = flame.run(made, runs=tmp_path)
    assert (run.verdict, {*run.frame("dispatch")["trainer"]}) == ("COMPLETED", {"t0", "t2"})


def test_too_few_devices_with_the_memory_are_refused(tmp_path):
    made = with_small_devices(tmp_path, buffer_size=3)
    assert_refused(lambda: flame.run(made, runs=tmp_path), "2 of the 4", "lower `buffer_size` to 2")


@pytest.mark.slow
@pytest.mark.real
@pytest.mark.warns("2 of 4 clients are left out")
def test_a_pair_is_exact(tmp_path):
    made = with_small_devices(
        tmp_path, buffer_size=1, concurrency=2, loop="async", stop={"rounds": 6}
    )
    sim, real = flame.run(made, runs=tmp_path), run_for_real(made, tmp_path, workers=1)
    assert parted(real, sim) == []
    costs = ["time_s", "flops", "peak_bytes", "joules"]
    assert real.curve()[costs].equals(sim.curve()[costs])


@pytest.mark.slow
def test_a_resume_is_exact_and_keeps_the_stored_counts(boards, tmp_path, monkeypatch):
    made = condition(Longer(), hardware=boards, network=LINK, stop={"rounds": 4})
    whole = flame.run(made, runs=tmp_path / "whole")
    cut = cut_short(made, flame.World(), tmp_path / "cut", 12)
    monkeypatch.setattr("flame.counting.operation_costs.bytes_in", lambda nested: 10**15)
    assert books(resume(cut, made, flame.World()).path) == books(whole.path)
    assert not any(node.difference or node.skipped for node in replay(cut))


def test_a_devices_file_counts_in_the_fingerprints(tmp_path):
    made = condition(hardware=device_file(tmp_path))
    before = run_fp(made), condition_fp(made)
    device_file(tmp_path, speed=2.0)
    assert run_fp(made) != before[0]
    assert condition_fp(made) != before[1]


def test_methods_with_other_default_delays_are_comparable(boards):
    made = (condition(method, hardware=boards) for method in ("local_sgd", "forward_gradient"))
    assert len({*map(condition_fp, made)}) == 1


@pytest.mark.slow
def test_a_price_is_what_the_run_charges(boards, tmp_path):
    for method in ("local_sgd", Longer()):
        # The price is that of the message after the trial, which has two rounds.
        made = condition(method, hardware=boards, network=LINK, stop={"rounds": 3})
        sent = flame.run(made, runs=tmp_path).frame("dispatch").filter(model_version=2)
        priced, sent = flame.price(made), sent.sort("trainer")[:2]
        assert priced["device"].to_list() == ["board", "slow"]
        assert priced["seconds"].to_list() == pytest.approx((sent["work_ns"] / 1e9).to_list())
        assert priced["flops", "peak_bytes"].rows() == sent["flops", "peak_bytes"].rows()
        assert priced["joules"][0] == pytest.approx(2 + 6 + 5 * priced["seconds"][0])
        assert priced["down_bytes", "up_bytes"].row(0) == (WEIGHT_BYTES, WEIGHT_BYTES)


class KnowsItsJoules(flame.Algorithm):
    def send(self, server, client):
        up_s, work_s = (2, 1, 0.5, 2)[client], EPOCH_S * (1 + client % 2)
        cost = server.cost(client)
        assert cost.up_s == pytest.approx(up_s)
        assert cost.joules == pytest.approx(2 * 1 + 5 * work_s + 3 * up_s)
        return server.weights


@pytest.mark.slow
def test_each_client_has_its_bandwidth_and_knows_its_joules(tmp_path):
    watts = WATTS | {"waiting": 0}
    boards = [device_file(tmp_path, f"b{n}", speed=1 / n, watts=watts) for n in (1, 2)]
    wan = LINK | {"up_mbit": [times * LINK["up_mbit"] for times in (1, 2, 4)]}
    run = flame.run(condition(KnowsItsJoules(), hardware=boards, network=wan), runs=tmp_path)
    assert run.curve()["joules"][0] == pytest.approx(2 * 4 + 5 * 6 * EPOCH_S + 3 * 5.5)


@pytest.mark.slow
def test_a_factor_alone_divides_the_times(boards):
    usual, faster = (condition(hardware=boards, delays={"factor": each}) for each in (1, 10))
    assert flame.price(usual)["seconds"][0] == pytest.approx(EPOCH_S)
    assert flame.price(faster)["seconds"][0] == pytest.approx(EPOCH_S / 10)


def test_delays_beside_hardware_say_that_they_have_no_effect(boards):
    [said] = warnings_of(condition(hardware=boards, delays={"values": [2.0]}))
    assert said.startswith("of `delays` only `factor` has an effect")


def test_checkpointed_says_that_it_does_not_act_on_a_users_model(boards):
    made = condition({"type": "backprop", "checkpointed": True}, hardware=boards)
    assert "saves no memory" in " ".join(warnings_of(made))
    with pytest.warns(TaskWarning, match="saves no memory"):
        flame.price(made)


@pytest.mark.slow
def test_fedkseed_pays_for_its_growing_replay(tmp_path):
    board = device_file(tmp_path, prices={"all": {"gflop_s": 100, "gb_s": 0.01}})
    method = FedKSeed(seeds=10**5, steps=2, replay_cost=1 / 6)
    made = condition(method, hardware=board, stop={"rounds": 3})
    ends, flops = flame.run(made, runs=tmp_path).curve()["time_s", "flops"]
    assert (flops / flops[0]).to_list() == [1, 2, 3]
    assert (ends / ends[0]).to_list() == pytest.approx([1, 8 / 3, 5])  # 8 more moves a round
