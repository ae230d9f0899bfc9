"""The clock of a real process, and what it records of a flood."""

from types import SimpleNamespace
from typing import Any

from flame.core.messages import SERVER
from flame.real.driver import LONGEST, RECORDED, Driver


def test_of_many_faults_of_one_node_only_some_are_recorded() -> None:
    """Otherwise a peer could fill the disk, or hide what another one does."""
    written: list[Any] = []

    class Sink:
        def write(self, node: str, t_ns: int, stamp_ns: int | None, record: Any) -> None:
            written.append(record)

    unused: Any = None
    driver = Driver({SERVER: unused}, unused, unused, unused, unused, unused, Sink(), 1)  # type: ignore[arg-type]
    for _ in range(1000):
        driver.refuse("t0", "x" * 10**6)
    driver.refuse("t1", "from another one")
    assert [record.node for record in written] == ["t0"] * (RECORDED + 3) + ["t1"]
    assert written[-2].detail == f"{'x' * LONGEST} (number 512)"
    assert written[-1].detail == "from another one"


def test_the_pause_before_a_resume_is_not_in_the_clock(monkeypatch):
    driver = Driver({}, None, None, None, None, None, None, 1)
    monkeypatch.setattr("flame.real.driver.monotonic_ns", lambda: 9000)
    driver.resume(SimpleNamespace(now=70, timers=[], jobs=[]))
    monkeypatch.setattr("flame.real.driver.monotonic_ns", lambda: 9005)
    assert driver.now == 75
