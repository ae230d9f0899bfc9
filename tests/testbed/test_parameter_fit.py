"""The fits find the values from which their measurements were made."""

import random

import polars as pl
import pytest

import flame
from flame.config.testbed import Work
from flame.store.rundir import RunDir
from flame.testbed.calibration import _clients
from flame.testbed.job_timeline import Timeline
from flame.testbed.link_fit import fit_links
from flame.testbed.parameter_fit import _fit_work, fit_testbed
from tests.refusals import assert_refused
from tests.testbed.made_up import SEGMENT, WORKERS, condition, plain_ends, slow_start_s, write

KB = 125
"""Of a Mbit."""
UPLOAD = ["worker", "up_start", "up_end", "up_bytes", "delay_s"]


def timeline(frame, end_s):
    """An upload without an end is that of a dropped straggler."""
    return Timeline(None, frame.with_columns(is_dropped=pl.col("up_end").is_null()), end_s)


def uploads(server, lines, weights, overhead_s=0.0, sizes=(200,)):
    rng, rows = random.Random(1), []
    for start in range(0, 6000, 100):
        who, size = rng.sample(range(len(lines)), rng.randint(1, len(lines))), rng.choice(sizes)
        ends = plain_ends(server * KB, [(start, size, lines[w] * KB, weights[w]) for w in who])
        rows += [
            (f"w{w}", float(start), end + 0.03 + overhead_s, 1000 * size, 0.03)
            for w, end in zip(who, ends, strict=True)
        ]
    frame = pl.DataFrame(rows, UPLOAD, orient="row")
    return fit_links([timeline(frame, 7000)], "up", [f"w{w}" for w in range(len(lines))])


@pytest.mark.slow
def test_rates_and_weights_are_found():
    found = uploads(6, [1, 4, 50, 50], [1, 1, 1, 2])
    assert found.server == pytest.approx(6, rel=0.01)
    assert [*found.workers.values()] == [pytest.approx(1, 0.01), pytest.approx(4, 0.01), None, None]
    assert found.weights["w3"] / found.weights["w2"] == pytest.approx(2, rel=0.05)
    assert found.unevenness < 0.02


@pytest.mark.slow
def test_no_limit_is_invented_for_a_link_that_was_never_full():
    found = uploads(100, [1, 2, 3], [1, 1, 1])
    assert found.server is None
    assert [*found.workers.values()] == pytest.approx([1, 2, 3], rel=0.01)


@pytest.mark.slow
def test_small_messages_show_the_time_that_is_not_for_bytes():
    found = uploads(100, [10, 10], [1, 1], overhead_s=0.2, sizes=(1, 200))
    assert [found.overhead_s, *found.workers.values()] == pytest.approx([0.2, 10, 10], rel=0.02)


def test_the_upload_of_a_dropped_straggler_takes_its_usual_time():
    """In each round three uploads queue up at 4 Mbit/s, and the last one is dropped."""
    rows = [
        ("w0", float(start), start + 0.4 * place if place < 3 else None, 200_000, 0.0)
        for start in range(0, 100, 5)
        for place in (1, 2, 3)
    ]
    frame = pl.DataFrame(rows, UPLOAD, orient="row")
    assert rates_of(fit_links([timeline(frame, 100)], "up", ["w0"])) == [pytest.approx(4, 0.01)]


def test_a_line_without_a_timed_transfer_is_refused():
    rows = [("w0", 0.0, 1.0, 200_000, 0.0), ("w1", 0.0, None, 200_000, 0.0)]
    frame = pl.DataFrame(rows, UPLOAD, orient="row")
    assert_refused(lambda: fit_links([timeline(frame, 9)], "up", WORKERS), "no upload of w1")


def far_uploads(took_s, stalls=()):
    """Each of two workers sends two sizes alone, with long rests, on a round trip of 0.2 s."""
    rows = []
    for number in range(40):
        worker, nbytes = number % 2, (55, 220)[number // 2 % 2] * SEGMENT
        took = took_s(nbytes, (5, 12)[worker] * KB * 1000) + (number in stalls)
        rows.append((f"w{worker}", 10.0 * number, 10 * number + took + 0.1, nbytes, 0.1))
    return fit_links([timeline(pl.DataFrame(rows, UPLOAD, orient="row"), 500)], "up", WORKERS)


def rates_of(found):
    return [min(filter(None, [rate, found.server])) for rate in found.workers.values()]


def test_slow_start_and_its_stalls_are_not_taken_for_a_slow_line():
    found = far_uploads(lambda nbytes, rate: slow_start_s(nbytes, rate, 0.2), stalls=(2, 4))
    assert rates_of(found) == pytest.approx([5, 12], rel=0.02)
    assert found.idle is not None
    assert found.stalls_s == pytest.approx({"w0": 2, "w1": 0}, abs=0.02)


@pytest.mark.slow
def test_a_connection_that_keeps_its_window_is_recognised():
    found = far_uploads(lambda nbytes, rate: nbytes / rate)
    assert found.idle is None
    assert rates_of(found) == pytest.approx([5, 12], rel=0.2)


@pytest.mark.parametrize("setup", [0, 5])
def test_the_cost_of_a_step_is_found_beside_that_of_a_sample(setup):
    rows = [
        (f"t{at}", "w0", samples * epochs, steps, 1, 0.01 * (setup + samples * epochs + 4 * steps))
        for at, samples in enumerate([64.0, 160.0])
        for epochs, batch in [(1, 16), (3, 16), (1, 4)] * 3
        for steps in [epochs * samples / batch]
    ]
    names = ["trainer", "worker", "units", "steps", "parameters", "work_s"]
    work, unit_s = _fit_work(pl.DataFrame(rows, names, orient="row"), Work())
    assert (work.per_step, work.setup) == pytest.approx((4, setup), abs=0.05)
    assert unit_s == pytest.approx({"w0": 0.01}, rel=0.01)


def test_devices_are_found_for_a_unit_of_work():
    rng, pace = random.Random(1), {"t0": 0.1, "t1": 0.3, "t2": 0.1, "t3": 0.6}
    rows = [
        (node, f"w{at % 2}", units, size, unit_s * (units + 2) * size**0.5 * rng.uniform(0.9, 1.1))
        for units, size in [(3.0, 1), (12.0, 1), (3.0, 4)] * 30
        for at, (node, unit_s) in enumerate(pace.items())
    ]
    jobs = pl.DataFrame(rows, ["trainer", "worker", "units", "parameters", "work_s"], orient="row")
    work, unit_s = _fit_work(jobs.with_columns(steps=pl.col("units") / 3), Work())
    assert (work.setup, work.growth) == pytest.approx((2, 0.5), rel=0.06)
    assert unit_s == pytest.approx({"w0": 0.1, "w1": 0.45}, rel=0.03)
    assert work.trainers == pytest.approx({"t1": 2 / 3, "t3": 4 / 3}, rel=0.03)
    assert work.per_step == 0
    assert (work.spread[0], work.spread[-1]) == pytest.approx((0.9, 1.1), abs=0.02)


@pytest.fixture
def simulated(tmp_path):
    """Runs on two workers that take 0.1 s for a pass, which stand in for real ones."""
    hosts = {"each": {"unit_s": 0.1, "up_mbit": 5, "down_mbit": 5}, "work": {"unit": "pass"}}
    world = flame.World(latency=write(tmp_path, workers=2, **hosts))

    def run(features=100, epochs=1, batch_size=8, **changes):
        what = condition(
            task={"type": "toy", "features": features, "classes": 5, "samples": 32},
            method={"type": "local_sgd", "lr": 0.1, "epochs": epochs, "batch_size": batch_size},
            **{"clients": 2, "buffer_size": 2, "concurrency": 2, "stop": {"accepts": 32}} | changes,
        )
        return RunDir(flame.run(what, world, runs=tmp_path).path)

    return run


def test_a_job_with_a_part_of_the_data_is_not_taken_for_a_quick_device(simulated):
    testbed, _ = fit_testbed([simulated(streaming={"full_after_s": 1e9, "at_start": 0.25})])
    assert testbed.workers["w0"].unit_s == pytest.approx(0.1, rel=0.01)
    assert testbed.warnings == ()


@pytest.mark.slow
def test_work_and_size_that_only_change_together_get_a_note(simulated):
    usual, both = simulated(), simulated(features=200, epochs=3)
    assert ["can't be told apart" in note for note in fit_testbed([usual, both])[0].warnings] == [
        True
    ]
    assert fit_testbed([usual, both, simulated(epochs=3)])[0].warnings == ()


@pytest.mark.slow
def test_dropped_stragglers_get_a_note(simulated):
    testbed, _ = fit_testbed([simulated(buffer_size=1, stragglers="drop"), simulated()])
    assert ["dropped stragglers" in note for note in testbed.warnings] == [True]


@pytest.mark.slow
def test_the_delays_of_clients_are_those_of_the_first_batch_size(simulated):
    runs = [simulated(), simulated(batch_size=2, stop={"accepts": 40})]
    clients = _clients(runs[0], fit_testbed(runs)[1])
    assert clients["t0"]["delay"] == pytest.approx(3 * 0.1, rel=0.01)
