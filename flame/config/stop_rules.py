"""Rules that end a run: limits on counts and time, a target, and a guard against stalling."""

from collections.abc import Mapping
from typing import TYPE_CHECKING, Annotated, Any, Literal, Self

from pydantic import Field, PositiveFloat, PositiveInt, model_validator

from flame.errors import Misfit
from flame.old_names import NEW_NAMES
from flame.policies.policy import Frozen
from flame.policies.stop import EarlyStop
from flame.policies.traits import DpSafe

COUNTS = ("accepts", "cycles", "rounds")
"""What a run counts. It never has more of one than of the one before."""
LIMITS = (*COUNTS, "runtime_s")
STOPPED_EARLY = "STOPPED_EARLY"
"""The verdict of a run that its `stop.rule` has ended."""
USUAL_WINDOW_S = 7200.0
IDLE_EVALUATIONS = 30


class Target(Frozen):
    """The run has converged if the metric reached the limit in the last `window` evaluations.

    metric: its name, such as `loss` or `mcc`; None for the task's score.
    at_least: the value to reach, if higher is better.
    at_most: instead, the value to reach if lower is better.
    window: the evaluations in a row that must reach it.
    """

    metric: str | None = None
    at_least: float | None = None
    at_most: float | None = None
    window: PositiveInt = 3

    @model_validator(mode="after")
    def _one_bound(self) -> Self:
        if (self.at_least is None) == (self.at_most is None):
            raise Misfit("a target needs exactly one limit", "set `at_least` or `at_most`")
        return self

    def met(self, value: float | None) -> bool:
        """Whether a value reaches the limit."""
        if value is None:
            return False
        return (
            value >= self.at_least if self.at_least is not None else value <= (self.at_most or 0.0)
        )

    def __str__(self) -> str:
        bound = (
            f"at or over {self.at_least:g}"
            if self.at_least is not None
            else f"at or under {self.at_most:g}"
        )
        return f"{self.window} evaluations in a row with {self.metric or 'the score'} {bound}"


MAY_LEARN_MORE = "a stalled run might have learned more; with `stall: null` in `stop` it goes on"


class Stall(Frozen):
    """The run has stalled if no evaluation made progress for `window_s` of simulated time.

    A slow run may have a single evaluation in that time. So at the default window, the last 30
    evaluations must also be without progress, and so must the last half of all evaluations. A
    written window of 7200 s acts as the default one.

    on: what counts as progress.
    min_delta: minimum improvement of the score, absolute.
    loss_min_rel_delta: minimum improvement of the loss, relative to the best one.
    window_s: the simulated seconds without progress that end the run.
    """

    window_s: PositiveFloat = USUAL_WINDOW_S
    on: Literal["score", "loss", "either"] = "either"
    min_delta: PositiveFloat = 0.01
    loss_min_rel_delta: PositiveFloat = 0.01

    @property
    def _counts_evaluations(self) -> bool:
        return self.window_s == USUAL_WINDOW_S

    def __str__(self) -> str:
        terms = f"no progress for {self.window_s:g} simulated seconds"
        if self._counts_evaluations:
            terms += f", {IDLE_EVALUATIONS} evaluations and half of all evaluations"
        return terms


def stored_stop(stop: Any) -> Any:
    """Return plain stop rules with today's names. Two names of one rule stay, to be refused."""
    if not isinstance(stop, dict):
        return stop
    names = {old: new for old, new in NEW_NAMES["StopRules"].items() if new not in stop}
    return {names.get(key, key): value for key, value in stop.items()}


def _with_one_name_each(stop: Any) -> Any:
    stop = stored_stop(stop)
    for old, new in NEW_NAMES["StopRules"].items():
        if isinstance(stop, dict) and old in stop:
            raise Misfit(f"`{new}` is another name of `{old}`", f"set only `{new}`")
    return stop


class StopRules(Frozen):
    """The first rule that matches ends the run. One of `rounds`, `cycles`, `accepts` and
    `runtime_s` is required.

    wall_s: limit on wall time; by default two days.
    cpu_s: limit on the CPU time of the run's processes on this machine. Like `wall_s`, it begins
        anew when a run is resumed.
    norm_growth: limit on the factor by which the norm of the trainable weights has grown. If they
        start at zero, it counts from the first round that moves them.
    rounds: limit on the rounds, that is, on the server's steps.
    commits: another name of `rounds`.
    cycles: limit on how often the server collects updates. For FedAvg and its relatives, these are
        the rounds.
    accepts: limit on the accepted updates.
    runtime_s: limit on the simulated time, in seconds.
    target: end when a score is reached, such as `{at_least: 0.9}`.
    stall: end when the score and the loss no longer improve.
    rule: a policy that sees the evaluations so far, and may end the run: `saturation`, or your own.
    rule_reads: the rows whose score and loss `rule` sees. By default `validation`, if
        `eval.validation` or the class of the task gives such rows, and the algorithm has neither
        personal models nor its own `evaluate`. With `fine_tune` and `eval.validation`, the score is
        that of the fine-tuned models.

    A run with a target also has a stall guard, unless `stall: null` disables it.
    """

    cycles: DpSafe[PositiveInt | None] = None
    rounds: DpSafe[PositiveInt | None] = None
    accepts: DpSafe[PositiveInt | None] = None
    runtime_s: DpSafe[PositiveFloat | None] = None
    wall_s: DpSafe[PositiveFloat | None] = 172_800.0
    cpu_s: DpSafe[PositiveFloat | None] = None
    target: DpSafe[Target | None] = None
    stall: DpSafe[Stall | None] = None
    norm_growth: DpSafe[Annotated[float, Field(gt=1)] | None] = None
    rule: EarlyStop | None = None
    rule_reads: DpSafe[Literal["test", "validation"]] = "test"

    if not TYPE_CHECKING:

        def model_copy(self, *, update=None, deep=False):
            return super().model_copy(update=_with_one_name_each(dict(update or {})), deep=deep)

        def __getattr__(self, name):
            field = NEW_NAMES["StopRules"].get(name)
            return getattr(self, field) if field else super().__getattr__(name)

    @model_validator(mode="before")
    @classmethod
    def _guarded(cls, given: Any) -> Any:
        given = _with_one_name_each(given)
        with_target = isinstance(given, dict) and given.get("target") is not None
        return {"stall": {}} | given if with_target else given

    @model_validator(mode="after")
    def _bounded(self) -> Self:
        if not (self.cycles or self.rounds or self.accepts or self.runtime_s):
            raise Misfit("nothing ends the run", "set a limit, such as `rounds` or `runtime_s`")
        return self

    def error_misfit(self) -> Misfit | None:
        """Say why the target doesn't suit a score that is an error; None if it does."""
        target = self.target
        if target is None or target.metric not in (None, "score") or target.at_least is None:
            return None
        return Misfit(
            "`stop.target.at_least` would end the run while it is bad, since its score is"
            " `lower_is_better`",
            f"give `at_most: {target.at_least:g}` instead",
        )


def cut_short(rules: StopRules, flags: Mapping[str, str]) -> list[str]:
    """Warn of each limit of an experiment that may end a run before it gets as far as a flag asks.

    flags: the rules that the user has set, each with its flag.
    """
    asked = [name for name in (*LIMITS, "target") if name in flags and getattr(rules, name)]
    if not asked:
        return []
    warnings = []
    for name in LIMITS:
        limit = getattr(rules, name)
        if limit is None or name in flags or any(_ends_first(rules, own, name) for own in asked):
            continue
        # A target alone may never end a run.
        verb, value = ("raise", "N") if asked == ["target"] else ("lift", "null")
        warnings.append(
            f"the experiment's `stop.{name}: {limit:g}` may end the run before `{flags[asked[0]]}`"
            f" is reached; {verb} it with `--set stop.{name}={value}`"
        )
    return warnings


def _ends_first(rules: StopRules, one: str, other: str) -> bool:
    """Whether one limit is sure to be reached no later than another."""
    grows_faster = other in COUNTS and one in COUNTS[: COUNTS.index(other)]
    return grows_faster and getattr(rules, one) <= getattr(rules, other)
