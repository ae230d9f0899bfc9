"""The checks of a condition and its world before a run, for Python and the command line alike.

An error makes a run impossible or its result wrong, so both refuse it before any run starts. Those
that need the task are raised when it is opened or tried (`preparing`). An objection is a doubt that
flame can't settle: the command line stops at it without `--force`, and `flame.run` warns.
"""

import os
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ProcessPoolExecutor
from contextlib import suppress

from flame.config.baselines import AlgorithmWarning
from flame.config.checks.degenerate_settings import collapses
from flame.config.checks.differences import flatten
from flame.config.checks.misleading_settings import check_meant
from flame.config.condition import Condition
from flame.config.dependent_defaults import gets_no_cap
from flame.config.fleet.device_files import read_hardware
from flame.config.plug_in_code import code_of, code_with_values, load_with_code, pickle_with_code
from flame.config.rounds import goes_on_with_fewer, may_close_short
from flame.config.world import World
from flame.errors import ConfigError
from flame.fleet.availability import third_state_note, traces
from flame.fleet.work_durations import device_delays
from flame.launch.preflight.fault_schedule import plan_of
from flame.launch.preflight.issue import Issue, unwise
from flame.launch.preflight.no_wait_runs import check_pacing
from flame.methods.algorithm import Scheduler
from flame.policies.class_ancestry import acting_type
from flame.policies.select import CohortRule
from flame.runtime.compute.executor_lookup import executor_class
from flame.runtime.compute.executors import enter_process, fork_server, without_main
from flame.runtime.compute.learner import Learner
from flame.runtime.compute.task_setting import device_for
from flame.runtime.latency import latency_of
from flame.runtime.storage.file_authentication import key_for_children
from flame.system.call_cache import memoized
from flame.system.tracebacks import USE_GPU
from flame.system.warning import Notice, inform, tell
from flame.tasks.device import has_gpu
from flame.user_code.code_copy import running_code
from flame.user_code.module_values import LostValues, named, set_by_script
from flame.user_code.secrets import IGNORES, Secrets


def check_possible(condition: Condition, world: World) -> None:
    """Raise the first error that can be found before any data are loaded."""
    for errors in (errors_of_world, errors_of_condition):
        for error in errors(condition, world):
            raise error


def warn_before_run(condition: Condition, world: World, learner: Learner) -> None:
    """Say what may be a mistake in a run that can start."""
    refused = [f"{issue.what}; {issue.remedy}" for issue in objections(condition)]
    facts = learner.facts
    has_norms = bool(facts.layout.norms or facts.buffers)
    for text in (*refused, *collapses(condition, facts.samples, has_norms)):
        tell(Notice(text, AlgorithmWarning, topic="settings"))
    if note := third_state_note(condition):
        tell(Notice(note, topic="settings"))
    if world.checkpoint != 0 and key_for_children():
        inform(
            "the key for checkpoints can't be stored, so `flame resume` would have to rebuild"
            " the state; set XDG_STATE_HOME to a folder that you can write"
        )


def idle_gpu_note(condition: Condition, world: World) -> str | None:
    """Name the GPU that a run could use, unless its device was chosen."""
    uses_torch = "torch" in sys.modules and device_for(condition, "auto") != "cpu"
    if "device" in world.model_fields_set or not (uses_torch and has_gpu()):
        return None
    return f"this host's GPU stays idle; {USE_GPU}"


def errors_of_world(condition: Condition, world: World) -> Iterator[ConfigError]:
    """Yield the errors that are the same for all baselines."""
    yield from _caught(_check_remote_code, world)
    yield from _caught(latency_of, world)
    yield from _caught(_check_access, world)
    yield from _caught(_check_executor, condition, world)


def errors_of_condition(condition: Condition, world: World) -> Iterator[ConfigError]:
    yield from _caught(code_of, condition)
    yield from _caught(_check_keys, condition)
    yield from _caught(check_remote_values, condition, world)
    yield from _caught(plan_of, condition, world)
    yield from _caught(check_pacing, condition, world)
    # This reads files. Generated traces are only created when a run needs them.
    yield from _caught(traces, condition)
    yield from _caught(device_delays, condition)
    yield from _caught(read_hardware, condition.hardware or ())
    yield from _caught(check_meant, condition)
    yield from _caught(_check_evaluations, condition)
    yield from _caught(check_absences, condition)


def objections(condition: Condition, changed: Mapping[str, str] | None = None) -> Iterator[Issue]:
    """Yield the settings that have no effect, or that may keep the run from ending.

    changed: the flag that has set each field, if one has.
    """
    yield from _endless(condition, changed or {})
    yield from growing(condition)
    yield from _availability(condition)


def broker_issues(world: World, conditions: Sequence[Condition]) -> Iterator[Issue]:
    """Try the broker of a real run, unless its credentials are among the errors."""
    from flame.real import preflight

    if not any(_caught(_check_access, world)):
        yield from preflight.broker_issues(world, conditions)


def _caught(check: Callable[..., object], *arguments: object) -> Iterator[ConfigError]:
    try:
        check(*arguments)
    except ConfigError as error:
        yield error


def _check_keys(condition: Condition) -> None:
    secrets = Secrets(listed=())
    for name, value in flatten(condition.model_dump(mode="json")):
        if secrets.are_in_setting(name, value):
            raise ConfigError(
                f"`{name}` has a key or a password, and a run stores all its settings",
                "read it from the environment where you use it; if it is none, rename the setting",
            )


def _check_remote_code(world: World) -> None:
    if world.remote and running_code().cells:
        raise ConfigError(
            "workers on other hosts run only their own files, but the condition has a class of a"
            " notebook, a script or a function",
            "move the class to a module's top level, and put that on all hosts",
        )


def _check_access(world: World) -> None:
    if world.broker_user or world.broker_ca or world.kind == "real":
        from flame.real import preflight

        preflight.check_access(world)


def _check_executor(condition: Condition, world: World) -> None:
    if world.executor is not None:
        device = device_for(condition, world.device)
        executor_class(world.executor, world.gpus, condition.threads, device)


def _check_evaluations(condition: Condition) -> None:
    for rule in ("target", "stall", "rule"):
        if getattr(condition.stop, rule) is not None and condition.eval.every == 0:
            what = f"`stop.{rule}` needs evaluations, but `eval.every` is 0"
            raise ConfigError(what, "set `eval.every: 1`")


def _availability(condition: Condition) -> Iterator[Issue]:
    given = condition.availability
    if given.trace == "syn_0" and given.abandon_s is None and given.time_scale != 1:
        yield unwise(
            f"{condition.name}: `availability.time_scale` has no effect with `trace: syn_0`,"
            " which never changes",
            "use another trace (`--avail-trace`), or a `time_scale` of 1 (`--trace-time-scale 1`)",
        )


def _endless(condition: Condition, changed: Mapping[str, str]) -> Iterator[Issue]:
    """Find a gate without a cap, unless a flag has removed the cap or a budget ends the run."""
    if changed.get("commit", "").startswith("--var-") or condition.stop.runtime_s is not None:
        return
    kinds, name = {acting_type(rule) for rule in condition.commit}, condition.name
    if kinds <= {"variance", "n_eff"} and not gets_no_cap(condition):
        gate = "a variance" if "variance" in kinds else "an n_eff"
        yield unwise(
            f"{name}: `commit` has {gate} rule, but no cap: a bin whose updates never agree would"
            " keep the model unchanged for the rest of the run",
            "add `{type: cap, max: 60}` to `commit`",
        )


# ---- Finds goals that can't be reached because clients leave or are away.
#
# This only covers what the condition shows. A run that gets stuck for another reason ends as
# STARVED, and lists what each client waits for.


def growing(condition: Condition) -> Iterator[Issue]:
    """Find a K that is larger than the number of clients that stay, and a K that can only fall."""
    if isinstance(condition.select, CohortRule):  # their K adapts to the available clients
        return
    name, staying = condition.name, condition.clients - len(condition.population.leaves)
    largest = max(sizes.goal for sizes in condition.possible_sizes)
    dynamic = acting_type(condition.sizes) != "static"
    goes_on = goes_on_with_fewer(condition) and staying and not condition.aggregate.misfit(staying)
    waits_for_k = (condition.loop == "sync" or dynamic) and not (goes_on or condition.deadline_s)
    if waits_for_k and largest > staying:
        field = "sizes.goal_max" if dynamic else "buffer_size"
        yield unwise(
            f"{name}: `{field}` K = {largest}, but only {staying} clients stay to the end",
            f"lower `{field}` to {staying}" if staying else "let fewer clients leave",
        )
    if dynamic and any(acting_type(rule) == "agg_goal" for rule in condition.commit):
        yield unwise(
            f"{name}: `sizes` {condition.sizes.type} with `agg_goal`: each bin takes one cycle, so"
            " K only falls",
            "use a `commit` rule that depends on the uploads, or `sizes: static`",
        )


def check_absences(condition: Condition) -> None:
    """Refuse rounds that need all clients although some are away, unless `dropouts` is written."""
    goal, trace = condition.buffer_size, condition.availability.trace
    adapts = isinstance(condition.select, CohortRule) or isinstance(condition.method, Scheduler)
    waits_for_k = condition.loop == "sync" and not (adapts or may_close_short(condition))
    is_meant = "dropouts" in condition.model_fields_set
    if waits_for_k and goal == condition.clients > 1 and trace != "syn_0" and not is_meant:
        raise ConfigError(
            f"a round needs all {goal} clients, but with `availability.trace: {trace}` some are"
            " away, so it would wait for every absence",
            "lower `clients_per_round`, give more `clients`, or set `deadline_s`; write"
            " `dropouts: wait` if it is meant to wait",
        )


# ---- Finds the values that a script has set in the user's modules, which remote workers would
# lack.
#
# A worker's owner has allowed classes, but not that a launcher sets variables beside them. Only a
# new process shows what an import alone gives.


def check_remote_values(condition: Condition, world: World) -> None:
    """Raise ConfigError if the run has such values."""
    if not world.remote:
        return
    code = code_with_values(condition)
    if code.cells or not (code.values and code.values.texts):
        return
    key = check_remote_values, repr(code.values.texts)
    if names := memoized(key, lambda: _ask_new_process(condition)):
        raise ConfigError(
            f"workers on other hosts wouldn't get {named(names)} as your script has set it",
            "write the value into its module, or make it a field of your class; if it changes no"
            f" result, list it in `{IGNORES}`",
        )


def _ask_new_process(condition: Condition) -> list[str]:
    with ProcessPoolExecutor(1, fork_server(), enter_process, (dict(os.environ),)) as pool:
        with without_main():
            answer = pool.submit(_set_by_script, pickle_with_code(condition))
        with suppress(Exception):  # the run's own processes say why they fail
            return answer.result()
    return []


def _set_by_script(pickled: bytes) -> list[str]:
    try:
        load_with_code(pickled)
    except LostValues as lost:
        return lost.names
    return set_by_script()
