"""The progress of a run in words, for terminals, logs and notebooks."""

from dataclasses import dataclass, field
from time import monotonic

from flame.config.condition import Condition
from flame.config.stop_rules import StopRules
from flame.config.wording.descriptions import may_schedule
from flame.config.wording.terms import always_commits
from flame.core.progress import Progress
from flame.core.time import in_seconds
from flame.launch.progress_ui import Ui
from flame.methods.bins import OnBins
from flame.store.parent_classes import declares_personal_layers
from flame.telemetry.records import AggEval


@dataclass(slots=True)
class ProgressState:
    """What is known of the run so far."""

    name: str = ""
    world: str = ""
    now_ns: int = 0
    wall_s: float = 0.0
    at: Progress = field(default_factory=Progress)
    in_flight: int = 0
    score: float | None = None
    loss: float | None = None
    score_name: str = "accuracy"
    has_ended: bool = False
    updates: int = 0
    """An estimate, since a cycle may close with fewer than its goal."""

    def share(self, rules: StopRules) -> float | None:
        """Return how much of the run is done, by the closest stop rule; None if unknown."""
        budget = in_seconds(self.now_ns) / rules.runtime_s if rules.runtime_s else 0.0
        parts = [
            self.at.cycle / rules.cycles if rules.cycles else 0.0,
            self.at.model_version / rules.rounds if rules.rounds else 0.0,
            self.updates / rules.accepts if rules.accepts else 0.0,
            round(self.wall_s / rules.wall_s, 3) if rules.wall_s else 0.0,  # by default, days
            budget,
        ]
        return min(max(parts), 1.0) or None

    def left_s(self, rules: StopRules) -> float | None:
        """Return the estimated remaining wall time in seconds."""
        share = self.share(rules)
        return None if share is None or self.has_ended else self.wall_s * (1 - share) / share


@dataclass(frozen=True, slots=True)
class Applies:
    """Which parts of the line say something about a condition.

    cycles: a cycle may close without a commit.
    bins: the method works on bins, so a commit isn't called a round.
    steps: a scheduler may close cycles that are no rounds, and that don't count.
    scored_every: the rounds from one score to the next; 0 if that isn't certain.
    """

    cycles: bool = True
    bins: bool = True
    scores: bool = True
    in_flight: bool = True
    goal: int = 0
    steps: bool = False
    scored_every: int = 0

    @classmethod
    def to(cls, condition: Condition) -> "Applies":
        is_regular = always_commits(condition) and not (
            condition.changes or may_schedule(condition)
        )
        return cls(
            cycles=not all(map(always_commits, condition.phases.values())),
            bins=isinstance(condition.method, OnBins),
            scores=bool(condition.eval.every) and not declares_personal_layers(condition.method),
            in_flight=condition.loop == "async",
            goal=condition.buffer_size,
            steps=may_schedule(condition),
            scored_every=condition.eval.every if is_regular else 0,
        )


ALL = Applies()


def columns(state: ProgressState, rules: StopRules, applies: Applies = ALL) -> list[str]:
    """Return the parts of the line, most important first. Missing values are `-`."""
    of = f"/{rules.cycles}" if rules.cycles else ""
    commits = f"/{rules.rounds}" if rules.rounds else ""
    simulated = state.world == "sim"
    left = state.left_s(rules)
    at, limit = state.at, min(filter(None, (rules.cycles, rules.rounds)), default=0)
    counts = [f"cycle {at.cycle}{of}", f"commit {at.model_version}{commits}"]
    if not applies.cycles and (at.cycle == at.model_version or applies.steps):
        counted = "cycle" if rules.cycles else "commit"
        word = counted if applies.bins else "round"
        counts = [f"{word} {at.model_version}{f'/{limit}' if limit else ''}"]
    name = state.score_name or "score"
    scores = {name: state.score, "loss": state.loss} if applies.scores else {}
    return [
        *counts,
        *(f"{what} {'-' if value is None else f'{value:.3f}'}" for what, value in scores.items()),
        *([f"{span(in_seconds(state.now_ns))} simulated"] if simulated else []),
        f"{span(state.wall_s)} wall",
        *([f"{'at most ' if rules.target else ''}{span(left)} left"] if left else []),
        *(
            [f"{state.in_flight} client{'s' if state.in_flight != 1 else ''} at work"]
            if applies.in_flight
            else []
        ),
    ]


def span(seconds: float) -> str:
    """Format a duration: `4.2 s`, `1:05`, `2:03:10`."""
    if seconds < 60:
        return f"{seconds:.1f} s"
    minutes, rest = divmod(round(seconds), 60)
    hours, minutes = divmod(minutes, 60)
    return f"{hours}:{minutes:02}:{rest:02}" if hours else f"{minutes}:{rest:02}"


class Stateful(Ui):
    """Keeps the state; subclasses show it."""

    def __init__(self, rules: StopRules) -> None:
        self.state, self.applies = ProgressState(), ALL
        self._rules = rules
        self._shown_at = 0.0

    def closed(self, now_ns: int, wall_s: float, at: Progress, in_flight: int) -> None:
        state = self.state
        state.now_ns, state.wall_s, state.at, state.in_flight = now_ns, wall_s, at, in_flight
        state.updates = (at.model_version if self.applies.steps else at.cycle) * self.applies.goal
        if not self._awaits_score():
            self._maybe_show()

    def _awaits_score(self) -> bool:
        return False

    def scored(self, score: float, loss: float) -> None:
        self.state.score, self.state.loss = score, loss

    def evaluated(self, record: AggEval) -> None:
        if self.score_name in record.metrics:  # an algorithm's own score has taken its place
            self.state.score_name = "score"
        # A resumed run may release a score before it closes a cycle, and would show cycle 0.
        if self.state.at.cycle or not record.version:
            self._maybe_show()

    def _maybe_show(self) -> None:
        if monotonic() - self._shown_at >= self._pause:
            self._begin_pause()
            self._show()

    def _begin_pause(self) -> None:
        self._shown_at = monotonic()

    _pause: float

    def _show(self) -> None:
        raise NotImplementedError
