"""A pin notices a bug that acts alike in both worlds, and names its place."""

import subprocess
import sys
from importlib import import_module
from pathlib import Path

import pytest
from typer.testing import CliRunner

import flame
from flame.analysis.pinned_numbers import figure_numbers
from flame.cli import app
from flame.errors import ConfigError
from flame.launch.pins import renew_numbers, renew_pin, why_pin_fails
from flame.store.rundir import RunDir
from parity.explainer.pin_difference import PIN_ROUNDING, pin_difference
from parity.pin import lines_of, read_pin
from parity.run_pair import Run
from tests.docs.pages import ROOT
from tests.waiting import COMMAND_S

pytest_plugins = ["flame.pytest_parity"]

gate = import_module("flame.examples.fwdllm.test_gate")
PINS = ROOT / "examples" / "fwdllm"


def system(baseline="fluxtune", **more):
    return {"baseline": baseline, **gate.SHARED, **gate.SYSTEMS[baseline][0], **more}


@pytest.fixture(scope="module")
def fluxtune(tmp_path_factory):
    made = flame.run(flame.Condition(**system()), runs=tmp_path_factory.mktemp("runs"))
    return Run("sim", RunDir(made.path))


def failure_of(parity_ladder, condition, pin=PINS / "fluxtune.pin", **options):
    with pytest.raises(pytest.fail.Exception) as failure:
        parity_ladder(condition, real=False, pinned=pin, **options)
    return str(failure.value)


@pytest.mark.slow
@pytest.mark.parametrize("baseline", gate.SYSTEMS)
def test_the_shipped_pins_hold(parity_ladder, baseline):
    pin, required = PINS / f"{baseline}.pin", gate.SYSTEMS[baseline][1]
    run = parity_ladder(system(baseline), real=False, pinned=pin, require=required)
    assert len(read_pin(pin)) == run.cycles + 1
    assert pin.stat().st_size < 20_000


def test_a_pin_of_measures_names_the_number_that_has_changed(fluxtune, parity_measures, tmp_path):
    def failure(**options):
        with pytest.raises(pytest.fail.Exception) as failed:
            parity_measures([fluxtune.dir], pinned=pin, target=0.0, **options)
        return str(failed.value)

    pin, numbers = tmp_path / "measures.pin", figure_numbers([fluxtune.dir.path], 0.0, 1)
    first, second = fluxtune.rounds.filter("committed")["stamp_ns"][:2] / 1e9
    assert numbers["time to target"] == [first]
    assert "doesn't exist" in failure()
    renew_numbers(pin, numbers)
    parity_measures([fluxtune.dir], pinned=pin, target=0.0)
    assert f"time to target: [{first:g}] in the pin, but now [{second:g}]" in failure(window=2)
    for damaged in (b"", b"{}", b"- {cycle: 0}", b"peak: [high]", b"peak: [", b"\xff\x00"):
        pin.write_bytes(damaged)
        assert "is no pin of measures" in failure()


def test_a_wrong_sign_in_both_worlds_is_named_with_its_cycle_and_setting(
    parity_ladder, monkeypatch
):
    from flame.policies.rate import grad_aware

    right = grad_aware.cosine
    monkeypatch.setattr(grad_aware, "cosine", lambda one, other: right(one, -other))
    said = failure_of(parity_ladder, system())
    assert "first at cycle 0" in said
    assert "the weight (`pin.weights`) of t4 is 0.8224 in the pin" in said
    assert "`rate: grad_aware`; look at flame/policies/rate/grad_aware.py" in said
    assert "--parity-pin" in said


@pytest.mark.slow
def test_a_rate_that_is_one_per_cent_off_fails_at_the_first_commit(parity_ladder):
    rate = flame.Condition(**system()).server_opt.lr
    said = failure_of(parity_ladder, system(server_opt={"lr": 1.01 * rate}))
    assert "In cycle 2, the norm of the step" in said
    assert "server_opt" in said


@pytest.mark.slow
@pytest.mark.parametrize(
    ("commits", "words"), [(6, "the pin next goes on, but the run ends"), (8, "the pin next ends")]
)
def test_another_length_fails(parity_ladder, commits, words):
    assert words in failure_of(parity_ladder, system(stop={"rounds": commits}))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("change", "words"),
    [
        ({"staleness": "exact"}, "pin.rejected"),
        ({"delays": {"values": [0.9, 0.1, 0.5]}}, "pin.due"),
        ({"select": "async_oort"}, "pin.sent"),
    ],
)
def test_the_selector_is_blamed_only_for_its_own_choice(parity_ladder, tmp_path, change, words):
    at_random = system("fluxtune", select="fedbuff")
    made = flame.run(flame.Condition(**at_random), runs=tmp_path)
    renew_pin(pin := tmp_path / "random.pin", made.path)
    assert words in failure_of(parity_ladder, at_random | change, pin)


def changed(value, share):
    if isinstance(value, list):
        return [changed(value[0], share), *value[1:]]
    return "other" if isinstance(value, str) else value * (1 + share) + share / 1000


@pytest.mark.slow
def test_every_value_is_compared_and_only_computed_ones_may_be_rounded(fluxtune):
    lines = lines_of(fluxtune)
    assert pin_difference(lines, fluxtune, rounding=0) is None
    for place in (2, len(lines) - 1):
        for column in lines[place].keys() - {"cycle"}:
            found = {}
            for share in (PIN_ROUNDING / 10, 0.01):
                line = lines[place] | {column: changed(lines[place][column], share)}
                found[share] = pin_difference([*lines[:place], line, *lines[place + 1 :]], fluxtune)
            assert (found[0.01].cycle, found[0.01].quantity) == (min(place, 20), f"pin.{column}")
            exact = "sent due down_bytes clients staleness passes up_bytes time reason end"
            assert (found[PIN_ROUNDING / 10] is not None) == (column in exact.split()), column


class Halved(flame.Algorithm):
    fraction: float = 0.5

    def combine(self, server, replies):
        mean = server.mean(replies)
        server.weights = {
            name: value + self.fraction * (mean[name] - value)
            for name, value in server.weights.items()
        }


@pytest.mark.slow
@pytest.mark.parametrize("level", ["full", "summary"])
def test_a_users_algorithm_can_be_pinned(tmp_path, level):
    def run(fraction):
        task, world = "flame.examples.starter.my_task:Digits", flame.World(level=level)
        condition = flame.Condition(task=task, method=Halved(fraction=fraction), stop={"rounds": 2})
        return flame.run(condition, world, runs=tmp_path).path

    renew_pin(pin := tmp_path / "mine.pin", run(0.5))
    assert why_pin_fails(pin, run(0.5), PIN_ROUNDING) is None
    assert "first at round 1." in why_pin_fails(pin, run(0.55), PIN_ROUNDING)


@pytest.mark.slow
def test_a_simulation_alone_gets_the_other_checks_too(parity_ladder):
    with pytest.raises(pytest.fail.Exception, match=r"never acted .*absences"):
        parity_ladder(system(), real=False, require=["absences"])


@pytest.mark.parametrize(
    ("damage", "words"),
    [
        (lambda lines: [], "neither a run nor a pin"),
        (lambda lines: lines[:-1], "lacks a line"),
        (lambda lines: lines[:3] + lines[4:], "lacks a line"),
        (lambda lines: [*lines[:3], "<<<<<<< HEAD\n", *lines[3:]], "can't be read"),
        (lambda lines: [line.replace("weights", "wieghts") for line in lines], "unknown column"),
    ],
)
def test_a_damaged_pin_is_refused(tmp_path, damage, words):
    lines = (PINS / "fluxtune.pin").read_text().splitlines(keepends=True)
    (pin := tmp_path / "damaged.pin").write_text("".join(damage(lines)))
    with pytest.raises(ConfigError, match=words) as refusal:
        read_pin(pin)
    assert "--parity-pin" in refusal.value.hint


def test_diff_takes_a_pin_on_either_side(fluxtune):
    def diff(*paths):
        done = CliRunner().invoke(app, ["diff", *map(str, paths)])
        return done.exit_code, done.output

    run = fluxtune.dir.path
    equal = (0, "equal: 21 cycles, with the numbers up to rounding\n")
    assert diff(run, PINS / "fluxtune.pin") == diff(PINS / "fluxtune.pin", run) == equal
    code, said = diff(run, PINS / "fwdllm.pin")
    assert code == 1
    assert said.startswith("In cycle 0, the choice of clients")
    assert diff(PINS / "fwdllm.pin", PINS / "fluxtune.pin")[0] == 2


@pytest.mark.slow
def test_no_result_overwrites_the_pin_of_another(request, monkeypatch, tmp_path):
    monkeypatch.setattr(request.config.option, "parity_pin", True)
    ladder, measures = map(request.getfixturevalue, ("parity_ladder", "parity_measures"))
    toy = {"task": "toy", "baseline": "fedavg", "stop": {"rounds": 2}}
    pin, numbers = tmp_path / "a.pin", tmp_path / "a.yaml"
    for _ in range(2):  # the same result may share it
        run = ladder(toy, real=False, pinned=pin)
        measures([run], pinned=numbers, target=0.0)
    before = pin.read_bytes(), numbers.read_bytes()
    assert "give each result its own pin" in failure_of(ladder, toy | {"seed": 2}, pin)
    with pytest.raises(pytest.fail.Exception, match="give each result its own pin"):
        measures([run], pinned=numbers, target=0.0, window=2)
    assert (pin.read_bytes(), numbers.read_bytes()) == before


@pytest.mark.slow
def test_only_the_flag_writes_a_pin_and_only_of_a_sound_result(tmp_path):
    def pytest_says(rounds, *flags, require=()):
        condition = {"task": "toy", "baseline": "fedavg", "stop": {"rounds": rounds}}
        call = f"parity_ladder({condition}, real=False, pinned='pins/a.pin', require={require})"
        Path(tmp_path, "gate", "test_it.py").write_text(f"def test_it(parity_ladder):\n  {call}\n")
        command = [sys.executable, "-B", "-m", "pytest", "-W", "error", "gate", *flags]
        done = subprocess.run(
            command, cwd=tmp_path, capture_output=True, text=True, timeout=COMMAND_S, check=False
        )
        return done.stdout if done.returncode else ""

    (tmp_path / "gate").mkdir()
    pin = tmp_path / "gate" / "pins" / "a.pin"
    assert "a.pin` doesn't exist. `pytest --parity-pin` writes it" in pytest_says(2)
    assert "UNTESTED" in pytest_says(2, "--parity-pin", require=["plateau"])
    assert not pin.exists()
    assert not pytest_says(2, "--parity-pin")
    assert not pytest_says(3, "--parity-pin")
    assert len(read_pin(pin)) == 4


class FirstFree(flame.Policy):
    def choose(self, view, want, state):
        return sorted(view.free)[:want], None

    def scores(self, state):
        return None


@pytest.mark.slow
@pytest.mark.parametrize(
    ("select", "are_compared"), [("random", True), ("oort", True), (FirstFree(), False)]
)
def test_utilities_are_compared_unless_only_a_users_policy_may_read_them(
    tmp_path, select, are_compared
):
    settings = {"task": "toy", "clients": 4, "clients_per_round": 2, "stop": {"rounds": 2}}
    made = flame.run(flame.Condition(baseline="fedavg", select=select, **settings), runs=tmp_path)
    run = Run("sim", RunDir(made.path))

    def with_doubled(column):
        *rounds, end = lines_of(run)
        return [*(line | {column: [2 * each for each in line[column]]} for line in rounds), end]

    assert (pin_difference(with_doubled("utilities"), run) is not None) == are_compared
    assert pin_difference(with_doubled("weights"), run) is not None
