"""`flame repeat`: compute a run again from its folder, with its own copy of the user's code."""

from pathlib import Path

from flame.config.fingerprint import run_fp
from flame.config.wording.terms import cycle_name, cycle_word
from flame.config.world import World
from flame.errors import ConfigError
from flame.launch.lifecycle import Launch, run_set_of
from flame.launch.preflight.preparation import prepare
from flame.launch.progress_ui import Ui, shown_by
from flame.launch.resumption.resume_command import with_resources
from flame.launch.run import start
from flame.launch.run_result import Run
from flame.launch.twin import unplanned
from flame.runtime.replay_device import device_of
from flame.store.files.run_marks import is_of_sweep
from flame.store.identity import compare_runs
from flame.store.provenance import flame_edits
from flame.store.run_differences import edits_of_user
from flame.store.rundir import RunDir
from flame.tasks.generators import keep_generators
from flame.tasks.torch_mode import with_gradients

RESULTS = (
    "down_bytes",
    "passes",
    "up_bytes",
    "time",
    "epsilon",
    "flops",
    "joules",
    "loss",
    "score",
)
"""The columns of a pin that tables report."""


def repeat(run: RunDir, runs: Path, ui: Ui, device: str | None = None) -> tuple[Run, bool, str]:
    """Simulate the condition of a run again. Also returns whether the bits are the same, and a
    sentence on that.

    Raises ConfigError if the data aren't the run's, and TelemetryError if its code isn't trusted.
    """
    again = simulate_again(run, world_for(run, device), runs, ui)
    return again, *judge(run, RunDir(again.path))


@keep_generators()
@with_gradients()
def simulate_again(run: RunDir, world: World, runs: Path, ui: Ui) -> Run:
    """Make the new run, after checking that it has the inputs of the old one."""
    with shown_by(ui), prepare(run.repeatable, world) as prepared:
        if run_fp(prepared.condition) != run.run_fp:
            raise ConfigError(
                f"`{run.label}` can't be repeated: a file that its condition names is missing or"
                " has changed",
                "restore its files of devices, availability and `start_from`",
            )
        launch = Launch(prepared, ui, [])
        differences = prepared.differences_from(run)
        if differences.inputs:
            raise ConfigError(
                f"`{run.label}` can't be repeated: it had {differences}",
                "give this project the run's data and pretrained model",
            )
        return start(launch, run_set_of(run), runs, for_sweep=is_of_sweep(run))


def judge(run: RunDir, again: RunDir) -> tuple[bool, str]:
    """Return whether the new run has the results of the old one, and a sentence on that."""
    other_host = compare_runs(run, again).remarks
    then, now = (each.telemetry.frame("agg_round")["model"].to_list() for each in (run, again))
    word = cycle_word(run.condition, run.telemetry.frame("agg_round")["committed"])
    edits = flame_edits(run)
    other_code = [f"it was made with other code than today's ({edits})"] if edits else []
    causes = "; ".join([*other_code, *other_host])
    if then != now[: len(then)]:
        same = next((n for n, model in enumerate(now) if then[n : n + 1] != [model]), len(now))
        cause = (
            causes
            or "look for code that reads a changed file, the environment, a clock or global state"
        )
        size = _last_losses(run, again)
        return (
            False,
            f"other models than `{run.label}` from {cycle_name(word, same)} on: {cause}{size}",
        )
    equal = f"the same models as `{run.label}`, bit for bit, in {len(then)} {word}s"
    if edited := edits_of_user(run):
        equal += f" (without the later edit of `{'`, `'.join(edited)}`)"
    if not edits:
        return True, equal
    if other_result := _other_result(run, again):
        return False, f"{equal}, but other results: {causes}. {other_result}"
    return True, f"{equal}, and the same costs and scores, although {other_code[0]}"


def _last_losses(run: RunDir, again: RunDir) -> str:
    """Return a sentence by which a difference in rounding can be told from a large one."""
    then, now = (
        dict(each.telemetry.frame("agg_eval", "version", "loss").drop_nulls().iter_rows())
        for each in (run, again)
    )
    if (last := max(then.keys() & now.keys(), default=None)) is None:
        return ""
    return f". The last loss was {then[last]:.9g}, and is {now[last]:.9g}"


def _other_result(run: RunDir, again: RunDir) -> str | None:
    """Other code may train the same models at other costs, or score them otherwise."""
    from parity import pin, run_pair
    from parity.explainer.pin_difference import pin_difference

    before = pin.lines_of(run_pair.Run(run.world.kind, run))
    recorded = [name for name in RESULTS if any(name in line for line in before)]
    names = ("the old run", "the new one")
    found = pin_difference(before, run_pair.Run("sim", again), 0.0, names, recorded)
    is_about_result = found is not None and found.quantity not in (None, "pin.end")
    return found.text if found and is_about_result else None


def world_for(run: RunDir, device: str | None) -> World:
    """Return a simulation on this host with all of the run's world that can change a result."""
    if run.world.kind == "real" and run.condition.tier != "exact":
        raise ConfigError(
            f"`{run.label}` took its updates in the order of arrival, which never repeats",
            "`flame twin` computes it again in that order",
        )
    kept = run.world.model_dump(include={"level", "latency", "draw", "blobs", "matmul_precision"})
    if run.world.executor == "stacked":
        kept |= {"executor": "stacked", "allow_rounding": run.world.allow_rounding}
    world = World(**kept, pool="auto", unplanned=unplanned(run))
    return with_resources(world, {"device": device or device_of(run)})
