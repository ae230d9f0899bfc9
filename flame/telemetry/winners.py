"""What tuning has chosen: a small file for each search, in the folder `tuning` beside the runs.

So tables and the portal know the winners without experiments.yaml or the user's code, and also
after the tuning runs were deleted. A baseline that is tuned again with another grid or goal gets
another file. The newest one counts, and the runs of the former winners are set aside.
"""

from dataclasses import dataclass
from pathlib import Path
from typing import Any

import orjson
from pydantic import TypeAdapter, ValidationError

from flame.config.files.tune import SUFFIX
from flame.config.fingerprint import seedless_fp
from flame.errors import ConfigError
from flame.system.durable import write_durably
from flame.system.quoting import name_part
from flame.telemetry.rundir import RunDir

FOLDER = "tuning"
NAMES = f"*_{'[0-9a-f]' * 12}.json"
"""A user's own folder of this name may have other files."""


@dataclass(frozen=True, slots=True)
class Winner:
    """The result of tuning one baseline.

    key: that of its `Search`.
    time: when it was chosen, written as in the names of runs.
    untuned, chosen: the `seedless_fp` of the baseline before tuning, and at its best `point`.
    how: by what it was chosen, and on which seeds, in words.
    doubts: what a reader must know of the choice, such as that it lies on the edge of the grid.
    """

    run_set: str
    baseline: str
    key: str
    time: str
    untuned: str
    chosen: str
    point: dict[str, Any]
    grid: dict[str, list[Any]]
    how: str
    doubts: list[str]

    def write(self, runs: Path) -> None:
        name = f"{name_part(self.run_set)}_{name_part(self.baseline)}_{self.key}.json"
        write_durably(runs / FOLDER / name, orjson.dumps(self, option=orjson.OPT_INDENT_2))


_WINNER = TypeAdapter(Winner)


class Winners:
    """The winners in a folder of runs. Raises ConfigError if a file can't be read."""

    def __init__(self, runs: Path) -> None:
        self.all = sorted(map(_read, (runs / FOLDER).glob(NAMES)), key=lambda each: each.time)
        self._newest = {(each.run_set, each.baseline, each.untuned): each for each in self.all}

    def point_of(self, key: str) -> dict[str, Any] | None:
        """Return the best point of a search; None if that hasn't been made."""
        return next((each.point for each in self.all if each.key == key), None)

    def tuned_by(self, run: RunDir) -> str | None:
        """Return the experiment that a run has served to tune; None for any other run."""
        tuned = {each.run_set + SUFFIX: each.run_set for each in self.all}
        return tuned.get(run.name.run_set) if run.name else None

    def of(self, run: RunDir) -> Winner | None:
        """Return the present winner whose settings a run has, if there is one."""
        return next((each for each in self._won_by(run) if each is self._successor(each)), None)

    def has_replaced(self, run: RunDir) -> bool:
        """Whether a run has the settings of a former winner, and wasn't asked for since."""
        later = [self._successor(each) for each in self._won_by(run)]
        return any(run.label < each.time for each in later) and self.of(run) is None

    def _won_by(self, run: RunDir) -> list[Winner]:
        if not self.all or run.name is None:
            return []
        arm = run.name.run_set, seedless_fp(run.condition)
        return [each for each in reversed(self.all) if (each.run_set, each.chosen) == arm]

    def _successor(self, winner: Winner) -> Winner:
        return self._newest[winner.run_set, winner.baseline, winner.untuned]


def _read(file: Path) -> Winner:
    try:
        return _WINNER.validate_json(file.read_bytes())
    except (OSError, ValidationError):
        hint = "delete it, and run its experiment again, which keeps all finished runs"
        raise ConfigError(f"`{file}` can't be read as the result of a tuning", hint) from None
