"""Plug-ins: user classes in a condition, recognised by their source code."""

import sys
from collections.abc import Callable, Iterator
from importlib import import_module
from pathlib import Path
from typing import Any

import pytest

import flame
from flame.config import Condition
from flame.config.experiments import condition_of
from flame.config.fingerprint import run_fp
from flame.config.world import World
from flame.launch.preflight.checks import condition_and_world
from flame.policies.plugins import changed_policies, outside
from flame.policies.policy import Policy
from flame.runtime.compute.executor_lookup import executor_class
from tests.refusals import assert_refused

MINE = """
from pydantic import model_validator
import flame
from flame.methods import forward_gradient
from flame.policies import commit, partition, payload, rate, select, server_opt, sizes, staleness
from flame.runtime.compute import executors

class Third(flame.Policy):
    share: float = 0.25
    wants_running: bool = False

    def weigh(self, view):
        return rate.Weight(self.share)

    @model_validator(mode="after")
    def _at_most_all(self):
        if self.share > 1:
            raise ValueError("more than all of it; give at most 1")
        return self

class Narrow(Third):
    def weigh(self):
        return rate.Weight(1.0)

class Bare(flame.Policy):
    pass

class Stranger:
    pass
"""
SLOTS: dict[str, tuple[Callable[[str], dict[str, Any]], str, str]] = {
    "task": (lambda name: {"task": name}, "flame.Task", "open(setting)"),
    "method": (lambda name: {"method": name}, "flame.LocalSgd", "flame.Method"),
    "estimator": (
        lambda name: {"method": {"type": "forward_gradient", "estimator": name}},
        "forward_gradient.ForwardAd",
        "measure(",
    ),
    "perturb": (
        lambda name: {"method": {"type": "forward_gradient", "perturb": name}},
        "forward_gradient.Single",
        "flame.methods.PerturbRule",
    ),
    "payload.down": (lambda name: {"payload": {"down": name}}, "payload.AlwaysFull", "DownRule"),
    "select": (lambda name: {"select": name}, "select.All", "choose(view, want, state)"),
    "rate": (lambda name: {"rate": name}, "rate.Constant", "`wants_running`"),
    "staleness": (
        lambda name: {"staleness": name},
        "staleness.Accept",
        "refusal(version, iteration, at)",
    ),
    "partition": (
        lambda name: {"partition": name},
        "partition.Uniform",
        "deal(labels, clients, seed)",
    ),
    "commit": (lambda name: {"commit": [name]}, "commit.AggGoal", "reason(view, state)"),
    "server_opt": (lambda name: {"server_opt": name}, "server_opt.TrustRatio", "`gain`"),
    "sizes": (lambda name: {"sizes": name}, "sizes.Static", "sample(view, state)"),
}
"""By field: how a class is named there, what a good one derives from, and what the message says of
one without methods.
"""


@pytest.fixture
def module(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Callable[[str], None]]:
    """Return a function that adds code to `mine.py`.

    The file is in the current folder and can be imported.
    """
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", [*sys.path])
    monkeypatch.setattr(sys, "dont_write_bytecode", True)

    def write(more: str) -> None:
        sys.modules.pop("mine", None)
        (tmp_path / "mine.py").write_text(MINE + more)

    write("")
    yield write
    sys.modules.pop("mine", None)


def make_condition(**fields: Any) -> Condition:
    return condition_of({"stop": {"cycles": 1}, **fields})


@pytest.mark.slow
@pytest.mark.parametrize("slot", SLOTS)
def test_a_field_accepts_a_valid_class_and_refuses_an_invalid_one(
    module: Callable[[str], None], slot: str
) -> None:
    fields, base, lacks = SLOTS[slot]
    module(f"class Good({base}):\n    pass\n")
    condition = make_condition(**fields("mine:Good"))
    [policy] = outside(condition)
    assert (policy.type, run_fp(condition) != run_fp(make_condition())) == ("mine:Good", True)
    assert Condition.model_validate_json(condition.model_dump_json()) == condition
    assert_refused(
        lambda: make_condition(**fields("mine:Bare")), slot.partition(".")[0], "`mine:Bare", lacks
    )
    (Path("mine.py")).unlink()
    sys.modules.pop("mine")
    assert run_fp(Condition.stored(condition.model_dump(mode="json"))) == run_fp(condition), (
        "readers need no module"
    )
    assert_refused(lambda: make_condition(**fields("mine:Good")), "`mine`", "install it")


@pytest.mark.slow
@pytest.mark.parametrize("setting", ["", "    scores: tuple[float, ...] = (1.0,)\n"])
def test_a_selector_needs_no_scores(module: Callable[[str], None], setting: str) -> None:
    choose = (
        "    def choose(self, view, want, state):\n        return sorted(view.free)[:want], 1\n"
    )
    module(f"class Plain(flame.Policy):\n{setting}{choose}")
    run = flame.run(make_condition(task="toy", select="mine:Plain"))
    assert run.verdict == "COMPLETED"
    assert run.frame("selection")["scores"].drop_nulls().is_empty()


def test_scores_that_flame_could_not_call_are_refused(module: Callable[[str], None]) -> None:
    module("class Odd(select.All):\n    def scores(self): ...\n")
    assert_refused(lambda: make_condition(select="mine:Odd"), "scores(state)")


def test_an_executor_is_checked_too(module: Callable[[str], None]) -> None:
    module("class Good(executors.Inline):\n    pass\n")
    assert executor_class("mine:Good").__name__ == "Good"
    assert_refused(lambda: executor_class("mine:Bare"), "`mine:Bare`", "submit(task)")


def test_a_name_a_mapping_and_an_object_are_the_same(module: Callable[[str], None]) -> None:
    condition = make_condition(rate="mine:Third")
    third = import_module("mine").Third
    assert Condition(stop={"cycles": 1}, rate=third()) == condition
    assert run_fp(make_condition(rate={"type": "mine:Third", "share": 0.25})) == run_fp(condition)
    other = make_condition(rate={"type": "mine:Third", "share": 0.5})
    assert run_fp(other) != run_fp(condition)
    rate: Any = other.rate
    assert (isinstance(rate, Policy), rate.weigh(None).value) == (True, 0.5)


def test_another_source_is_another_condition(module: Callable[[str], None]) -> None:
    before = make_condition(rate="mine:Third")
    module("ANOTHER = 1")
    after = make_condition(rate="mine:Third")
    assert run_fp(before) != run_fp(after)
    stored = Condition.model_validate_json(before.model_dump_json())
    assert run_fp(stored) == run_fp(before)
    assert [(policy.type, now) for policy, now in changed_policies(stored)] == [
        ("mine:Third", after.rate.source)
    ]  # type: ignore[union-attr]
    assert [*condition_and_world.errors_of_condition(stored, World())] == [], (
        "this process has kept that code"
    )
    unknown = make_condition(rate={"type": "mine:Third", "source": "0" * 12})
    [error] = condition_and_world.errors_of_condition(unknown, World())
    assert "`mine:Third`" in error.what
    assert [*changed_policies(after)] == []


WRONG: list[tuple[Any, list[str]]] = [
    ("mine:Thrid", ["`Thrid`", "`Third`"]),
    ("mine:Stranger", ["`mine:Stranger`", "`flame.Policy`"]),
    ("mine:Narrow", ["`mine:Narrow.weigh`", "`weigh(view)`"]),
    ({"type": "mine:Third", "shrae": 1.0}, ["`mine:Third`", "`shrae`", "`share`"]),
    (
        {"type": "mine:Third", "share": 2.0},
        ["`mine:Third`", "more than all of it", "give at most 1"],
    ),
    ({"type": "mine:Third", "share": "1"}, ["`mine:Third`", "`share`"]),
]


@pytest.mark.parametrize(("rate", "names"), WRONG)
def test_a_wrong_class_or_setting_is_refused(
    module: Callable[[str], None], rate: Any, names: list[str]
) -> None:
    assert_refused(lambda: make_condition(rate=rate), "`rate`", *names)


@pytest.mark.parametrize("text", ["1 +", "1 / 0", "import nothing_so_named"])
def test_a_module_that_can_not_be_imported_is_refused(
    module: Callable[[str], None], text: str
) -> None:
    module(text)
    error = {"1 +": "SyntaxError", "1 / 0": "ZeroDivisionError"}.get(text, "nothing_so_named")
    assert_refused(lambda: make_condition(rate="mine:Third"), "`mine:Third`", error)


def test_an_example_can_be_named_by_its_module():
    where = "flame.examples.outside.taking_turns:TakingTurns"
    stored = Condition(select=where, stop={"cycles": 1}).model_dump(mode="json")
    assert Condition.model_validate(stored).select.type == where
