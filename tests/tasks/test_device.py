"""Devices: which runs may use a GPU, and how values are moved to it."""

import ast
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import numpy as np
import pytest
from pydantic import ValidationError

import flame
from flame.config import Condition, ConfigError, World
from flame.runtime.compute.learner_setup import open_learner
from flame.tasks.device import Device, choose_device, free


@pytest.fixture(autouse=True)
def no_mac(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("flame.tasks.device._has_mps", lambda: False)


def cards(count: int) -> Callable[[], int]:
    """Return a function that reports this many GPUs."""
    return lambda: count


def never() -> int:
    """Fail: this case must not look for GPUs."""
    raise AssertionError("looked for a GPU")


@pytest.mark.parametrize(
    ("asked", "count", "name"),
    [
        ("cpu", never, "cpu"),
        ("auto", cards(0), "cpu"),
        ("auto", cards(2), "cuda:0"),
        ("cuda", cards(1), "cuda:0"),
        ("cuda:1", cards(2), "cuda:1"),
    ],
)
def test_a_setting_stands_for_a_device(
    asked: str, count: Callable[[], int], name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("flame.tasks.device.gpus", count)
    assert choose_device(asked) == name


@pytest.mark.parametrize(
    ("asked", "count", "says"),
    [
        ("cuda", cards(0), "`device: cuda` isn't available: there is none here"),
        ("cuda:1", cards(1), "there is only cuda:0\n"),
        ("mps", never, "`device: mps` isn't available"),
        ("cuda:5", cards(3), "there is only cuda:0 to cuda:2\n"),
    ],
)
def test_an_unavailable_device_is_refused_with_a_remedy(
    asked: str, count: Callable[[], int], says: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("flame.tasks.device.gpus", count)
    with pytest.raises(ConfigError, match=says) as error:
        choose_device(asked)
    assert "`device: " in error.value.hint


@pytest.mark.parametrize("wrong", ["gpu", "cuda:", "cuda:x", "CPU", "cuda:-1", ""])
def test_an_unknown_device_is_refused(wrong: str) -> None:
    with pytest.raises(ValidationError):
        World(device=wrong)


@pytest.mark.parametrize(("is_integrated", "expected"), [(0, 1), (1, 90)])
def test_a_gpu_that_shares_memory_has_what_the_host_has_left(monkeypatch, is_integrated, expected):
    properties = SimpleNamespace(is_integrated=is_integrated)
    monkeypatch.setattr("torch.cuda.get_device_properties", lambda name: properties)
    monkeypatch.setattr("torch.cuda.mem_get_info", lambda name: (1, 100))
    monkeypatch.setattr("flame.tasks.device.available_memory", lambda: 90)
    assert free("cuda:0") == expected


def test_a_task_without_torch_says_so() -> None:
    with pytest.raises(ConfigError, match="`device: cuda:0` has no effect with `task: toy`"):
        open_learner(Condition.model_validate({"stop": {"cycles": 1}}), device="cuda:0")
    assert (
        open_learner(Condition.model_validate({"stop": {"cycles": 1}}), device="auto").facts.device
        == "cpu"
    )


def test_values_survive_a_round_trip_to_the_device() -> None:
    torch = pytest.importorskip("torch")
    values = np.arange(6, dtype=np.float32).reshape(2, 3)
    there = Device().put(values)
    assert there.dtype == torch.float32
    assert Device().put(values, torch.int64).dtype == torch.int64
    assert Device().get(there.requires_grad_()).tobytes() == values.tobytes()
    values[0, 0] = 9
    assert there[0, 0] == 0, "memory of its own"


def crossings(source: str) -> list[str]:
    """Return the calls that move values between NumPy and torch."""
    found = []
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute):
            called: Any = ast.unparse(node.func)
            if called in (
                "torch.tensor",
                "torch.from_numpy",
                "torch.as_tensor",
            ) or node.func.attr in ("numpy", "cpu", "cuda"):
                found.append(f"line {node.lineno}: {called}")
    return found


def test_values_move_between_numpy_and_torch_in_one_place() -> None:
    tasks = Path(flame.__file__).parent / "tasks"
    assert len(crossings((tasks / "device.py").read_text())) == 5
    for name in ("differentiation_modes", "network", "adapter_modules"):
        assert crossings((tasks / "text" / f"{name}.py").read_text()) == []
