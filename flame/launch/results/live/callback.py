"""The public callback."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any


class Callback:
    """Follows a run: `flame.run(condition, log=MyCallback())`, or `--log my_module:MyCallback`.

    Override the methods that you need. A callback that raises an error is dropped with a note, and
    the run goes on. An object is called in the process of the run, which waits for it. A class
    that is given by name runs in a process of its own, so it may be slow.
    """

    def on_start(self, run: Path, settings: Mapping[str, Any]) -> None:
        """The run has started, or was resumed.

        run: its directory.
        settings: each field of its condition, such as `method.lr`, and its `world`.
        """

    def on_evaluation(self, round: int, metrics: Mapping[str, float]) -> None:
        """A model was evaluated. A resumed run repeats the evaluations since its checkpoint.

        round: the number of rounds that made the model.
        metrics: `score`, `loss`, the task's other metrics, and the modelled time `time_s`.
        """

    def on_end(self, verdict: str) -> None:
        """The run has ended, for example as `COMPLETED` or `INTERRUPTED`.

        verdict: the name of that ending.
        """
