"""Messages whose work changes during a run, against counts by hand."""

import pytest
import torch
from torch import nn

import flame
from flame.launch.resumption.continuation import resume
from flame.runtime.replay import replay
from flame.store.files.counted_work import read_work
from flame.tasks.task import NoEffectWarning, TaskWarning
from tests.counting.small import FORWARD, GRADIENT, SECOND, condition, counts_of, device_file
from tests.launch.interrupted import books, cut_short
from tests.pairs.support import parted, run_for_real
from tests.tasks.pytorch.tasks import task

HEAD = FORWARD + SECOND
"""The FLOPs for a sample if only the second layer trains."""


def narrowed(weights, width):
    cut = {"0.weight": weights["0.weight"][:width], "0.bias": weights["0.bias"][:width]}
    return weights | cut | {"2.weight": weights["2.weight"][:, :width]}


class InParts(flame.Algorithm):
    def fit(self, client):
        part = {name: client.received[name].requires_grad_() for name in client.parameters}
        client.optimizer.add_param_group({"params": [*part.values()]})
        for x, y in client.batches():
            client.step(client.loss(torch.func.functional_call(client.model, part, x), y))
        return part

    def combine(self, server, replies):
        for name, value in replies[0].items():
            server.weights[name][tuple(map(slice, value.shape))] = value


class Growing(InParts):
    def send(self, server, client):
        return narrowed(server.weights, (2, 2, 2, 4, 16, 8)[server.version])


GROWING = [100 * GRADIENT * width / 16 for width in (2, 2, 2, 4, 16, 8)]


@pytest.fixture
def on_board(tmp_path):
    def made(method, rounds=6, **device):
        return condition(method, hardware=device_file(tmp_path, **device), stop={"rounds": rounds})

    return made


def by_round(run, cost="flops"):
    return run.curve()[cost].diff().fill_null(run.curve()[cost][0]).to_list()


def counted_forms(run):
    return len(read_work(run.path, is_counted=True).forms)


@pytest.mark.slow
def test_a_model_that_grows_is_charged_for_each_width(on_board, tmp_path):
    run = flame.run(on_board(Growing()), runs=tmp_path)
    assert by_round(run) == pytest.approx(GROWING)
    assert by_round(run, "time_s") == pytest.approx([flops / 4e6 for flops in GROWING])
    assert run.frame("agg_round")["peak_bytes"].rank("dense").to_list() == [1, 1, 1, 2, 4, 3]
    assert counted_forms(run) == 3


class Flagged(flame.Algorithm):
    """It declares its work as the audit of earlier releases advised."""

    def send(self, server, client):
        is_frozen, noise = server.version in (4, 11), torch.rand((), generator=server.generator)
        message = server.weights | {"frozen": is_frozen, "noise": noise}
        return flame.Message(message, work=0.6 if is_frozen else 1)

    def fit(self, client):
        client.model[0].requires_grad_(not client.received["frozen"])
        super().fit(client)


class AsksForCosts(flame.Algorithm):
    def send(self, server, client):
        return flame.Message(server.weights, steps=1 + (server.cost(client).work_s < 1))


def test_a_form_that_was_counted_for_no_kind_of_client_is_read_back(on_board, tmp_path):
    run = flame.run(on_board(AsksForCosts(), rounds=1), runs=tmp_path)
    assert None in [each.kind for each in read_work(run.path, is_counted=True).examples]


@pytest.mark.slow
def test_a_flag_counts_and_values_that_mean_nothing_are_counted_rarely(on_board, tmp_path):
    run = flame.run(on_board(Flagged(), 14), runs=tmp_path)
    assert by_round(run) == pytest.approx(
        [100 * (HEAD if v in (4, 11) else GRADIENT) for v in range(14)]
    )
    assert counted_forms(run) <= 2 * 8 + 14


@pytest.mark.slow
@pytest.mark.warns("the counted costs are off")
def test_beyond_the_bound_the_run_and_its_table_say_so(on_board, tmp_path, monkeypatch):
    monkeypatch.setattr("flame.fleet.message_costs.MOST_FORMS", 2)
    with pytest.warns(TaskWarning, match="from round 5 on, some messages weren't counted"):
        run = flame.run(on_board(Growing()), runs=tmp_path)
    assert "over 2 forms" in str(flame.open_runs([run]).table())


class WidestInTime(InParts):
    def send(self, server, client):
        parts = [narrowed(server.weights, width) for width in (16, 8, 4, 2)]
        deadline_s = 1.01 * 25 * GRADIENT / 2e6
        return next(part for part in parts if server.cost(client, part).work_s <= deadline_s)


class PlansAtTheStart(InParts):
    def start(self, server):
        costs = [server.cost(0, narrowed(server.weights, width)) for width in (16, 4)]
        assert [cost.flops for cost in costs] == pytest.approx([25 * GRADIENT, 25 * GRADIENT / 4])
        assert costs[0].peak_bytes > costs[1].peak_bytes

    def combine(self, server, replies):
        super().combine(server, replies)
        if server.version == 3:
            server.cost(0, narrowed(server.weights, 5))


@pytest.mark.slow
def test_cost_and_price_have_the_counts_of_the_run(tmp_path):
    boards = [device_file(tmp_path), device_file(tmp_path, "slow", speed=0.25)]
    made = condition(WidestInTime(), hardware=boards)
    flops = [25 * GRADIENT / 2, 25 * GRADIENT / 8]
    sent = flame.run(made, runs=tmp_path).frame("dispatch").sort("id")
    assert sent["flops"].to_list() == pytest.approx(flops * 4)
    assert flame.price(made)["flops"].to_list() == pytest.approx(flops)


@pytest.mark.slow
def test_start_and_combine_know_the_forms_of_the_first_rounds(on_board, tmp_path):
    with pytest.warns(
        NoEffectWarning, match="`combine` asks `server.cost` for a message that wasn't"
    ):
        assert flame.run(on_board(PlansAtTheStart(), 4), runs=tmp_path).verdict == "COMPLETED"


@pytest.mark.slow
def test_a_model_that_outgrows_its_device_ends_the_run(on_board, tmp_path):
    first = counts_of(on_board(Growing())).peak_bytes
    run = flame.run(on_board(Growing(), memory_gb=1.01 * first / 1e9), runs=tmp_path)
    assert run.verdict == "CRASH"
    assert "needs more memory than its device has" in run.reason


@pytest.mark.slow
@pytest.mark.parametrize("checkpoint", [1, 0])
def test_a_resume_and_a_replay_are_exact(on_board, tmp_path, checkpoint):
    made, world = on_board(Growing()), flame.World(checkpoint=checkpoint)
    whole = flame.run(made, runs=tmp_path / "whole")
    cut = cut_short(made, world, tmp_path / "cut", 50)
    assert 0 < len(read_work(cut, is_counted=True).forms) < 3
    assert books(resume(cut, made, world).path) == books(whole.path)
    assert not any(node.difference or node.skipped for node in replay(cut))


@pytest.mark.slow
def test_an_extension_counts_its_new_forms(on_board, tmp_path):
    flame.run(on_board(Growing(), 3), runs=tmp_path)
    longer = flame.run(on_board(Growing()), runs=tmp_path, resume=True)
    assert by_round(longer) == pytest.approx(GROWING)
    assert not any(node.difference or node.skipped for node in replay(longer.path))


@pytest.mark.slow
@pytest.mark.real
def test_a_real_run_counts_for_itself_and_equals_its_simulation(on_board, tmp_path):
    made = on_board(Growing())
    real, sim = run_for_real(made, tmp_path, workers=1), flame.run(made, runs=tmp_path)
    assert parted(real, sim) == []
    assert by_round(real) == pytest.approx(GROWING)


class TwoHeads(nn.Module):
    def __init__(self):
        super().__init__()
        self.small, self.large = (
            nn.Linear(4, 2),
            nn.Sequential(nn.Linear(4, 9999), nn.Linear(9999, 2)),
        )

    def forward(self, x):
        return self.small(x) + self.large(x)


LARGE_BYTES = 4 * (5 * 9999 + 2 * 10000)


class OnlySmall(flame.Algorithm):
    gets: str = "small"
    reads_large: bool = False

    def send(self, server, client):
        return {name: value for name, value in server.weights.items() if self.gets in name}

    def fit(self, client):
        for x, y in client.batches():
            if self.reads_large:
                sum(weight.detach().sum() for weight in client.model.large.parameters())
            client.step(client.loss(client.model.small(x), y))
        weights = client.weights()
        return {name: weights[name] for name in client.received if "small" in name}

    def combine(self, server, replies):
        server.weights.update(server.mean(replies))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("method", "times"),
    [
        (OnlySmall(), 0),
        pytest.param(OnlySmall(gets="."), 1, marks=pytest.mark.slow),
        pytest.param(OnlySmall(reads_large=True), 2, marks=pytest.mark.slow),  # and their copy
    ],
)
def test_a_client_holds_only_the_weights_that_it_gets_or_reads(method, times):
    peak = counts_of(condition(method, task(model=TwoHeads))).peak_bytes
    assert peak / LARGE_BYTES == pytest.approx(times, abs=0.02)
