"""What an algorithm knows of its clients' devices, and of their work. All times are virtual."""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Protocol

from flame.core.tensor import Tensor
from flame.hardware.message_forms import MessageForm
from flame.system.attribute_hints import ListsMembers


@dataclass(frozen=True, slots=True)
class ClientProfile(ListsMembers):
    """One client, as the condition models it. Speeds and links that vary have their usual values.

    samples: the number of its training samples that have arrived.
    steps: its local steps, unless a message gives others.
    step_s: the mean time of one of these, as a plain step of the whole model takes it.
    device: the name of its `hardware`; None without that.
    memory_gb: what training may use there; None for no limit.
    down_mbit, up_mbit: the bandwidth of its link; None for no limit.
    latency_s: of one way.
    """

    samples: int
    steps: int
    step_s: float
    device: str | None
    memory_gb: float | None
    down_mbit: float | None
    up_mbit: float | None
    latency_s: float


@dataclass(frozen=True, slots=True)
class MessageCost(ListsMembers):
    """The seconds that a message would take on a client: download, work, upload, and all three.

    joules: what the client spends in that time; None without watts.
    flops, peak_bytes: of its work, and the memory that this needs; None unless the run counts them.
    fits: whether the client's device has that memory.
    down_s: the seconds of the download.
    work_s: the seconds of the work.
    up_s: the seconds of the upload.
    total_s: their sum.
    """

    down_s: float
    work_s: float
    up_s: float
    total_s: float
    joules: float | None = None
    flops: float | None = None
    peak_bytes: int | None = None
    fits: bool = True


@dataclass(frozen=True, slots=True)
class Offer:
    """A message whose work is to be priced.

    form, pack: return its form, and its tensors as they travel. Most runs need neither.
    steps, work, scales_flops: as it declares them.
    is_sent: False if `server.cost` only asks. is_default: whether it was given no message.
    """

    form: Callable[[], MessageForm]
    pack: Callable[[], dict[str, Tensor]]
    version: int
    stamp: int
    steps: int | None
    work: float
    scales_flops: bool
    is_sent: bool = False
    is_default: bool = False


@dataclass(frozen=True, slots=True)
class Job:
    """The work of a client on one message, as `schedule` sees it.

    client: its number.
    version, sent_s: the server's version and the time when it was sent the message.
    steps: the local steps that it was asked for.
    duration_s: from the message until the reply had arrived; None while the client works.
    samples, loss: as the reply reports them; None while the client works.
    """

    client: int
    version: int
    sent_s: float
    steps: int
    duration_s: float | None = None
    samples: int | None = None
    loss: float | None = None
    id: int = field(default=0, repr=False)


class ClientModels(Protocol):
    """The modelled clients of a condition (`flame.fleet.message_costs`)."""

    def profile(self, client: int, stamp: int) -> ClientProfile: ...

    def cost(self, client: int, sizes: tuple[int, int], offer: Offer) -> MessageCost: ...
