"""What a command will run: conditions, and the worlds for each."""

from collections import Counter, defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from flame.config.condition import Condition
from flame.config.experiments import Resolved
from flame.config.world import World
from flame.fleet.availability import third_state_note


@dataclass(frozen=True, slots=True)
class RunPlan:
    """The runs of one command. What the pre-flight check prints is read from this object, and this
    object is run.
    """

    run_set: str
    resolved: Sequence[Resolved]
    worlds: Sequence[World]
    runs: Path
    resume: bool = False
    """Whether earlier runs of the conditions are kept, resumed or extended."""
    point: str | None = None
    """The point of a sweep that these runs are at, as `a.b=1 c=2`."""
    rerun_outdated: bool = False
    """Whether `resume` passes over runs that other code of flame made."""
    may_crash: bool = False
    """Whether it is a point of a tuning, which only loses if its trial fails."""

    @property
    def conditions(self) -> list[Condition]:
        """All conditions, ordered by baseline and seed."""
        return [each.condition for each in self.resolved]

    @property
    def baselines(self) -> dict[str, Resolved]:
        """The first condition of each baseline. The others differ only in their seed."""
        return {name: seeds[0] for name, seeds in self.by_baseline.items()}

    @property
    def by_baseline(self) -> dict[str, list[Resolved]]:
        """The seeds of each baseline. In Python two may have one name, and then get a number."""
        found, seen = defaultdict[str, list[Resolved]](list), Counter[tuple[str, int]]()
        for each in self.resolved:
            # A command looks them up in its file, where one may be called `custom` too.
            name = each.condition.baseline if self.point is None else each.condition.name
            seed = each.condition.seed
            seen[name, seed] += 1
            found[name if seen[name, seed] == 1 else f"{name} #{seen[name, seed]}"].append(each)
        return found

    @property
    def seeds(self) -> list[int]:
        return list(dict.fromkeys(condition.seed for condition in self.conditions))

    @property
    def real(self) -> World | None:
        """The real world, if there is one."""
        return next((world for world in self.worlds if world.kind == "real"), None)

    @property
    def sim(self) -> World | None:
        """The simulated world, if there is one."""
        return next((world for world in self.worlds if world.kind == "sim"), None)

    @property
    def cautions(self) -> list[str]:
        """Warnings about what the flags won't achieve, each once."""
        return [*dict.fromkeys(text for each in self.resolved for text in each.cautions)]

    @property
    def notes(self) -> list[str]:
        """What the baselines say of themselves, such as deviations from papers, and of traces."""
        own = [f"{name}: {first.note}" for name, first in self.baselines.items() if first.note]
        on_traces = (third_state_note(first.condition) for first in self.baselines.values())
        return [*own, *dict.fromkeys(filter(None, on_traces))]
