"""The modelled network."""

from typing import Annotated, Self

from pydantic import Field, NonNegativeFloat, PositiveFloat, model_validator

from flame.config.fleet.faults import LONGEST_S, Direction
from flame.config.fleet.link_trace_format import TraceFormat
from flame.core.time import seconds
from flame.errors import Misfit
from flame.policies.policy import Frozen

Mbit = Annotated[float, Field(ge=1e-6, le=1e9)]


class Wan(Frozen):
    """Modelled network between the server and each client; by default it takes no time.

    The server's link is shared max-min fairly. Transfers get equal rates, and what a slow client
    can't use goes to the others. Of a transfer that follows a trace, it sees only the mean rates
    between tenfold changes. So give long outages, such as a satellite's, as `availability`. A
    client then spends no sending watts during them either.

    of_devices: whether each client is also limited to its bandwidth in `delays.registry`.
    down_trace, up_trace: the bandwidth over time instead, from a file, a folder of files, or a list
        of these (docs/devices.md#links-that-follow-a-trace). Clients get the files in turn.
    down_format, up_format: the columns and units of these traces, if their headers leave a doubt,
        such as `{time: timestamp, time_unit: ms, rate: DL_bitrate, rate_unit: kbit/s}`.
    trace_offset_s: client i begins i times so many seconds into its trace.
    server_down_mbit, server_up_mbit: the bandwidth that all downloads, and all uploads, share at
        the server (docs/devices.md#the-servers-link); None for unlimited.
    seconds: the latency of one way, in seconds.
    down_mbit: the download bandwidth of each client in Mbit/s; None for unlimited. Of a list,
        clients get the entries in turn.
    up_mbit: the upload bandwidth of each client in Mbit/s, or a list of them.
    """

    seconds: NonNegativeFloat = 0.0
    down_mbit: PositiveFloat | tuple[PositiveFloat, ...] | None = None
    up_mbit: PositiveFloat | tuple[PositiveFloat, ...] | None = None
    of_devices: bool = False
    down_trace: str | tuple[str, ...] | None = None
    up_trace: str | tuple[str, ...] | None = None
    down_format: TraceFormat | None = None
    up_format: TraceFormat | None = None
    trace_offset_s: Annotated[float, Field(ge=0, le=LONGEST_S)] = 0.0
    server_down_mbit: Mbit | None = None
    server_up_mbit: Mbit | None = None

    @model_validator(mode="after")
    def _check_links(self) -> Self:
        for name in ("down_mbit", "up_mbit"):
            if getattr(self, name) == ():
                raise Misfit(f"`{name}` is empty", "give a bandwidth in Mbit/s, or several")
        for way, trace in self.traces.items():
            if not trace or "" in tuple(trace):
                raise Misfit(f"`{way}_trace` is empty", "name a file or a folder, or give `null`")
            if getattr(self, f"{way}_mbit") is not None:
                raise Misfit(
                    f"`{way}_trace` and `{way}_mbit` both give the bandwidth of a client's link",
                    "remove one of them with `null`",
                )
            if self.of_devices:
                raise Misfit(
                    f"`{way}_trace` and `of_devices` both give the bandwidth of a client's link",
                    "remove one of them",
                )
        for name, given in (("down", self.down_format), ("up", self.up_format)):
            if given is not None and name not in self.traces:
                raise Misfit(f"`{name}_format` has no effect without `{name}_trace`", "remove it")
        if self.trace_offset_s and not self.traces:
            raise Misfit(
                "`trace_offset_s` has no effect without `down_trace` or `up_trace`", "remove it"
            )
        return self

    @property
    def traces(self) -> dict[Direction, str | tuple[str, ...]]:
        """The paths of the directions that follow traces."""
        both: dict[Direction, str | tuple[str, ...] | None]
        both = {"down": self.down_trace, "up": self.up_trace}
        return {way: paths for way, paths in both.items() if paths is not None}

    @property
    def server_mbits(self) -> dict[Direction, float]:
        """The limits of the directions in which the server has one."""
        both: dict[Direction, float | None]
        both = {"down": self.server_down_mbit, "up": self.server_up_mbit}
        return {way: mbit for way, mbit in both.items() if mbit is not None}

    @property
    def varies(self) -> bool:
        """Whether the time of a transfer depends on when it begins."""
        return bool(self.traces or self.server_mbits)

    def trace_format(self, way: Direction) -> TraceFormat:
        return (self.down_format if way == "down" else self.up_format) or TraceFormat()

    def mbit(self, way: Direction, client: int = 0) -> float | None:
        """Return the constant bandwidth of the client with this number."""
        given = self.down_mbit if way == "down" else self.up_mbit
        return given[client % len(given)] if isinstance(given, tuple) else given

    def down(self, size: int) -> int:
        """Return the ns that a payload of `size` bytes takes to a client."""
        return self._leg(size, self.mbit("down"))

    def up(self, size: int) -> int:
        """Return the ns that a payload of `size` bytes takes to the server."""
        return self._leg(size, self.mbit("up"))

    def _leg(self, size: int, mbit: float | None) -> int:
        return seconds(self.seconds) + (0 if mbit is None else transfer_ns(size, mbit))


def transfer_ns(size: int, mbit: float) -> int:
    return round(size * 8_000 / mbit)
