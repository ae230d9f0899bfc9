"""What an evaluation measures: the test set, and what the settings of `eval` add to it.

The test set comes first, so that its results don't depend on the others, even if the model draws
random numbers. All of it happens where the server computes, and takes no simulated time.

`train_set` counts each sample once, in evaluation mode and without `augment`, also those that
`streaming` hasn't brought yet. In a real run, the server must be able to read them, and so it must
for `fine_tune` and `eval.unseen`.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from itertools import chain
from math import isfinite, isnan
from operator import attrgetter

import numpy as np

from flame.config.condition import Condition
from flame.core.client_names import unseen_names
from flame.core.computations import Evaluated, without_scores
from flame.core.metric_direction import declared_directions, may_be_error, sign_of
from flame.core.rng import derive
from flame.core.tensor import Tensor
from flame.errors import ConfigError
from flame.methods.algorithm import Algorithm
from flame.methods.baselines.fedbn import FedBn
from flame.methods.baselines.local_only import LocalOnly
from flame.methods.baselines.personal import Personal
from flame.methods.bins import OnBins
from flame.methods.local_sgd import LocalSgd
from flame.runtime.compute.client_scores import FineTuning
from flame.runtime.compute.task_setting import without_unseen
from flame.system.warning import warn_user
from flame.tasks.held_out import METRICS, hold_out, over_clients, tenth_of_all, with_public
from flame.tasks.surrogate import Surrogate
from flame.tasks.task import OpenTask, Rows, TaskWarning
from flame.vectors import Vector, finite

Numbers = dict[str, float | None]
Model = Mapping[str, Vector]


def keep_aside(task: OpenTask, condition: Condition) -> OpenTask:
    """Return the task without the samples of `public`, `eval.held_out` and `eval.validation`.

    Raises ConfigError if a share leaves no sample to score.
    """
    shares = condition.eval
    if shares.unseen:
        task = without_unseen(task, condition)
    if condition.public:
        task = with_public(task, condition.public, condition.seed)
    if not keeps_validation_rows(task, condition):
        return hold_out(task, shares.held_out, condition.seed) if shares.held_out else task
    without = hold_out(task, shares.held_out, condition.seed)
    kept = _tenth(without, condition) if shares.validation == "auto" else shares.validation
    split = hold_out(task, shares.held_out, condition.seed, kept)
    if split.facts.samples == without.facts.samples:
        if shares.validation == "auto":
            raise ConfigError(
                "tuning needs validation data, but no client can spare a sample",
                "give the task a `validation`; `eval.validation: 0` chooses on the test set",
            )
        raise ConfigError(
            f"`eval.validation: {shares.validation}` is less than one sample of any client",
            "give a larger share, or give the task a `validation`",
        )
    return split


def keeps_validation_rows(task: OpenTask, condition: Condition) -> bool:
    """Whether the clients keep samples aside for validation."""
    if condition.eval.validation != "auto":
        return bool(condition.eval.validation)
    # Only the process that evaluates opens the `validation` of a `flame.Task`.
    has_own = callable(getattr(condition.task, "validation", None)) or task.validation_sets()
    return condition.has_personal_scores or not has_own


def _tenth(task: OpenTask, condition: Condition) -> dict[str, int]:
    """Leave each client a bin if it has one, and no last batch of one sample for a batch norm."""
    method, samples = condition.method, task.facts.samples
    unseen = {client: len(task.rows(client)) for client in unseen_names(condition.eval.unseen)}
    least = method.batch_size if isinstance(method, OnBins) else 1
    counts = tenth_of_all(samples, least) | tenth_of_all(unseen, least)
    if isinstance(method, LocalSgd) and task.facts.buffers:
        for client, size in chain(samples.items(), unseen.items()):
            if counts[client] and method.has_batch_of_one(size - counts[client]):
                counts[client] += 1 if counts[client] == 1 and size > 3 else -1  # or none are left
    return counts


def check_measures(task: OpenTask, condition: Condition, client: str) -> None:
    """Raise ConfigError for a setting of `eval` that this task has no samples for."""
    if condition.eval.train_set and isinstance(condition.task, Surrogate):
        raise ConfigError(
            "`eval.train_set` needs samples, but `task: surrogate` has none", "use `task: toy`"
        )
    asking = ("fine_tune", "eval.unseen", "eval.per_client")
    asked = next((name for name in asking if attrgetter(name)(condition)), None)
    if asked and not condition.eval.held_out and not len(task.held_out(client)):
        raise ConfigError(
            f"`{asked}` needs a test set for each client",
            "set `eval.held_out`, such as 0.2, or give the task a `client_test`",
        )
    test_sets = (len(task.held_out(name)) for name in chain([client], task.facts.samples))
    is_personal = condition.eval.every and _has_personal_layers(condition, task)
    if is_personal and not condition.eval.held_out and not any(test_sets):
        raise ConfigError(
            f"`method: {condition.method.type}` trains the clients' own models, but no client"
            " has a test set to score them on",
            "set `eval.held_out: 0.2`, or give the task a `client_test`; for no scores, set"
            " `eval.every: 0`",
        )


def check_adapting(task: OpenTask, condition: Condition, client: str) -> Iterator[str]:
    """Raise ConfigError if `fine_tune` can't train, and yield what deserves only a warning."""
    if condition.fine_tune:
        tuned = [*condition.nodes] * condition.fine_tunes_all + unseen_names(condition.eval.unseen)
        FineTuning(task, condition).check(tuned, client)
    if condition.eval.unseen and (why := _without_unseen_scores(condition, task)):
        yield f"`{condition.name}` has no column `unseen`, since {why}"


def _without_unseen_scores(condition: Condition, task: OpenTask) -> str | None:
    method, tuning = condition.method, condition.fine_tune
    trains_all = isinstance(method, LocalOnly) and not (tuning and tuning.only)
    if isinstance(method, FedBn) and not trains_all and _has_personal_layers(condition, task):
        return "nobody has trained the personal layers that those clients would get"
    if method.has_personal_models and not tuning:
        return "those clients get no personal model; give it `fine_tune: {who: unseen}`"
    return None


def _has_personal_layers(condition: Condition, task: OpenTask) -> bool:
    method, facts = condition.method, task.facts
    if isinstance(method, Algorithm):
        return method.personal_layers is True  # a user's setting or helper may have this name
    return isinstance(method, Personal) and bool(method.personal(facts.layout) or facts.buffers)


def evaluate(
    task: OpenTask, condition: Condition, weights: Mapping[str, Tensor], model: Model
) -> Evaluated:
    """Evaluate the server's model. model: its weights as arrays."""
    evaluated, settings = task.evaluate(weights), condition.eval
    if isnan(evaluated.loss) and not finite(model["theta"]):  # also for tasks without a module
        evaluated = without_scores(evaluated)
    if settings.held_out_after == "evaluation" and not condition.method.has_personal_models:
        evaluated = _with_clients(evaluated, task, condition, model)
    if settings.validation or task.validation_sets():
        found = _on_clients_data(task, "validation", validation_sets(task, condition), model)
        declared = declared_directions(condition.task, condition.method)
        tunable = {
            f"validation_{name}": value
            for name, value in found.metrics.items()
            if name in declared or may_be_error(name)
        }
        evaluated = _with(evaluated, tunable | _loss_and_score("validation", found))
    if settings.train_set:
        trained_on = map(task.rows, condition.nodes)
        found = _on_clients_data(task, "train_set", trained_on, model)
        evaluated = _with(evaluated, _loss_and_score("train_set", found))
    if condition.fine_tunes_all and not condition.method.has_personal_models:
        with _reading_clients("fine_tune", "null"):
            evaluated = _with_fine_tuned(evaluated, task, condition, model)
    if settings.unseen and not _without_unseen_scores(condition, task):
        with _reading_clients("eval.unseen", "0"):
            evaluated = _with(evaluated, _of_unseen(task, condition, model))
    if condition.fine_tune:  # an algorithm's own `evaluate` goes on from here
        task.start_request(derive(condition.seed, "evaluate"))
    return evaluated


def _with_fine_tuned(
    evaluated: Evaluated, task: OpenTask, condition: Condition, model: Model
) -> Evaluated:
    """Replace the clients' scores by those of their fine-tuned copies of a shared model."""
    tested, validated = _fine_tuned_scores(task, condition, condition.nodes, model)
    found = _summary(task, condition, tested, _test_sizes(task, condition.nodes))
    found["held_out_before"] = evaluated.metrics.get("held_out")
    if keeps_validation_rows(task, condition):
        found["personal_validation"] = _mean_of_known(validated)
    each = [*map(_finite, tested.tolist())] if condition.eval.per_client else None
    return replace(evaluated, metrics=evaluated.metrics | found, client_scores=each)


def _of_unseen(task: OpenTask, condition: Condition, model: Model) -> Numbers:
    """Return the columns of `held_out`, for the clients that never take part."""
    clients = unseen_names(condition.eval.unseen)
    tested = _scores(task, [*map(task.held_out, clients)], model)
    found: Numbers = {}
    if condition.fine_tune:
        if _has_personal_layers(condition, task) and FineTuning(task, condition).skips_some(model):
            what = "`fine_tune.only` leaves out layers that only the other clients have trained"
            warn_user(f"`{condition.name}` has no column `unseen`, since {what}", TaskWarning)
            return {}
        found["held_out_before"] = _mean_of_known(tested)
        tested, validated = _fine_tuned_scores(task, condition, clients, model)
    else:
        validated = _scores(task, [*map(task.validation_rows, clients)], model)
    found = _summary(task, condition, tested, _test_sizes(task, clients)) | found
    if keeps_validation_rows(task, condition):
        found["validation_held_out"] = _mean_of_known(validated)
    return {name.replace("held_out", "unseen"): value for name, value in found.items()}


def _scores(task: OpenTask, sets: Sequence[Rows], model: Model) -> Vector:
    scores = np.full(len(sets), np.nan)
    scores[np.flatnonzero([*map(len, sets)])] = task.score_each(filter(len, sets), model)
    return scores


def _fine_tuned_scores(
    task: OpenTask, condition: Condition, clients: Sequence[str], model: Model
) -> Vector:
    """Return the scores (2, clients) on test and validation samples.

    If one copy diverges, nobody has a score, as the mean of the others would flatter the rate.
    """
    tuning, scores = FineTuning(task, condition), np.full((2, len(clients)), np.nan)
    for place, client in enumerate(clients):
        if (found := tuning.scores(client, model)) is None:
            return np.full_like(scores, np.nan)
        scores[:, place] = found
    return scores


def _test_sizes(task: OpenTask, clients: Iterable[str]) -> list[int]:
    return [len(task.held_out(client)) for client in clients]


def _mean_of_known(scores: Vector) -> float | None:
    known = scores[np.isfinite(scores)]
    return float(known.mean()) if len(known) else None


def _summary(task: OpenTask, condition: Condition, scores: Vector, sizes: list[int]) -> Numbers:
    # The task scores the clients, so what an algorithm declares may be meant for another score.
    name = task.facts.score
    sign = sign_of(declared_directions(condition.task, score=name).get("score"), name)
    summary = over_clients(scores.astype(np.float64), np.array(sizes), sign)
    return summary if condition.eval.per_client else {name: summary[name] for name in METRICS}


def validation_sets(task: OpenTask, condition: Condition) -> Iterable[Rows]:
    """Return the rows that the clients keep aside for validation, or else the task's own."""
    if keeps_validation_rows(task, condition):
        return filter(len, map(task.validation_rows, condition.nodes))
    return task.validation_sets()


def _with(evaluated: Evaluated, more: Numbers) -> Evaluated:
    """Add numbers to the task's metrics. One of those that has such a name gets `task_`."""
    own = {f"task_{name}" if name in more else name: x for name, x in evaluated.metrics.items()}
    return replace(evaluated, metrics=own | more)


def _loss_and_score(name: str, evaluated: Evaluated) -> Numbers:
    return {f"{name}_score": _finite(evaluated.score), f"{name}_loss": _finite(evaluated.loss)}


def _finite(value: float) -> float | None:
    return float(value) if isfinite(value) else None


def _on_clients_data(task: OpenTask, name: str, sets: Iterable[Rows], model: Model) -> Evaluated:
    with _reading_clients(f"eval.{name}", "0"):
        return task.evaluate_rows(filter(len, sets), model)


@contextmanager
def _reading_clients(setting: str, off: str) -> Iterator[None]:
    try:
        yield
    except ConfigError as error:
        if not isinstance(error.__cause__, OSError):
            raise
        raise ConfigError(
            f"for `{setting}` the server has to read the clients' samples, but {error.what}",
            f"copy the data to its host, or give `{setting}: {off}`",
        ) from error


def _with_clients(
    evaluated: Evaluated, task: OpenTask, condition: Condition, model: Model
) -> Evaluated:
    """Add the scores on the clients' own test sets, if they have any."""
    settings, sizes = condition.eval, list[int]()

    def test_sets() -> Iterator[Rows]:  # lazily, as only a few datasets are open at a time
        for rows in map(task.held_out, condition.nodes):
            sizes.append(len(rows))
            if len(rows):
                yield rows

    try:
        if not settings.held_out and not len(task.held_out(condition.nodes[0])):
            return evaluated
        found = task.score_each(test_sets(), model)
    except ConfigError as error:
        if not isinstance(error.__cause__, OSError):
            raise
        warn_user(
            "`held_out` is that of the models that clients were last sent, as with"
            " `eval.held_out_after: assignment`, because the server can't read their test"
            f" sets: {error.what}",
            TaskWarning,
        )
        return evaluated
    scores = np.full(len(sizes), np.nan)
    scores[np.flatnonzero(sizes)] = found
    each = [*map(_finite, scores.tolist())] if settings.per_client else None
    return replace(_with(evaluated, _summary(task, condition, scores, sizes)), client_scores=each)
