"""Public samples: who gets which, and what the passes over them cost."""

from itertools import cycle

import pytest
import torch
from torch import nn

import flame
from flame.runtime.compute.learner_setup import open_learner
from tests.counting.small import FORWARD, GRADIENT, TwoLayers
from tests.refusals import assert_refused

PER_PASS = {"delays": {"values": [1], "per_pass": {"batch_size": 1, "backward": 1.5}}}
"""A sample takes a second forwards, and 2.5 with its gradient."""
SIZES, OWN, PUBLIC = (40, 24, 8, 48), (30, 18, 6, 36), 30


class Noisy(torch.utils.data.Dataset):
    def __len__(self):
        return 80

    def __getitem__(self, row):
        return torch.tensor([row / 128, torch.rand(())]), row % 2


class Numbered(flame.Task):
    def model(self):
        return nn.Linear(2, 2)

    def train(self):
        return Noisy()

    def test(self):
        return torch.eye(2), torch.arange(2)


class Comparing(flame.Algorithm):
    def fit(self, client):
        super().fit(client)
        return {"x": torch.cat([x for x, _ in client.public_batches()])}

    def combine(self, server, replies):
        public = torch.cat([x for x, _ in server.public_batches()])
        flame.log(rows=len(public), alike=sum(torch.equal(public, each["x"]) for each in replies))


def on_public(client, size=None):
    for x, y in client.public_batches(size):
        client.step(client.loss(client.outputs(x, y), y))


class Looking(flame.Algorithm):
    def fit(self, client):
        super().fit(client)
        with torch.no_grad():
            client.model(torch.cat([x for x, _ in client.public_batches()]))


class Declaring(Looking):
    def extra_cost(self, samples):
        return flame.Cost(PUBLIC, forward=1)


class Training(flame.Algorithm):
    def fit(self, client):
        on_public(client, 4)
        super().fit(client)


class InEachStep(flame.Algorithm):
    def fit(self, client):
        for (x, y), (other, _) in zip(client.batches(), cycle(client.public_batches())):
            extra = client.model(other.repeat(2, 1)[: len(x)]).square().mean()
            client.step(client.loss(client.model(x), y) + extra)


class Stopping(flame.Algorithm):
    def fit(self, client):
        on_public(client)
        for x, y in client.batches():
            client.step(client.loss(client.model(x), y))
            if client.version == 3:
                break


class InSomeRounds(flame.Algorithm):
    rounds: tuple[int, ...]

    def fit(self, client):
        if client.version in self.rounds:
            on_public(client)
        super().fit(client)


class Late(flame.Algorithm):
    def fit(self, client):
        client.state["jobs"] = client.state.get("jobs", 0) + 1
        if client.state["jobs"] == 4:
            on_public(client)
        super().fit(client)


class Flagged(flame.Algorithm):
    def send(self, server, client):
        return server.weights | ({"public": 1} if server.version == 0 else {})

    def fit(self, client):
        if "public" in client.received:
            on_public(client)
        super().fit(client)


class Twice(flame.Algorithm):
    def fit(self, client):
        batches = client.public_batches()
        for _ in range(2):
            for x, y in batches:
                client.step(client.loss(client.model(x), y))


def condition(method, **more):
    usual = {"task": TwoLayers(sizes=SIZES), "clients": 4, "clients_per_round": 4, "public": 0.25}
    return flame.Condition(method=method, **usual | {"stop": {"rounds": 1}} | more)


def jobs_of(method, folder, **more):
    return flame.run(condition(method, **more), runs=folder).frame("job").sort("client")


def test_no_public_sample_is_trained_on_or_scored_and_validation_does_not_move_them():
    shares = {"held_out": 0.2, "validation": 0.1}
    task, plain = (open_learner(condition("fedavg", eval=each)).task for each in (shares, {}))
    uses = (task.rows, task.held_out, task.validation_rows)
    private = [row for use in uses for node in task.facts.samples for row in use(node)]
    assert sorted([*private, *task.public.rows]) == [*range(sum(SIZES))]
    assert len(task.public.rows) == PUBLIC
    assert task.public.rows.tolist() == plain.public.rows.tolist()


@pytest.mark.slow
@pytest.mark.warns("never changed")
def test_all_get_the_same_batches_also_with_a_random_transform(tmp_path):
    curve = flame.run(condition(Comparing(), task=Numbered()), runs=tmp_path).curve()
    assert curve.select("server_rows", "server_alike").row(-1) == (20, 4)


@pytest.mark.slow
@pytest.mark.parametrize("limit", [{"epochs": 2}, {"steps": 1}], ids=str)
@pytest.mark.parametrize(
    ("kind", "looked", "trained", "in_step"),
    [
        (Looking, PUBLIC, 0, 1),
        (Declaring, PUBLIC, 0, 1),
        (Training, 0, PUBLIC, 1),
        (InEachStep, 0, 0, 2),
    ],
)
@pytest.mark.parametrize("times", ["per_pass", "hardware"])
@pytest.mark.warns("are uncertain", times="hardware")
def test_public_passes_are_charged(tmp_path, times, kind, looked, trained, in_step, limit):
    settings = PER_PASS if times == "per_pass" else {"hardware": "raspberry_pi_5"}
    jobs = jobs_of(kind(batch_size=8, **limit), tmp_path, **settings)
    own = [2 * size if "epochs" in limit else min(size, 8) for size in OWN]
    gradients = [in_step * size + trained for size in own]
    flops = [GRADIENT * each + FORWARD * looked for each in gradients]
    assert jobs["work"].to_list() == pytest.approx(flops)
    if times == "per_pass":
        seconds = [2.5 * each + looked for each in gradients]
        assert jobs["computing_s"].to_list() == pytest.approx(seconds)


@pytest.mark.slow
def test_they_count_as_passes_and_only_in_the_rounds_whose_message_asks_for_them(tmp_path):
    method = Flagged(batch_size=6, steps=2)
    jobs = jobs_of(method, tmp_path, **PER_PASS, stop={"rounds": 2}).head(2)
    assert sorted(jobs.select("computing_s", "passes").rows()) == [(30, 4), (30 + 75, 4 + 10)]


@pytest.mark.slow
def test_a_client_that_stops_early_still_pays_for_them(tmp_path):
    jobs = jobs_of(Stopping(batch_size=6, steps=3), tmp_path, **PER_PASS, stop={"rounds": 4})
    assert sorted(jobs["computing_s"].head(4)) == pytest.approx([15 + 75, *[45 + 75] * 3])


@pytest.mark.slow
@pytest.mark.parametrize("times", ["per_pass", "hardware"])
@pytest.mark.warns("are uncertain", times="hardware")
@pytest.mark.filterwarnings("ignore:.*gave exactly FedAvg's results")  # in its first rounds
@pytest.mark.parametrize("rounds", [(3,), (0, 2, 4), (20, 21)])
def test_they_are_charged_in_just_the_rounds_that_read_them(tmp_path, times, rounds):
    settings = PER_PASS if times == "per_pass" else {"hardware": "raspberry_pi_5"}
    method, count = InSomeRounds(rounds=rounds, batch_size=6, steps=1), rounds[-1] + 2
    run = flame.run(condition(method, **settings, stop={"rounds": count}), runs=tmp_path)
    samples = [6 + PUBLIC * (version in rounds) for version in range(count)]
    curve = run.curve().select("work", "time_s")
    added = (curve - curve.shift(fill_value=0)).tail(count)
    assert added["work"].to_list() == pytest.approx([4 * GRADIENT * each for each in samples])
    if times == "per_pass":
        assert added["time_s"].to_list() == pytest.approx([2.5 * each for each in samples])


@pytest.mark.slow
def test_passes_that_were_not_counted_end_the_run(tmp_path):
    run = flame.run(condition(Late(), **PER_PASS, stop={"rounds": 5}), runs=tmp_path)
    assert run.verdict == "CRASH"
    assert "reads public samples in round 4" in run.reason


@pytest.mark.slow
def test_a_second_pass_over_used_up_batches_is_pointed_out(tmp_path):
    with pytest.warns(UserWarning, match="used up"):
        jobs_of(Twice(steps=8, batch_size=4), tmp_path)


@pytest.mark.slow
def test_a_real_run_has_the_times_of_its_simulation(tmp_path):
    delays = {"values": [0.01, 0.02], "per_pass": {"backward": 1.5}}
    pair = flame.pair(
        condition(Flagged(), delays=delays, stop={"rounds": 2}), wait=False, runs=tmp_path
    )
    assert pair.verdict == "EQUAL"


class AtSites(Numbered):
    train = flame.Task.train

    def client_train(self, client):
        return torch.randn(8, 2), torch.arange(8) % 2


@pytest.mark.parametrize(
    ("changes", "words"),
    [
        ({"public": 0}, "set `public`"),
        ({"public": 0.001}, "less than one sample"),
        ({"task": AtSites()}, "`client_train`"),
    ],
)
def test_what_has_no_public_samples_is_refused(tmp_path, changes, words):
    assert_refused(lambda: jobs_of(Looking(), tmp_path, **changes), words)
