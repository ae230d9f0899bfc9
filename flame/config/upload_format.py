"""How the uploads of a condition travel."""

from dataclasses import replace

from flame.config.condition import Condition
from flame.core.messages import Payload
from flame.methods.algorithm import Algorithm
from flame.methods.algorithm.wire_format import Wire
from flame.methods.uploads import Uploads
from flame.tasks.surrogate import Surrogate
from flame.tasks.task import Facts


def padding_for(condition: Condition, nbytes: int) -> int:
    """Return what tensors of this size lack, because the surrogate computes only some values."""
    task = condition.task
    if not isinstance(task, Surrogate):
        return 0
    return nbytes * (task.parameters - task.computed) // task.computed


def padded(condition: Condition, payload: Payload) -> Payload:
    """Return a payload with the size that it would have if all values were computed."""
    if not isinstance(condition.task, Surrogate) or payload.padding:
        return payload
    padding = padding_for(condition, payload.nbytes)
    return replace(payload, padding=padding) if padding else payload


def uploads_of(condition: Condition, facts: Facts) -> Uploads:
    """Return what packs and checks uploads, the same for clients and the server."""
    method, payload = condition.method, condition.payload
    if isinstance(method, Algorithm):
        parts = facts.buffers, facts.frozen
        return Wire(method, facts.layout, payload.wire_dtype, None, payload.up, *parts)
    made = Uploads(method, facts.layout, payload.wire_dtype, facts.init.get("buffers"), payload.up)
    if isinstance(condition.task, Surrogate):
        return replace(made, padding=padding_for(condition, made.max_bytes()))
    return made
