"""A client is charged for its work, however its loop is written."""

import warnings
from functools import cache
from io import BytesIO
from itertools import islice, product

import pytest
import torch
from torch.nn.functional import cross_entropy

import flame
from flame.tasks.task import TaskWarning
from tests.counting.loops import LOOPS, Written, by_hand
from tests.counting.small import FORWARD, GRADIENT, TwoLayers, condition, device_file

TRAINING = {"batch_size": 4, "steps": 8, "epochs": None}
CLOCKS = ("delays", "per_pass", "hardware")
ROUNDS = {
    "plain": {},
    "deadline": {"deadline_s": 1e6},
    "async": {"loop": "async", "buffer_size": 1},
}


@pytest.fixture(scope="module")
def charge(tmp_path_factory):
    """Gives the share of FedAvg's time that a method takes, and the text of its warnings."""
    folder = tmp_path_factory.mktemp("equal_work")
    per_pass = {"backward": GRADIENT / FORWARD - 1}
    clocks = {
        "delays": {"delays": {"values": [1.0]}},
        "per_pass": {"delays": {"values": [1.0], "per_pass": per_pass}},
        "hardware": {"hardware": device_file(folder)},
    }
    two = {"clients": 2, "buffer_size": 2, "concurrency": 2, "count_work": False}

    @cache
    def seconds(kind, clock, rounds, **more):
        settings = two | clocks[clock] | ROUNDS[rounds]
        made = condition(kind(**TRAINING, **more), TwoLayers(sizes=(32, 32)), **settings)
        with warnings.catch_warnings(record=True) as said:
            warnings.simplefilter("always")
            run = flame.run(made, runs=folder)
        assert run.verdict == "COMPLETED"
        return run.virtual_s, " ".join(str(each.message) for each in said)

    def charge(kind, clock, rounds="plain", **more):
        own, said = seconds(kind, clock, rounds, **more)
        return own / seconds(flame.FedAvg, clock, rounds)[0], said

    return charge


@pytest.mark.slow_except("delays-plain-unseen")
@pytest.mark.parametrize("way", LOOPS)
@pytest.mark.parametrize(
    ("clock", "rounds"),
    [
        pytest.param(*both, marks=[pytest.mark.slow] * (both != ("delays", "plain")))
        for both in product(CLOCKS, ROUNDS)
    ],
)
def test_the_work_of_fedavg_takes_its_time(way, clock, rounds, charge):
    share, said = charge(Written, clock, rounds, way=way)
    assert share == pytest.approx(1, rel=0.01)
    assert "the costs are" not in said
    assert "costs are off" not in said


@pytest.mark.slow
@pytest.mark.parametrize("way", ["per_fedavg", "per_fedavg_by_hand"])
def test_pairs_of_batches_cost_the_same_on_a_larger_client(way, tmp_path):
    task, settings = TwoLayers(sizes=(32, 32, 32, 128)), {"hardware": device_file(tmp_path)}
    made = condition(Written(way=way, batch_size=4), task, deadline_s=1e6, **settings)
    assert flame.run(made, runs=tmp_path).virtual_s == pytest.approx(2 * 128 * GRADIENT / 1e6)


class Unchanged(flame.Algorithm):
    pass


@pytest.mark.slow
def test_a_step_of_an_own_algorithm_costs_one_call_more(tmp_path):
    def seconds(kind, call_us):
        prices = {"all": {"gflop_s": 1, "gb_s": 1e12, "call_us": call_us}}
        board = device_file(tmp_path, f"calls{call_us}", prices=prices)
        return flame.run(condition(kind(**TRAINING), hardware=board), runs=tmp_path).virtual_s

    assert seconds(Unchanged, 0) == pytest.approx(seconds(flame.FedAvg, 0))
    steps = 2 * TRAINING["steps"]
    assert seconds(Unchanged, 10) - seconds(flame.FedAvg, 10) == pytest.approx(steps * 10e-6)


def test_a_loop_that_shows_no_work_is_asked_to_declare_it(charge):
    _, said = charge(Written, "delays", way="unseen")
    assert "takes 1 steps, but its modelled time is that of 8" in said


@pytest.mark.slow
@pytest.mark.parametrize("way", ["per_fedavg", "accumulating", "in_two_parts", "reused_batch"])
def test_the_passes_are_those_of_fedavg_however_many_steps_are_logged(way, tmp_path):
    method, task = Written(way=way, **TRAINING), TwoLayers(sizes=(32,) * 4)
    run = flame.run(condition(method, task, hardware=device_file(tmp_path)), runs=tmp_path)
    assert run.frame("trainer_round")["passes"].to_list() == [2 * 8] * 8


class FromAList(flame.Algorithm):
    way: str = "some"

    def fit(self, client):
        batches = [*client.batches()]
        chosen = {
            "some": batches[: 8 if client.number else 2],
            "thrice": batches * 3,
            "whole pairs": batches[: len(batches) // 2 * 2],
        }
        for x, y in chosen[self.way]:
            client.step(client.loss(client.model(x), y))


@pytest.mark.slow
def test_a_deadline_allows_for_all_batches_if_a_client_stops_within_its_list(charge):
    share, said = charge(FromAList, "hardware", "deadline")
    assert share == pytest.approx(1)
    assert "upper bounds" in said


@pytest.mark.slow
def test_passes_are_not_asked_for_where_they_would_make_the_time_wrong(charge):
    assert charge(FromAList, "per_pass", way="whole pairs") == (pytest.approx(1), "")
    _, said = charge(FromAList, "per_pass", way="thrice")
    assert "that ratio as `work`" in said
    assert "forward_passes" not in said


class Hardest(flame.Algorithm):
    is_quarter: bool = True

    def fit(self, client):
        for x, y in client.batches():
            with torch.no_grad():
                order = cross_entropy(client.model(x), y, reduction="none").argsort()
            hard = order[-1:] if self.is_quarter else order[order[0] :]
            client.step(cross_entropy(client.model(x[hard]), y[hard]))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("clock", "rounds"), [("per_pass", "plain"), *product(["hardware"], ROUNDS)]
)
def test_skipped_samples_cost_the_look_at_them(clock, rounds, charge):
    assert charge(Hardest, clock, rounds)[0] == pytest.approx(FORWARD / GRADIENT + 1 / 4)


@pytest.mark.slow
def test_a_deadline_allows_for_all_samples_if_their_number_varies(charge):
    share, said = charge(Hardest, "hardware", "deadline", is_quarter=False)
    assert share == pytest.approx(FORWARD / GRADIENT + 1, rel=0.05)
    assert "upper bounds" in said


class SmallerLosses(flame.Algorithm):
    is_half: bool = True

    def fit(self, client):
        for x, y in client.batches():
            with torch.no_grad():
                losses = cross_entropy(client.model(x), y, reduction="none")
            kept = losses.argsort()[: len(y) // 2] if self.is_half else losses < losses.mean()
            client.step(cross_entropy(client.model(x[kept]), y[kept]))


@pytest.mark.slow
@pytest.mark.parametrize(("is_half", "tolerance"), [(True, 1e-6), (False, 0.1)])
def test_an_idle_deadline_leaves_the_costs_of_a_filter(is_half, tolerance, tmp_path):
    method, task = SmallerLosses(is_half=is_half, batch_size=16), TwoLayers(sizes=(64,) * 4)
    made = (
        condition(method, task, hardware="raspberry_pi_5", **ROUNDS[each])
        for each in ("plain", "deadline")
    )
    with pytest.warns(TaskWarning):  # the prices of so small a model are uncertain
        plain, late = (
            flame.run(each, runs=tmp_path).curve()["time", "work"].row(-1) for each in made
        )
    assert late == pytest.approx(plain, rel=tolerance)


class Passes(flame.Algorithm):
    at_once: int = 8

    def fit(self, client):
        batches = client.batches()
        for _ in range(4):
            for x, y in islice(batches, self.at_once):
                client.step(client.loss(client.model(x), y))


@pytest.mark.slow
@pytest.mark.parametrize("clock", ["delays", pytest.param("hardware", marks=pytest.mark.slow)])
@pytest.mark.parametrize(("at_once", "warned"), [(99, 1), (8, 1), (3, 0)])
def test_a_second_pass_over_used_up_batches_is_named(at_once, warned, clock, charge):
    assert charge(Passes, clock, at_once=at_once)[1].count("`list(client.batches())`") == warned


class ThreeSteps(flame.Algorithm):
    way: str = "model"
    declared: float = 1.0
    since: int = 0

    def send(self, server, client):
        return flame.Message(
            server.weights, work=self.declared if server.version >= self.since else 1
        )

    def fit(self, client):
        model = client.model
        if self.way == "compiled":
            model = torch.compile(model, backend="eager", fullgraph=True)
        if self.way == "scripted":
            torch.jit.script(client.frozen_copy())
            torch.save(model, BytesIO())
            model = torch.jit.script(model)
        if self.way == "traced":
            model = torch.jit.trace(model, torch.ones(4, 8), check_trace=False)
        for x, y in islice(client.batches(), 3):
            outputs = by_hand(client.parameters, x) if self.way == "by hand" else model(x)
            client.step(cross_entropy(outputs, y))


@pytest.mark.slow
@pytest.mark.parametrize("way", ["model", "by hand", "compiled", "scripted", "traced"])
def test_stopping_early_saves_the_steps_that_were_left(way, charge):
    if way in ("scripted", "traced") and not hasattr(torch.jit, "script"):
        pytest.skip("only an older torch has TorchScript")
    share, said = charge(ThreeSteps, "delays", way=way)
    assert share == pytest.approx(3 / 8)
    assert " less" not in said
    assert "computing is charged" not in said


class Validating(flame.Algorithm):
    """Takes two steps, and looks at two more batches."""

    def fit(self, client):
        batches = client.batches()
        for x, y in islice(batches, 2):
            client.step(client.loss(client.model(x), y))
        with torch.no_grad():
            losses = [client.loss(client.model(x), y) for x, y in islice(batches, 2)]
        client.log(loss=losses[-1])


@pytest.mark.slow
def test_a_saving_that_is_mostly_real_stays_with_a_warning(charge):
    share, said = charge(Validating, "delays")
    assert share == pytest.approx(2 / 8)
    assert "charged too little" in said


class BesideTheModel(ThreeSteps):
    """Takes half of its steps, each with twice the work."""

    def fit(self, client):
        peer = TwoLayers().model()
        for x, y in islice(client.batches(), 4):
            if self.way == "peer":
                outputs = client.model(x) + peer(x)
            else:
                outputs = by_hand(client.parameters, x) + by_hand(client.parameters, 2 * x)
            client.step(client.loss(outputs, y))


@pytest.mark.parametrize("way", ["peer", pytest.param("by hand", marks=pytest.mark.slow)])
@pytest.mark.parametrize("clock", ["delays", pytest.param("per_pass", marks=pytest.mark.slow)])
def test_work_beside_the_model_is_charged_in_full_and_the_remedy_holds(way, clock, charge):
    share, said = charge(BesideTheModel, clock, way=way)
    assert share == pytest.approx(1)
    assert said.count("charged in full") == 1
    assert all(part in said for part in ("50% of its time", "100% of the FLOPs", "work=2)"))
    assert charge(BesideTheModel, clock, way=way, declared=2) == (pytest.approx(1), "")


@pytest.mark.slow
@pytest.mark.parametrize("since", [0, 1])
def test_the_meter_decides_on_a_saving_that_is_also_declared(since, charge):
    share, said = charge(ThreeSteps, "hardware", declared=1 / 3, since=since)
    assert (share, said) == (pytest.approx(3 / 8), "")


@pytest.mark.slow
def test_with_a_deadline_the_declared_saving_counts(charge):
    assert charge(ThreeSteps, "hardware", "deadline", declared=3 / 8) == (pytest.approx(3 / 8), "")


def test_cheaper_and_fewer_steps_both_count_with_a_warning(charge):
    share, said = charge(ThreeSteps, "delays", declared=1 / 4)
    assert share == pytest.approx(3 / 8 / 4)
    assert "4 jobs had a `work` below 1" in said
