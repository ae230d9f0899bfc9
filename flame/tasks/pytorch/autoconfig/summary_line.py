"""The line that says what a run trains and scores."""

from flame.tasks.pytorch.evaluation.criteria import Binary, Classes, Criterion
from flame.tasks.pytorch.model import Model, returned_loss
from flame.tasks.pytorch.nested_tensors import name_of


def summary_of(model: Model, parameters: int, score: str = "accuracy") -> str:
    """score: its name."""
    trained = f"trains {parameters} parameters on {_loss(model)}"
    if model.reduction:
        trained += f", {model.reduction.name}"
    if model.loss_in_training:
        trained += " (also the test loss comes from training mode)"
    parts = [trained, f"scores {_score(model, score)}"]
    if names := model.shared_buffers:
        more = f" and {len(names) - 1} more" if len(names) > 1 else ""
        parts.append(f"also merges `{names[0]}`{more}")
    return "; ".join(parts)


def _loss(model: Model) -> str:
    if model.loss is returned_loss:
        return "the loss that the model returns"
    if model.loss is not None:
        return "the task's `loss`"
    if isinstance(model.criterion, Classes):
        return "cross-entropy"
    return "binary cross-entropy" if isinstance(model.criterion, Binary) else "squared error"


def _score(model: Model, name: str) -> str:
    criterion = model.criterion
    if model.metrics:
        return f"`{name}` of the task's `metrics`"
    own = f"`{name}` of the task's `meters`" if model.meters else None
    if criterion is None:
        return own or "the negative loss"
    source = name_of(model.prediction) if model.prediction else "the model's output"
    if isinstance(criterion, Classes | Binary):
        source = f"the {'probabilities' if criterion.probabilities else 'logits'} in {source}"
    text = f"{own or _default_score(criterion)}, from {source}"
    if criterion.ignored:
        text += f", without the label {', '.join(map(str, criterion.ignored[:8]))}"
    return text


def _default_score(criterion: Criterion) -> str:
    if isinstance(criterion, Classes):
        if criterion.shifted:
            return "accuracy by next token"
        return "accuracy by position" if criterion.dense else "accuracy by sample"
    return "accuracy by output (yes or no)" if isinstance(criterion, Binary) else "r2"
