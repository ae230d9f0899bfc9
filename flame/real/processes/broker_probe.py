"""`flame probe`: tests a broker, and the hosts that can reach it.

    trip      round-trip time of a small message, median
    carries   the rates from and to the broker (`measure_rates`)
    packets   whether the broker takes the largest ones of a run
    answer    for each host that runs `flame probe --answer`: versions, devices, digests of data and
              model, clock difference

The clock difference is (its time - the middle between sending and receiving), as in NTP; its error
is half the round trip. Runs don't need it, but it helps to compare logs.
"""

import os
import socket
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import asdict, dataclass, field
from functools import partial
from itertools import zip_longest
from secrets import token_bytes, token_hex
from statistics import median
from time import monotonic, time_ns
from typing import Annotated, Any, NamedTuple, cast

import orjson
from pydantic import AfterValidator, Field, TypeAdapter, ValidationError

from flame.config.sections import Limits
from flame.core.time import in_seconds
from flame.errors import ConfigError
from flame.folders import data_folder
from flame.real.processes.broker_connection import BrokerAddress, BrokerConnection, parse_broker
from flame.real.transport.broker_probe import largest_packet
from flame.real.transport.topics import Topics, check_level
from flame.runtime.storage.run_files import libraries
from flame.system.cores_and_memory import usable_cores
from flame.system.flame_source import code_digest

TRIPS = 20
WAIT_S = 5.0
LISTEN_S = 3.0
PACKET_S = 20.0
"""The largest packet is tried if it should return within this time."""
NAGLE_S = 0.035
"""A message that is so much slower than its acknowledgement has been held back by the broker."""
LONGEST = 500
"""Characters of a line about another host."""

Number = Annotated[int, Field(ge=0, lt=1 << 63)]
"""What JSON can carry both ways."""


@dataclass(frozen=True, slots=True)
class HostQuery:
    """Asks every host to answer. back: where to."""

    number: Number
    back: Annotated[str, AfterValidator(partial(check_level, "host"))]


@dataclass(frozen=True, slots=True)
class HostReport:
    """What a host says about itself.

    asked: number of the question.
    clock: its wall clock, in ns.
    data, model: digests, by name.
    """

    asked: Number
    host: str
    code: str
    libraries: dict[str, str]
    devices: list[str]
    clock: Number
    data: dict[str, str] = field(default_factory=dict)
    model: dict[str, str] = field(default_factory=dict)


ADAPTERS: dict[type, TypeAdapter[Any]] = {
    kind: TypeAdapter(kind) for kind in (HostQuery, HostReport)
}


def read[Message: (HostQuery, HostReport)](kind: type[Message], payload: bytes) -> Message | None:
    """Parse a message. Returns None for anything else. Fields of other versions are ignored."""
    try:
        return cast(Message, ADAPTERS[kind].validate_json(payload))
    except ValidationError:
        return None


class ProbeLine(BrokerConnection):
    """A connection to the other hosts that probe."""

    def __init__(self, broker: str, user: str | None, ca: str | None) -> None:
        address, topics = parse_broker(broker, user, ca), Topics("probe", user)
        self._root, self.name = topics.root, f"{socket.gethostname()}-{os.getpid()}"
        filters = [f"{self._root}/{self.name}", f"{self._root}/all"]
        super().__init__(address, topics, filters, WAIT_S)

    def say(self, to: str, payload: bytes) -> None:
        """Send a message to one host, or to `all`."""
        self.publish(f"{self._root}/{to}", [payload])


def devices() -> list[str]:
    """Return the devices that torch can use here."""
    import torch

    return [
        f"cpu, {usable_cores()} cores",
        *(torch.cuda.get_device_name(number) for number in range(torch.cuda.device_count())),
    ]


def data_digests() -> dict[str, str]:
    """Return the digests of all data sets in `$FLAME_DATA` or ./data."""
    from flame.data.corpora.storage import find, present, read_prepared

    found, folder = dict[str, str](), data_folder()
    for name in present(folder):
        try:
            found[name] = read_prepared(find(name, folder)).digest
        except (ConfigError, OSError) as error:
            found[name] = f"can't be read ({type(error).__name__})"
    return found


def model_digests() -> dict[str, str]:
    """Return the digest of `minilm`, if this machine has it."""
    from flame.tasks.text.pretrained import MINILM, downloaded

    found = downloaded(MINILM)
    return {"minilm": found.digest} if found else {}


def answer(
    broker: str, user: str | None, ca: str | None, for_s: float, say: Callable[[str], None]
) -> None:
    """Answer probes for a while. Raises ConfigError if the broker can't be used."""
    with ProbeLine(broker, user, ca) as line, suppress(KeyboardInterrupt):
        here, data, model = devices(), data_digests(), model_digests()
        until = monotonic() + for_s
        say(f"answering at {broker} for {for_s:g} s; press Ctrl-C to stop")
        while mail := line.hear(until - monotonic()):
            if mail.topic.endswith("/all") and (question := read(HostQuery, mail.payload)):
                mine = HostReport(
                    question.number,
                    socket.gethostname(),
                    code_digest(),
                    libraries(),
                    here,
                    time_ns(),
                    data,
                    model,
                )
                line.say(question.back, orjson.dumps(asdict(mine)))


def probe(broker: str, user: str | None, ca: str | None) -> Iterator[tuple[str, str]]:
    """Measure, ask other hosts, yield (name, finding). Raises ConfigError if the broker can't be
    used.
    """
    with ProbeLine(broker, user, ca) as line:
        trips = [_trip(line, b"x") for _ in range(TRIPS)]
        held_s = median(trips) - in_seconds(line.gauge.round_trip)
        answers = _ask(line)
    host, port, access = address = parse_broker(broker, user, ca)
    largest = partial(largest_packet, host, port, WAIT_S, access=access)
    try:
        rates = measure_rates(address, lambda size: largest(size) == size, WAIT_S)
        packets = _describe_packets(largest, rates)
    except OSError as error:
        raise ConfigError(
            f"the broker at {broker} stopped answering: {error}", "check the line, and try again"
        ) from None
    yield ("broker", broker)
    yield (
        "trip",
        f"{1e3 * median(trips):.2f} ms, {1e3 * min(trips):.2f} to {1e3 * max(trips):.2f} ms"
        f" (n={TRIPS})",
    )
    if held_s > NAGLE_S:
        yield ("", "small messages seem to be held back; mosquitto needs `set_tcp_nodelay true`")
    yield ("carries", f"{_mbit(rates.down)} Mbit/s down, {_mbit(rates.up)} Mbit/s up")
    yield ("packets", packets)
    yield ("here", f"flame {code_digest()}, {', '.join(devices())}")
    digests = {"data": data_digests(), "model": model_digests()}
    for kind, mine in digests.items():
        yield (
            "",
            f"{kind}:"
            f" {', '.join(f'{name} {digest[:12]}' for name, digest in mine.items()) or 'none'}",
        )
    for there, distance, margin in answers:
        same = "the same flame" if there.code == code_digest() else f"another flame, {there.code}"
        lines = [
            f"{same}, {', '.join(there.devices)}, clock {distance:+.4f} s (error {margin:.4f} s)",
            *(
                f"{name} {there.libraries.get(name, '-')} there, {version} here"
                for name, version in libraries().items()
                if there.libraries.get(name) != version
            ),
            *(
                f"{kind}: {', '.join(compare_hosts(digests[kind], theirs)) or 'none here or there'}"
                for kind, theirs in (("data", there.data), ("model", there.model))
            ),
        ]
        for name, text in zip_longest([there.host], lines, fillvalue=""):
            yield (plain(name), plain(text))


def _mbit(rate: float) -> str:
    mbit = 8e-6 * rate
    return f"{mbit:.2g}" if mbit < 9.95 else f"{mbit:.0f}"


def _describe_packets(largest: Callable[[int], int], rates: Rates) -> str:
    wanted = Limits().chunk_bytes
    if wanted / rates.down + wanted / rates.up > PACKET_S:
        return f"those of {wanted >> 20} MiB weren't tried, as the line is slow"
    if (found := largest(wanted)) < wanted:
        return f"limited; add `--set limits.chunk_bytes={found}` to your runs"
    return f"those of {wanted >> 20} MiB pass, which is all that runs need"


def plain(text: str) -> str:
    """Return text of another host without signs that could change the terminal."""
    return "".join(sign if sign.isprintable() else "?" for sign in text[:LONGEST])


def compare_hosts(here: Mapping[str, str], there: Mapping[str, str]) -> Iterator[str]:
    """Say for each name whether both hosts have the same."""
    for name in sorted({*here, *there}):
        if name not in there or name not in here:
            yield f"{name} only {'here' if name in here else 'there'}"
        elif here[name] == there[name]:
            yield f"the same {name}"
        else:
            yield f"another {name} ({there[name][:12]} there, {here[name][:12]} here)"


def _trip(line: ProbeLine, payload: bytes) -> float:
    started = monotonic()
    line.say(line.name, payload)
    while mail := line.hear(started + WAIT_S - monotonic()):
        if mail.payload == payload:  # and not what somebody else has sent
            return monotonic() - started
    raise ConfigError(
        f"a message of {len(payload)} bytes to the broker didn't return within {WAIT_S:g} s",
        "check that its access list lets you read and write (`readwrite`)",
    )


def _ask(line: ProbeLine) -> list[tuple[HostReport, float, float]]:
    """Return the answers, each with its clock difference and the error in seconds."""
    found: dict[str, tuple[HostReport, float, float]] = {}
    for number in range(3):
        sent = time_ns()
        line.say("all", orjson.dumps(HostQuery(number, line.name)))
        until = monotonic() + LISTEN_S / 3
        while mail := line.hear(until - monotonic()):
            there, half = read(HostReport, mail.payload), (time_ns() - sent) // 2
            error = in_seconds(half)
            if there is None or there.asked != number:
                continue
            if there.host not in found or error < found[there.host][2]:
                found[there.host] = (there, in_seconds(there.clock - sent - half), error)
    return list(found.values())


# ---- Measures the rates of this host's line to the broker, each direction by itself.
#
# Up go packets that the broker retains and nobody has subscribed to; a tiny one after each comes
# back, and shows when it was through. Subscribing then brings them down. The amount grows until a
# transfer lasts a while, and its beginning doesn't count, since TCP starts slowly.


PACKETS = 16
SMALLEST, LARGEST = 2 << 10, 512 << 10
"""Bytes of the packets in the first round, and at most."""
MOST_BYTES, MOST_PACKETS = 16 << 20, 512
ENOUGH_S = 2.0
STALL_S = 60.0


class Rates(NamedTuple):
    """In bytes per second."""

    down: float
    up: float


def measure_rates(broker: BrokerAddress, carries: Callable[[int], bool], wait_s: float) -> Rates:
    """carries: whether the broker takes packets of a size. Raises ConfigError."""
    topics, name = Topics("probe", broker.access.user), token_hex(8)
    back = topics.of("from", name)
    stores = [topics.of("to", f"{name}-{number}") for number in range(PACKETS)]
    with BrokerConnection(broker, topics, [back], wait_s) as line:
        try:
            size, times = SMALLEST, 1
            while True:
                for store in stores * times:
                    line.publish(store, [token_bytes(size)], retain=True)
                    line.publish(back, [b"x"])
                up, is_enough = _pace(line, times * PACKETS, size)
                if is_enough:
                    break
                if times == 1 and size < LARGEST and carries(4 * size):
                    size *= 4
                else:
                    times *= 2
            times = 1
            while True:
                for store in stores * times:  # each subscription gets the retained packet again
                    line.subscribe(store)
                down, is_enough = _pace(line, times * PACKETS, size)
                if is_enough:
                    return Rates(down, up)
                times *= 2
        finally:
            for store in stores:
                line.publish(store, [b""], retain=True)


def _pace(line: BrokerConnection, count: int, size: int) -> tuple[float, bool]:
    """Wait for packets. Returns the rate after their first quarter, and whether that is final."""
    arrivals = []
    for _ in range(count):
        if (mail := line.hear(STALL_S)) is None:
            raise ConfigError(
                f"no packet of {size} bytes has come through for {STALL_S:g} s",
                "check the line, and that the broker retains messages",
            )
        arrivals.append(mail.at_ns)
    counted = arrivals[count // 4 :]
    seconds = in_seconds(max(1, counted[-1] - counted[0]))
    is_enough = seconds > ENOUGH_S or count * size >= MOST_BYTES or count >= MOST_PACKETS
    return (len(counted) - 1) * size / seconds, is_enough
