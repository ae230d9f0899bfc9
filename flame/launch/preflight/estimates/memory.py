"""Estimates how much memory the state machines of a run need at most.

Each client of a real run keeps the weights that it was last sent; those of a simulation share the
few versions that still count. The pool of a bin keeps its uploads, and each slot has weights and an
upload at both ends. A job of forward gradients holds all its probes at once.
"""

from collections.abc import Sequence
from math import ceil

from flame.config.condition import Condition
from flame.launch.preflight.estimates.measurements import MachineResources
from flame.methods.forward_gradient import ForwardGradient
from flame.methods.forward_gradient.perturb import Guided, Split
from flame.policies.class_ancestry import acting_type
from flame.policies.commit import Cap, PoolSize
from flame.runtime.compute.pool import AHEAD_BYTES
from flame.runtime.idle_client_weights import reach_of
from flame.runtime.storage.memory_spill import IN_RAM, VERSIONS
from flame.system.cores_and_memory import peak_memory

CLIENT, TRACED = 1 << 10, 30 << 10
"""Bytes for a client, and for one with an availability trace."""
CYCLES = 60
"""Assumed cycles of a bin without a cap, as in FwdLLM."""
BESIDE_PROBES = 6
"""Vectors for the moved weights and for the estimate, each in float64 and rounded."""
BOOKS_BYTES = 64 << 20
"""Memory of a simulation for journal and telemetry."""


def bytes_held(condition: Condition, vector: int, *, real: bool = False) -> int:
    """Return the estimate in bytes. vector: size of theta."""
    sizes, clients = condition.possible_sizes, condition.clients
    slots = min(max(each.concurrency for each in sizes), clients)
    if real:
        vectors = clients + 5 * slots
    else:
        vectors = 2 * versions_held(condition) + min(slots, AHEAD_BYTES // max(vector, 1))
    vectors += probe_vectors(condition)
    each = CLIENT if condition.availability.trace == "syn_0" else TRACED
    memory = min(IN_RAM, VERSIONS * clients * vector) if condition.remembers else 0
    return clients * each + (vectors + most_uploads(condition)) * vector + memory


def probe_vectors(condition: Condition) -> int:
    """Return the memory that a job needs for its probes, as a multiple of theta's in float32."""
    if not isinstance(condition.method, ForwardGradient):
        return 0
    perturb = condition.method.perturb
    inner = perturb.of if isinstance(perturb, Split) else perturb
    drawn = inner.candidates if isinstance(inner, Guided) else inner.measured_probes or 1
    width = 1 if getattr(perturb, "distribution", None) == "gaussian16" else 2
    copies = 2 if isinstance(perturb, Guided | Split) else 1  # they multiply all probes at once
    return drawn * width * copies + BESIDE_PROBES


def versions_held(condition: Condition) -> int:
    """Return about how many models the clients of a simulation have between them."""
    if reach_of(condition):  # each has computed its own
        return int(min(condition.clients, (reach_of(condition) + 1) * condition.concurrency))
    return min(condition.clients, 2 * ceil(condition.concurrency / condition.buffer_size))


def most_uploads(condition: Condition) -> int:
    """Return the maximum number of uploads in the pool of a bin."""
    goal, most = max(sizes.goal for sizes in condition.possible_sizes), []
    for rule in condition.commit:
        if isinstance(rule, PoolSize):
            most.append(rule.n + goal - 1)
        elif acting_type(rule) in ("cap", "agg_goal"):
            most.append(goal * (rule.max if isinstance(rule, Cap) else 1))
    return min(most, default=CYCLES * goal)


def memory_of_run(machine: MachineResources) -> int:
    """Return the bytes that the largest simulation needs."""
    return max(machine.needed, peak_memory()) + machine.held + BOOKS_BYTES


def room_for_runs(conditions: Sequence[Condition], machine: MachineResources) -> int:
    """Return how many of these simulations this machine can run at once."""
    cores = machine.cores // max(condition.threads for condition in conditions)
    return max(1, min(len(conditions), cores, machine.available // memory_of_run(machine)))
