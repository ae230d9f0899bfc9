"""Brokers: they start in time or fail with a remedy, and leave no process behind."""

import os
import signal
import socket
import subprocess
import sys
from pathlib import Path
from time import monotonic

import psutil
import pytest

from flame.config.condition import Limits
from flame.real.brokers import broker as broker_module
from flame.real.brokers.broker import (
    BrokerError,
    ExternalBroker,
    PrivateBroker,
    mosquitto_configuration,
    open_broker,
)
from flame.real.transport.broker_probe import largest_packet, probe
from flame.real.transport.credentials import ANONYMOUS, Access
from tests.limited import limited_broker
from tests.waiting import EVENT_S, wait_until

KINDS = [
    pytest.param("embedded", marks=pytest.mark.real),
    pytest.param(
        "mosquitto",
        marks=[
            pytest.mark.real,
            pytest.mark.skipif(
                not broker_module.find_mosquitto(),
                reason="mosquitto isn't installed (apt-get install mosquitto)",
            ),
        ],
    ),
]


def opened(kind: str, folder: Path, group: int | None = None) -> PrivateBroker:
    made = open_broker(kind, folder, Limits(), group)
    assert isinstance(made, PrivateBroker)
    return made


def family(pid: int) -> list[psutil.Process]:
    process = psutil.Process(pid)
    return [process, *process.children(recursive=True)]


def gone(processes: list[psutil.Process]) -> bool:
    return not psutil.wait_procs(processes, timeout=0.01)[1] or all(
        not process.is_running() or process.status() == psutil.STATUS_ZOMBIE
        for process in processes
    )


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
def test_a_private_broker_starts_answers_restarts_on_its_port_and_stops(
    kind: str, tmp_path: Path
) -> None:
    made = opened(kind, tmp_path / "run")
    assert (made.alive(), made.pid) == (False, None)
    made.start(EVENT_S)
    port, first = made.port, made.pid
    assert made.alive()
    assert first is not None
    probe(made.host, port, EVENT_S)
    processes = family(first)
    os.kill(first, signal.SIGKILL)
    wait_until(lambda: not made.alive())
    made.restart(EVENT_S)
    assert (made.port, made.alive()) == (port, True)
    assert made.pid != first
    probe(made.host, port, EVENT_S)
    assert gone(processes)
    processes = family(made.pid or 0)
    made.stop()
    assert gone(processes)
    assert (made.alive(), made.pid) == (False, None)
    made.stop()


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
def test_a_private_broker_admits_only_its_password_and_stores_none(
    kind: str, tmp_path: Path
) -> None:
    own = Access(password="made-up-word")
    made = open_broker(kind, tmp_path / "my run", Limits(), access=own)
    try:
        made.start(EVENT_S)
        probe(made.host, made.port, EVENT_S, access=own)
        for other in (ANONYMOUS, Access(password="another")):
            with pytest.raises(ConnectionError, match="refused the connection"):
                probe(made.host, made.port, EVENT_S, access=other)
        assert all("made-up" not in str(each.cmdline()) for each in family(made.pid or 0))
    finally:
        made.stop()
    assert all(b"made-up" not in file.read_bytes() for file in tmp_path.glob("my run/*"))


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
def test_a_broker_ends_with_its_parent_even_after_sigkill(kind: str, tmp_path: Path) -> None:
    code = (
        "import sys, pathlib, threading; from flame.config.condition import Limits; from"
        " flame.real.brokers.broker import open_broker;b = open_broker(sys.argv[1],"
        " pathlib.Path(sys.argv[2]), Limits()); b.start(100); print(b.pid,"
        " flush=True);threading.Event().wait(3600)"
    )
    parent = subprocess.Popen(
        [sys.executable, "-c", code, kind, str(tmp_path)], stdout=subprocess.PIPE, text=True
    )
    assert parent.stdout is not None
    processes = family(int(parent.stdout.readline()))
    parent.kill()
    parent.wait(EVENT_S)
    parent.stdout.close()
    wait_until(lambda: gone(processes))


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
def test_a_broker_joins_the_group_of_the_run(kind: str, tmp_path: Path) -> None:
    with subprocess.Popen(
        [sys.executable, "-c", "input()"], stdin=subprocess.PIPE, process_group=0
    ) as leader:
        made = opened(kind, tmp_path, leader.pid)
        made.start(EVENT_S)
        assert {os.getpgid(process.pid) for process in family(made.pid or 0)} == {leader.pid}
        processes = family(made.pid or 0)
        os.killpg(leader.pid, signal.SIGTERM)
        wait_until(lambda: not made.alive() and gone(processes))
        made.stop()


@pytest.mark.parametrize("kind", KINDS)
def test_a_used_port_is_an_error_with_a_remedy(kind: str, tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as other:
        made = opened(kind, tmp_path)
        made.port = other.getsockname()[1]
        start = monotonic()
        with pytest.raises(BrokerError, match=rf"{made.port}(.|\n)*hint:"):
            made.start(0.3)
        assert monotonic() - start < EVENT_S
    assert not made.alive()


def test_no_system_hands_out_the_port_of_a_broker() -> None:
    """Linux begins at 32768, Windows and macOS at 49152."""
    assert all(1024 <= broker_module._free_port() < 32768 for _ in range(20))


def test_without_a_free_port_the_remedy_is_named(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with socket.create_server(("127.0.0.1", 0)) as other:
        monkeypatch.setattr(broker_module, "PORTS", [other.getsockname()[1]])
        with pytest.raises(BrokerError, match=r"no port .* is free(.|\n)*HOST:PORT"):
            opened("embedded", tmp_path).start(EVENT_S)


@pytest.mark.slow
def test_a_broker_that_ends_at_once_is_reported_with_its_log(tmp_path: Path) -> None:
    made = PrivateBroker(
        "broken",
        lambda port: [sys.executable, "-c", f"raise SystemExit('no port {port} for me')"],
        tmp_path,
    )
    with pytest.raises(BrokerError, match=r"broken(.|\n)*no port \d+ for me"):
        made.start(EVENT_S)
    assert not made.alive()


def test_a_broker_that_never_answers_is_ended_in_time(tmp_path: Path) -> None:
    made = PrivateBroker("silent", lambda port: [sys.executable, "-c", "input()"], tmp_path)
    start = monotonic()
    with pytest.raises(BrokerError, match=r"0\.3 s(.|\n)*broker\.log"):
        made.start(0.3)
    assert monotonic() - start < EVENT_S
    assert not made.alive()


def test_without_mosquitto_the_remedy_is_named(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(broker_module, "MOSQUITTO_PATHS", str(tmp_path))
    with pytest.raises(BrokerError, match=r"apt-get install mosquitto.*--broker embedded"):
        open_broker("mosquitto", tmp_path, Limits())


def test_mosquittos_sessions_expire_and_its_limits_follow_the_chunks() -> None:
    text = mosquitto_configuration(1999, Limits(session_expiry_s=3601, chunk_bytes=8 << 20))
    assert "listener 1999 127.0.0.1\n" in text
    assert "persistent_client_expiration 2h\n" in text
    assert f"max_packet_size {10 << 20}\n" in text


@pytest.mark.parametrize("spec", ["", "rabbit", "host:", ":1883", "host:0", "host:99999", "host:x"])
def test_an_invalid_address_is_refused_with_examples(spec: str, tmp_path: Path) -> None:
    with pytest.raises(BrokerError, match=r"hint: .*embedded.*HOST:PORT"):
        open_broker(spec, tmp_path, Limits())


def test_an_address_is_parsed(tmp_path: Path) -> None:
    assert open_broker("example.org:1883", tmp_path, Limits()) == ExternalBroker(
        "example.org", 1883
    )
    assert open_broker("[::1]:1884", tmp_path, Limits()) == ExternalBroker("::1", 1884)


@pytest.mark.slow
@pytest.mark.real
def test_an_external_broker_is_only_probed(tmp_path: Path) -> None:
    made = opened("embedded", tmp_path)
    made.start(EVENT_S)
    external = open_broker(f"{made.host}:{made.port}", tmp_path, Limits())
    external.start(EVENT_S)
    wait_until(external.alive)
    assert external.pid is None
    external.stop()
    assert made.alive()
    with pytest.raises(BrokerError, match="restart"):
        external.restart()
    made.stop()
    assert not external.alive()
    with pytest.raises(BrokerError, match=rf"{made.host}:{made.port}.*refused\nhint: "):
        external.start(EVENT_S)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("answer", "says"),
    [
        (b"HTTP/1.1 400 Bad Request", "HTTP"),
        (b"", "closed"),
        (b"\x20\x02\x00\x05", "Not authorized"),
    ],
)
def test_the_probe_recognises_something_else_than_a_broker(answer: bytes, says: str) -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        client = subprocess.Popen(
            [
                sys.executable,
                "-c",
                (
                    "from flame.real.transport.broker_probe import probe; probe('127.0.0.1',"
                    f" {server.getsockname()[1]}, {EVENT_S})"
                ),
            ],
            stderr=subprocess.PIPE,
            text=True,
        )
        with server.accept()[0] as connection:
            connection.recv(100)
            connection.sendall(answer)
        assert says in client.communicate(timeout=EVENT_S)[1]


@pytest.mark.parametrize(
    ("limit", "largest"), [(1 << 21, 1 << 20), (1 << 17, 1 << 16), (3000, 2048), (500, 0)]
)
def test_the_packet_limit_of_a_broker_is_found(limit: int, largest: int) -> None:
    with limited_broker(limit) as port:
        assert largest_packet("127.0.0.1", port, EVENT_S, 1 << 20) == largest


@pytest.mark.parametrize(("limit", "largest"), [(1 << 21, 1 << 20), (3000, 2048)])
def test_the_probe_knows_its_own_packets(limit: int, largest: int) -> None:
    with limited_broker(limit, drops=True, repeats=True) as port:
        assert largest_packet("127.0.0.1", port, EVENT_S, 1 << 20) == largest


@pytest.mark.slow
@pytest.mark.parametrize(("drops", "largest"), [(False, 16_384), (True, 2048)])
def test_a_late_packet_is_told_from_a_dropped_one(drops: bool, largest: int) -> None:
    """The large packets take longer than a small one may."""
    with limited_broker(3000 if drops else 1 << 20, drops=drops, rate=9000) as port:
        assert largest_packet("127.0.0.1", port, 1.5, 16_384) == largest
