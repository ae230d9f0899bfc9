"""The audit of a simulation, on work that its trial can't foresee."""

import pytest

import flame
from flame.analysis.saved_curves import curve_text
from flame.counting.job_audit import drawn_job
from flame.launch.resumption.continuation import resume
from flame.store.files.cost_audit import complaint_of, read_audit
from flame.store.rundir import RunDir
from flame.tasks.task import TaskWarning
from tests.counting.loops import by_hand
from tests.counting.small import GRADIENT, Sentences, condition, device_file
from tests.launch.interrupted import books, cut_short


class LaterTwice(flame.Algorithm):
    """From round 4 on, each step has a second gradient, which bypasses the model."""

    def fit(self, client):
        for x, y in client.batches():
            if client.version > 2:
                own = {name: w.detach().requires_grad_() for name, w in client.parameters.items()}
                client.loss(by_hand(own, x), y).backward()
            client.step(client.loss(client.model(x), y))


class Declared(LaterTwice):
    def send(self, server, client):
        return flame.Message(server.weights, work=2 if server.version > 2 else 1)


class TwiceThroughModel(flame.Algorithm):
    def fit(self, client):
        for x, y in client.batches():
            if client.version > 2:
                client.loss(client.model(x), y).backward()
            client.step(client.loss(client.model(x), y))


class AlsoDeclared(TwiceThroughModel):
    send = Declared.send


class Loops(flame.Algorithm):
    only_in: int | None = None

    def fit(self, client):
        for _ in range(3 if self.only_in in (None, (client.version * 4 + client.number)) else 1):
            super().fit(client)


@pytest.fixture
def on_board(tmp_path):
    board = device_file(tmp_path)
    return lambda method, **more: condition(
        method, hardware=board, **{"stop": {"rounds": 4}} | more
    )


@pytest.mark.slow
@pytest.mark.parametrize("method", [TwiceThroughModel(), AlsoDeclared()])
def test_further_passes_through_the_model_are_charged_once(on_board, tmp_path, method):
    run = flame.run(on_board(method), runs=tmp_path)
    assert run.virtual_s == pytest.approx(5 * 25 * GRADIENT / 1e6)


@pytest.mark.slow
def test_a_wrong_bill_is_named_by_the_run_its_table_and_its_curve_file(on_board, tmp_path):
    seconds = 25 * GRADIENT / 1e6
    said = rf"1 of 4 .* charged {seconds:.3g} s.* round 4, but took {2 * seconds:.3g} s.*work=2\)"
    with pytest.warns(TaskWarning, match=said):
        run = flame.run(on_board(LaterTwice()), runs=tmp_path)
    saved = tmp_path / "saved.curve.json"
    saved.write_text(curve_text(RunDir(run.path)))
    with pytest.warns(TaskWarning, match="round 4"):
        longer = flame.run(on_board(LaterTwice(), stop={"rounds": 5}), runs=tmp_path, resume=True)
    for source in (run.path, saved, longer.path):
        assert "the counted costs are off" in str(flame.open_runs([source]).table())


@pytest.mark.slow
@pytest.mark.parametrize(
    ("method", "task"),
    [(Declared(), None), (Loops(), None), (Loops(), Sentences(mixed=True))],
)
def test_a_right_bill_gets_no_warning(on_board, tmp_path, method, task):
    run = flame.run(on_board(method, task=task), runs=tmp_path)
    assert len([job for job in read_audit(run.path).values() if job.metered]) >= 4


@pytest.mark.slow
@pytest.mark.warns("gave exactly FedAvg's results")
def test_a_job_with_other_steps_is_audited_though_it_wasnt_drawn(on_board, tmp_path):
    usual = on_board(Loops())
    place = next(place for place in range(12, 16) if drawn_job(usual, 16) != place + 1)
    run = flame.run(on_board(Loops(only_in=place)), runs=tmp_path)
    (job,) = (job for occasion, job in read_audit(run.path).items() if "steps" in occasion)
    assert (job.client, job.charged.flops) == (f"t{place % 4}", 3 * 25 * GRADIENT)
    assert run.curve()["flops"][-1] == (16 + 2) * 25 * GRADIENT
    assert complaint_of(run.path) is None


@pytest.mark.slow
@pytest.mark.warns("the counted costs are off")
def test_the_audit_changes_nothing_and_survives_a_resume(on_board, tmp_path, monkeypatch):
    made = on_board(LaterTwice(), loop="async", buffer_size=3, stop={"rounds": 8})
    whole = flame.run(made, runs=tmp_path / "whole").path
    resumed = resume(cut_short(made, flame.World(), tmp_path / "cut", 12), made, flame.World()).path
    assert read_audit(resumed) == read_audit(whole) != {}
    monkeypatch.setattr("flame.counting.job_audit.drawn_job", lambda condition, number: number + 1)
    unaudited = flame.run(made, runs=tmp_path / "unaudited").path
    assert read_audit(unaudited) == {}
    assert books(unaudited) == books(whole) == books(resumed)


@pytest.mark.parametrize(
    ("stop", "least", "most"), [({"rounds": 250}, 6, 6), ({"runtime_s": 9}, 12, 16)]
)
def test_a_few_jobs_are_drawn_from_all_over_a_run(stop, least, most):
    made = condition(stop=stop)
    drawn = {drawn_job(made, number) for number in range(1, 1001)}
    assert least <= len(drawn) <= most
    assert min(drawn) < 200
    assert max(drawn) > 600
    assert drawn != {drawn_job(condition(stop=stop, seed=2), number) for number in drawn}


@pytest.mark.slow
@pytest.mark.parametrize("goal", [pytest.param(4, marks=pytest.mark.slow), 2])
def test_the_drawn_jobs_are_audited_though_they_are_slow_or_dropped(tmp_path, goal):
    boards = [device_file(tmp_path), device_file(tmp_path, "slow", speed=0.1)]
    made = condition(hardware=boards, buffer_size=goal, stragglers="drop", stop={"rounds": 6})
    run = flame.run(made, runs=tmp_path)
    sent = dict(run.frame("dispatch")["id", "trainer"].rows())
    drawn = {f"job {drawn_job(made, key)}": sent.get(drawn_job(made, key)) for key in sent}
    audited = {occasion: job.client for occasion, job in read_audit(run.path).items()}
    assert audited == {occasion: client for occasion, client in drawn.items() if client}
    assert {"t1", "t3"} & {*audited.values()}
