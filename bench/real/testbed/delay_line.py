"""Gives packets the time that a long line takes, on kernels without `tc netem`.

    python -m bench.real.testbed.delay_line MS...

It runs in the router's namespace, with the round trip of each host's line. Host n has the net
10.78.n.0, and the router sends its packets into the device `late<n>`. They come back after half
the round trips of their sender and receiver. It ends when its input is closed.
"""

import fcntl
import os
import select
import struct
import sys
from collections.abc import Sequence
from heapq import heappop, heappush
from itertools import count
from time import monotonic

TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x1, 0x1000
RECEIVER = 18
"""Place of the third byte of the receiver's address in an IPv4 header."""


def open_device(name: str) -> int:
    device = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", name.encode(), IFF_TUN | IFF_NO_PI))
    return device


def delay_packets(round_trips_ms: Sequence[float]) -> None:
    senders = {open_device(f"late{host}"): host for host in range(len(round_trips_ms))}
    print("ready", flush=True)
    held: list[tuple[float, int, int, bytes]] = []
    serials, stdin = count(), sys.stdin.fileno()
    while True:
        while held and held[0][0] <= monotonic():
            _, _, device, packet = heappop(held)
            os.write(device, packet)
        pause = max(0.0, held[0][0] - monotonic()) if held else None
        for device in select.select([stdin, *senders], [], [], pause)[0]:
            if device == stdin:
                return
            packet = os.read(device, 1 << 16)
            if packet[0] >> 4 == 4:
                both_ms = round_trips_ms[senders[device]] + round_trips_ms[packet[RECEIVER]]
                heappush(held, (monotonic() + both_ms / 2000, next(serials), device, packet))


if __name__ == "__main__":
    delay_packets([float(word) for word in sys.argv[1:]])
