"""How processes are placed on GPUs and cores, on invented machines."""

import os
from collections import Counter
from collections.abc import Callable

import psutil
import pytest
from hypothesis import given
from hypothesis import strategies as st

from flame.core.messages import SERVER
from flame.launch.preflight.placement import Seat, crowded_gpus, report, seats
from flame.tasks.device import list_devices
from tests.refusals import assert_refused
from tests.waiting import COMMAND_S

GIB = 1 << 30


def names(count: int) -> list[str]:
    """Return the names of `count` workers."""
    return [f"w{number}" for number in range(count)]


def cards(*free: int) -> dict[str, int]:
    """Return GPUs with this much free memory, in GiB."""
    return {f"cuda:{number}": each * GIB for number, each in enumerate(free)}


@pytest.mark.slow
@given(
    st.integers(0, 20),
    st.lists(st.integers(1, 80), max_size=5),
    st.lists(st.integers(0, 63), max_size=9, unique=True),
)
def test_devices_differ_by_at_most_one_worker(
    workers: int, free: list[int], cores: list[int]
) -> None:
    placed = seats(names(workers), cards(*free), cores)
    assert set(placed) == {*names(workers), SERVER}
    for of, places in (
        (lambda seat: seat.device, [f"cuda:{number}" for number in range(len(free))]),
        (lambda seat: seat.cores[0], cores),
    ):
        if places:
            taken = Counter(of(placed[name]) for name in names(workers))
            counts = [taken[place] for place in places]
            assert max(counts) - min(counts) <= 1
            assert taken[of(placed[SERVER])] == min(counts)
    assert free or {seat.device for seat in placed.values()} == {"cpu"}
    assert cores or not any(seat.cores for seat in placed.values())


def test_workers_take_turns_and_the_server_gets_the_emptiest_device() -> None:
    placed = seats(names(4), cards(10, 10, 40))
    assert [placed[name].device for name in names(4)] == ["cuda:0", "cuda:1", "cuda:2", "cuda:0"]
    assert placed[SERVER].device == "cuda:2", "of two with one worker, where more memory is free"
    assert seats(names(2), {}, [3, 5, 7]) == {
        "w0": Seat("cpu", (3,)),
        "w1": Seat("cpu", (5,)),
        SERVER: Seat("cpu", (7,)),
    }


def test_too_little_free_memory_names_the_device_the_need_and_a_remedy() -> None:
    gpus = cards(3, 9)
    placed = seats(names(4), gpus)
    (issue,) = crowded_gpus(placed, gpus, 2 * GIB)
    assert issue.blocking
    assert all(name in issue.what for name in ("`cuda:0`", "3072 MiB", "4096 MiB"))
    assert "`--workers`" in issue.remedy
    assert [*crowded_gpus(placed, gpus, GIB)] == []


@pytest.mark.parametrize(
    ("asked", "count", "wanted"),
    [
        ("cuda:all", 3, ["cuda:0", "cuda:1", "cuda:2"]),
        ("cuda:2,0,2", 3, ["cuda:2", "cuda:0"]),
        ("auto", 2, ["cuda:0", "cuda:1"]),
        ("auto", 0, ["cpu"]),
    ],
)
def test_gpus_can_be_selected_by_name_or_all_at_once(
    asked: str, count: int, wanted: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("flame.tasks.device.gpus", lambda: count)
    assert list_devices(asked) == wanted


@pytest.mark.parametrize(("asked", "count"), [("cuda:0,1,2", 2), ("cuda:all", 0)])
def test_more_gpus_than_there_are_is_refused(
    asked: str, count: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("flame.tasks.device.gpus", lambda: count)
    assert_refused(lambda: list_devices(asked), asked, "device: auto")


def test_the_report_lists_the_placement_and_idle_devices() -> None:
    placed = seats(names(3), cards(8, 8))
    assert report(placed, ["cuda:0", "cuda:1", "cuda:2"]) == [
        "cuda:0: w0, w2",
        "cuda:1: w1, aggregator",
        "idle: cuda:2",
    ]
    assert report(seats(names(3), {})) == []
    assert report(seats(names(1), {}, [0, 4])) == ["cores: w0 0, aggregator 4"]


@pytest.mark.slow
@pytest.mark.real
@pytest.mark.skipif(not hasattr(os, "sched_getaffinity"), reason="this system pins nobody")
def test_pinned_processes_stay_on_their_cores(
    flame: Callable[..., object], monkeypatch: pytest.MonkeyPatch
) -> None:
    from flame.real.processes.run_monitor import RunMonitor

    seen: dict[str, list[int]] = {}
    until_end = RunMonitor.until_end

    def looks(self: RunMonitor) -> object:
        assert all(child.pipe.poll(COMMAND_S) for child in self._fleet.children.values()), (
            "up, and past sitting down"
        )
        seen.update(
            {
                name: psutil.Process(child.process.pid).cpu_affinity()
                for name, child in self._fleet.children.items()
            }
        )
        return until_end(self)

    monkeypatch.setattr(RunMonitor, "until_end", looks)
    flame("run", "small", "--mode", "real", "--only", "plain", "--pin", "--yes")
    cores = sorted(os.sched_getaffinity(0))
    assert seen["w0"] == [cores[0]]
    assert seen["w1"] == [cores[1 % len(cores)]]
    assert len(seen[SERVER]) == 1
