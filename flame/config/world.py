"""How a run is carried out.

In the exact tier, nothing here but `unplanned` may change a decision or a bit of the model.
`allow_rounding` and `matmul_precision` give that up on purpose.
"""

import re
from math import inf
from typing import Annotated, Literal, Self

from pydantic import (
    AfterValidator,
    BeforeValidator,
    ByteSize,
    Field,
    NonNegativeInt,
    PositiveFloat,
    TypeAdapter,
    model_validator,
)

from flame.config.fleet.faults import Faults
from flame.core.events import PeerChange
from flame.errors import Misfit, nearest
from flame.policies.policy import Frozen

OWN_BROKERS = ("embedded", "mosquitto")
DEVICE = re.compile(r"cpu|auto|mps|cuda(:(all|\d{1,3}(,\d{1,3})*))?")
RAY = r"ray(://[\w.-]+(:\d{1,5})?)?"
"""An `executor` that is a Ray cluster."""
HOST_PORT = re.compile(r"[^\s:/]+:\d{1,5}|\[[0-9a-fA-F:]+\]:\d{1,5}")


def _check_broker(broker: str) -> str:
    port = int(broker.rpartition(":")[2]) if HOST_PORT.fullmatch(broker) else 0
    if broker not in OWN_BROKERS and not 0 < port < 65536:
        raise Misfit(
            f"unknown broker `{broker}`",
            f"{nearest(broker, OWN_BROKERS)}use `embedded`, `mosquitto`, or the HOST:PORT of a"
            " running one",
        )
    return broker


def _check_user(user: str) -> str:
    if not user or any(sign in user for sign in "/+#"):
        raise Misfit(
            f"`{user}` can't be part of an MQTT topic, as user names must be",
            "use a name without / + #",
        )
    return user


def _check_device(device: str) -> str:
    if not DEVICE.fullmatch(device):
        raise Misfit(
            f"unknown device `{device}`",
            "use `cpu`, `auto`, `mps`, `cuda:N`, `cuda:0,1` or `cuda:all`",
        )
    return device


def _size(text: str) -> int:
    return int(TypeAdapter(ByteSize).validate_python(text))


def _check_blobs(blobs: object) -> str:
    text = str(blobs)
    if not re.fullmatch(r"auto|all|none|0|(?i:\d{1,12}(\.\d+)? ?([kmgt]i?)?b)", text):
        raise Misfit(
            f"`{text}` isn't a budget for tensors",
            "use a size such as `500MB` or `4GiB`, `all` or `none`",
        )
    return text


def _check_pool(pool: object) -> int | str:
    if not re.fullmatch(r"auto|\d{1,6}", str(pool)):
        raise Misfit(f"`{pool}` isn't a number of processes", "use `auto`, or 0 or more")
    return "auto" if pool == "auto" else int(str(pool))


class World(Frozen):
    """How a run is carried out: simulated or for real, and with which resources.

    device: where torch computes: `cpu`, `auto`, or GPUs (`flame.tasks.device`).
    matmul_precision: what `torch.set_float32_matmul_precision` gets in all processes of the run.
        `flame.run` takes it from your script. None leaves torch as it is.
    pin: keep each process of a real run on its own core, as long as there are enough.
    broker: `embedded` (started by the launcher), `mosquitto` (a private one), or HOST:PORT of a
        running one.
    broker_user: user name at the broker; the password comes from the environment.
    broker_ca: certificate authority of the broker, for TLS.
    workers: number of processes that host the clients (real).
    remote: number of workers that join from other hosts (`flame worker`).
    faults: a plan that a real run suffers on purpose, or the mean number of seconds after which
        one of its processes is killed.
    unplanned: clients that a real run lost and got back, for its twin (`flame.twin`).
    twin_of: the id of that real run.
    wait: whether a real run waits for the modelled delays. If not, it keeps their order and takes
        only as long as its computing (exact tier). Planned crashes still come at their wall time,
        which may be after the end of such a run.
    pool: number of compute processes (sim); 0 to compute in the main process; `auto` for as many
        as the work, the cores, the GPUs and the memory make useful.
    executor: `stacked` to compute the gradients of many clients in one call, which helps small
        models; `ray` for the Ray cluster of this host, `ray://HOST` for that of another one; or
        your own executor class (`my_pkg.module:Name`). Stacking helps most with plain SGD and the
        default loss. It switches itself off for your own algorithms, for `streaming`, for models
        with dropout, batch norm or `augment`, and if it would change the rounding.
    allow_rounding: keep `executor: stacked` on where it changes the last bits of an exact run.
    gpus: share of a GPU that Ray gives each computation.
    latency: file of `flame calibrate`, from which a simulation draws latencies; None for none.
    draw: number of the sequence of these draws.
    wire: `roundtrip` also encodes and decodes every message in simulations.
    blobs: disk space for the tensors of journals. A replay computes again what didn't fit. `all`
        keeps every one; `none` keeps none, and turns replays off. `auto` is 64MiB for a simulation
        on this host's CPU, and else 1GiB.
    checkpoint: number of rounds between checkpoints (`flame resume`); 0 for none; None for 1 in
        real runs, and in simulations for one every 5 s or 25 rounds, as far as they take under a
        fortieth of the time. Unless it is 0, a simulation also writes one when it is stopped.
    client_models_gb: disk space for the personal models of clients, up to a quarter of the free
        space. Those that train first get it, and each counts as at least 0.1 MB.
    kind: simulate (`sim`), or run in separate processes over MQTT (`real`).
    prefix_cache: cache the activations below the first trainable parameter of a text model.
    journal: record each step of the run, which a replay needs.
    level: how much telemetry is written.
    """

    kind: Literal["sim", "real"] = "sim"
    device: Annotated[str, AfterValidator(_check_device)] = "cpu"
    matmul_precision: Literal["high", "medium"] | None = None
    broker: Annotated[str, AfterValidator(_check_broker)] = "embedded"
    broker_user: Annotated[str, AfterValidator(_check_user)] | None = None
    broker_ca: str | None = None
    workers: NonNegativeInt = 2
    remote: NonNegativeInt = 0
    pin: bool = False
    faults: PositiveFloat | Faults | None = None
    unplanned: tuple[PeerChange, ...] = ()
    twin_of: str | None = None
    wait: bool = True
    pool: Annotated[int | Literal["auto"], BeforeValidator(_check_pool)] = 0
    executor: Annotated[str, Field(pattern=rf"^([\w.]+:\w+|stacked|{RAY})$")] | None = None
    allow_rounding: bool = False
    gpus: Annotated[float, Field(ge=0)] = 0.0
    prefix_cache: bool = True
    latency: str | None = None
    draw: NonNegativeInt = 0
    wire: Literal["reference", "roundtrip"] = "reference"
    level: Literal["full", "commits", "summary"] = "full"
    journal: bool = True
    blobs: Annotated[str, BeforeValidator(_check_blobs)] = "auto"
    checkpoint: NonNegativeInt | None = None
    client_models_gb: Annotated[float, Field(ge=0)] = 2.0

    @property
    def blob_budget(self) -> float:
        """Bytes of tensors that the run may store."""
        if not self.journal or self.blobs == "none":
            return 0
        return inf if self.blobs == "all" else _size(self.blob_space)

    @property
    def blob_space(self) -> str:
        """`blobs`, with a size for `auto`: a small one where results can be computed again."""
        if self.blobs != "auto":
            return self.blobs
        is_here = self.device == "cpu" and self.executor in (None, "stacked")
        return "64MiB" if self.kind == "sim" and is_here else "1GiB"

    @property
    def names(self) -> list[str]:
        """Names of all workers."""
        return [f"w{number}" for number in range(self.workers + self.remote)]

    @property
    def joining(self) -> list[str]:
        """Names of the workers that join from other hosts: the last ones."""
        return self.names[self.workers :]

    def decides_order(self, tier: str) -> bool:
        """Whether the order of updates comes from real machines, in a condition of this tier."""
        return self.kind == "real" and tier != "exact"

    @model_validator(mode="after")
    def _check(self) -> Self:
        if self.workers + self.remote == 0:
            raise Misfit(
                "there is no worker to host the clients",
                "set `workers` or `remote` to 1 (`--workers 1`)",
            )
        if (self.broker_user or self.broker_ca or self.remote) and self.broker in OWN_BROKERS:
            raise Misfit(
                "users, certificates and remote workers need a broker that other hosts can reach",
                "set `broker` to its address (`--broker HOST:PORT`)",
            )
        if self.pool not in (0, "auto") and self.executor is not None:
            raise Misfit(
                f"`pool` has no effect with `executor: {self.executor}`", "remove one of them"
            )
        if self.allow_rounding and self.executor != "stacked":
            raise Misfit(
                "`allow_rounding` has no effect without `executor: stacked`",
                "set it (`--executor stacked`), or remove `allow_rounding`",
            )
        if self.gpus and not re.fullmatch(RAY, self.executor or ""):
            raise Misfit(
                "`gpus` has no effect without `executor: ray`",
                "set it (`--executor ray`), or remove `gpus`",
            )
        if self.draw and self.latency is None:
            raise Misfit(
                "`draw` has no effect without `latency`",
                "set the file of latencies to draw from (`--latency FILE`)",
            )
        return self
