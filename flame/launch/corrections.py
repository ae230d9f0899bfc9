"""Names the corrections since release 0.7 that bear on a stored run."""

from contextlib import suppress
from dataclasses import replace

from flame.config.rounds import waits_for_all
from flame.methods.torch_method import TorchMethod
from flame.runtime.books.journal import read
from flame.tasks.task import Facts
from flame.telemetry.flame_code import FlameCode
from flame.telemetry.refuted_saving import read_refuted_saving
from flame.telemetry.replays import CorruptJournal
from flame.telemetry.rundir import RunDir


def as_begun(facts: Facts, run: RunDir) -> Facts:
    """A run goes on with the rules that it began with, or its rounds couldn't be repeated."""
    settles, corrected = _began_with(run, "settles"), _began_with(run, "corrected_costs")
    refuted = read_refuted_saving(run.path)
    return replace(facts, settles=settles, corrected_costs=corrected, refuted_saving=refuted)


def corrected_costs(run: RunDir) -> list[str]:
    """Say which costs of a run today's rules may give otherwise; nothing if none."""
    condition, found = run.runnable, []
    leaves_jobs_open = condition.concurrency > condition.goal or not waits_for_all(condition)
    if condition.hardware and leaves_jobs_open:
        found.append("the energy of jobs under way")
    if condition.has_users_method and isinstance(condition.method, TorchMethod):
        found.append("the times and downloads of an algorithm of your own")
    if not found or _began_with(run, "corrected_costs"):
        return []
    return [f"flame has since corrected {' and '.join(found)}"]


def corrected_data(run: RunDir, other_inputs: list[str]) -> str:
    """Return what to add to a refusal for these inputs, if a correction may be its cause."""
    if "other data" not in other_inputs or not FlameCode(run.flame_version).is_before("0.13"):
        return ""
    if run.condition.task.type == "images" and not _began_with(run, "corrected_costs"):
        return (
            "; flame has since corrected how it finds the labels and splits of images, so make the"
            " run again if its files are unchanged"
        )
    return (
        "; if it trained on a file such as `validate.csv` or `held_out.csv`, which flame now holds"
        " out, make the run again, or add `_train` to that file's name to go on training on it"
    )


def _began_with(run: RunDir, rule: str) -> bool:
    with suppress(CorruptJournal):
        for journal in run.path.glob("journal/*.jsonl"):
            return bool(read(journal)[0].get(rule))
    return True
