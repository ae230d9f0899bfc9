"""The setting `hardware`: which client has which device.

Devices belong to the condition and not to the seed, so all seeds and baselines have the same ones.
"""

from bisect import bisect_right
from collections.abc import Sequence
from itertools import accumulate, count
from math import gcd
from typing import Annotated, Any

from pydantic import AfterValidator, BeforeValidator, PositiveFloat

from flame.errors import Misfit
from flame.hardware.device import DeviceGroup, DeviceModel
from flame.policies.policy import Frozen

GOLDEN = 0.6180339887498949


class HardwareEntry(Frozen):
    """One entry of `hardware`. A name or a path alone stands for `{device: ...}`.

    device: the name of a device that comes with flame, or the path of a file.
    share: its weight among the entries. Without shares, clients get the entries in turn.
    memory_gb: replaces the memory that the device leaves to training.
    """

    device: str
    share: PositiveFloat | None = None
    memory_gb: PositiveFloat | None = None


def _spelled_out(value: Any) -> Any:
    entries = value if isinstance(value, list | tuple) else [value]
    is_written = (dict, HardwareEntry)
    return tuple(
        entry if isinstance(entry, is_written) else {"device": _as_text(entry)} for entry in entries
    )


def _as_text(device: Any) -> Any:
    return device.__fspath__() if hasattr(device, "__fspath__") else device


def _checked(entries: tuple[HardwareEntry, ...]) -> tuple[HardwareEntry, ...]:
    if not entries:
        raise Misfit("`hardware` is an empty list", "name a device, such as `raspberry_pi_5`")
    if len({entry.share is None for entry in entries}) > 1:
        raise Misfit("only some entries of `hardware` have a `share`", "give all one, or none")
    return entries


Hardware = Annotated[
    tuple[HardwareEntry, ...],
    BeforeValidator(_spelled_out, json_schema_input_type=str | list[str | HardwareEntry]),
    AfterValidator(_checked),
]


class DeviceFleet:
    """The devices of so many clients. groups: what each of the entries names."""

    def __init__(
        self, entries: Sequence[HardwareEntry], groups: Sequence[DeviceGroup], clients: int
    ) -> None:
        self._in_turn: list[tuple[DeviceGroup, _ByShares]] = []
        if entries[0].share is None:
            for place, group in enumerate(groups):
                owners = len(range(place, clients, len(groups)))
                self._in_turn.append((group, _ByShares([each.share for each in group], owners)))
            return
        shares = [
            (entry.share or 0.0) * device.share / sum(each.share for each in group)
            for entry, group in zip(entries, groups, strict=True)
            for device in group
        ]
        devices = tuple(device for group in groups for device in group)
        self._in_turn.append((devices, _ByShares(shares, clients)))

    def device(self, client: int) -> DeviceModel:
        """Return the device of the client with this number."""
        number, turn = divmod(client, len(self._in_turn))
        devices, dealer = self._in_turn[turn]
        return devices[dealer.place(number)]


class _ByShares:
    """Gives each share its number of clients, to within one, and spreads them over all numbers."""

    def __init__(self, shares: Sequence[float], clients: int) -> None:
        self._clients = max(clients, 1)
        self._ends = [*accumulate(shares)]
        strides = count(max(1, round(GOLDEN * self._clients)))
        self._stride = next(stride for stride in strides if gcd(stride, self._clients) == 1)

    def place(self, client: int) -> int:
        rank = client * self._stride % self._clients
        return bisect_right(self._ends, (rank + 0.5) / self._clients * self._ends[-1])
