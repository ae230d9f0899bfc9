"""A worker runs the shipped baselines from its own copy, and nothing else without permission."""

import pytest

from flame.config.baselines import shipped_baselines
from flame.real.processes.worker_code import choose_code
from flame.user_code.code_copy import Code, module_of
from flame.user_code.module_search import read_modules
from tests.refusals import assert_refused


@pytest.mark.parametrize("baseline", ["fedkseed", "decomfl", "ffa_lora", "flexlora"])
def test_a_shipped_method_needs_no_permission(baseline):
    where = shipped_baselines()[baseline]["method"]["type"]
    assert_refused(lambda: choose_code("run", [where], {}, (), None), "isn't the same")
    digests = Code(modules=read_modules([module_of(where)], module_of(where))).digests
    assert choose_code("run", [where], digests, (), None) == Code()


@pytest.mark.parametrize(
    "where",
    [
        "mine:Mine",
        "flame.examples.algorithms.fedkseed:Other",
        "flame.examples.starter.my_task:Digits",
    ],
)
def test_other_code_needs_permission(where):
    assert_refused(lambda: choose_code("run", [where], {}, (), None), "haven't allowed")
