"""A broker that flame didn't start counts as lost only if the run needs it and lacks it."""

import socket
from contextlib import suppress
from socketserver import BaseRequestHandler, ThreadingTCPServer
from threading import Event, Thread

import pytest

from flame.config.condition import Limits
from flame.launch.folder.stop_requests import request_stop
from flame.real.brokers.broker import open_broker
from flame.real.processes import run_monitor
from tests.waiting import EVENT_S

from .support import ASYNC, Harm, condition, cycles, kill_worker, run_for_real, simulate

pytestmark = [pytest.mark.real, pytest.mark.slow]

WITHOUT_RESTARTS = condition(ASYNC, limits={"respawns": 0})


@pytest.fixture
def broker(tmp_path):
    made = open_broker("embedded", tmp_path / "broker", Limits())
    made.start(EVENT_S)
    yield made
    made.stop()


def forward(source, sink):
    with suppress(OSError):
        while data := source.recv(1 << 16):
            sink.sendall(data)
        sink.shutdown(socket.SHUT_WR)


@pytest.fixture
def line(broker):
    """The address of a line to the broker, and a function after which it takes no connection."""
    is_full = Event()

    class Line(BaseRequestHandler):
        def handle(self):
            if not is_full.is_set():
                with socket.create_connection((broker.host, broker.port)) as far:
                    Thread(target=forward, args=(far, self.request), daemon=True).start()
                    forward(self.request, far)

    with ThreadingTCPServer(("127.0.0.1", 0), Line) as server:
        Thread(target=server.serve_forever, daemon=True).start()
        yield f"127.0.0.1:{server.server_address[1]}", is_full.set
        server.shutdown()


def test_a_run_goes_on_while_its_broker_takes_no_new_connection(line, tmp_path):
    """On a full line, a new connection can take longer than the launcher waits for it."""
    address, fill = line
    ui = Harm(tmp_path, 1, lambda path: fill())
    real = run_for_real(WITHOUT_RESTARTS, tmp_path, ui, broker=address)
    assert ui.done
    assert real.verdict == "COMPLETED", real.reason
    assert cycles(real) == cycles(simulate(WITHOUT_RESTARTS, tmp_path))


def test_the_broker_is_named_if_a_restarted_worker_cannot_connect(line, tmp_path, monkeypatch):
    monkeypatch.setattr(run_monitor, "END_WAIT_S", 1.0)  # that worker can't hear of the end
    address, fill = line

    class Stopping(Harm):
        def noted(self, text):
            super().noted(text)
            if "doesn't respond" in text:
                request_stop(self.path, "it was named")

    ui = Stopping(tmp_path, 1, lambda path: (fill(), kill_worker(path)))
    run_for_real(condition(ASYNC, stop={"cycles": 1000}), tmp_path, ui, broker=address)
    assert f"the broker at {address} doesn't respond" in ui.notes


def test_a_run_ends_when_its_broker_is_gone(broker, tmp_path, monkeypatch):
    monkeypatch.setattr(run_monitor, "END_WAIT_S", 1.0)  # no worker can hear of the end
    ui, address = Harm(tmp_path, 1, lambda path: broker.stop()), f"{broker.host}:{broker.port}"
    endless = condition(ASYNC, limits={"respawns": 0}, stop={"cycles": 100_000})
    real = run_for_real(endless, tmp_path, ui, broker=address)
    assert real.verdict == "CRASH"
    assert f"the broker at {address}" in real.reason
