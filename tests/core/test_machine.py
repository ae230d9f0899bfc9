"""Errors of state machines name the machine, its state and the event."""

from flame.core.events import Started
from flame.core.machine import IllegalEvent
from flame.core.progress import Progress


class Kettle:
    """A machine with one state."""

    def step(self, now: int, event: object) -> list[object]:
        """Refuse every event."""
        raise IllegalEvent(self, event)  # type: ignore[arg-type]

    def describe(self) -> str:
        return "kettle `k1` (cold)"


def test_an_illegal_event_names_machine_state_and_event() -> None:
    assert (
        str(IllegalEvent(Kettle(), Started())) == "kettle `k1` (cold) got Started(kind='started')"
    )  # type: ignore[arg-type]


def test_an_illegal_event_can_be_a_sentence() -> None:
    assert str(IllegalEvent(Kettle(), "two lids")) == "kettle `k1` (cold) got two lids"  # type: ignore[arg-type]


def test_progress_has_a_short_text() -> None:
    assert str(Progress(1, 2, 3, 4, 5)) == "round 1, bin 2, iteration 3, version 4"
    assert Progress() == Progress(0, 0, 0, 0, 0)
