import subprocess
import sys
from threading import Event

import numpy as np
import pytest

from flame.system import thread_pool
from flame.system.processes import CAN_FORK
from flame.system.thread_pool import Background
from tests.waiting import COMMAND_S, EVENT_S


@pytest.fixture(autouse=True)
def with_threads(monkeypatch):
    monkeypatch.setattr(thread_pool, "_count", lambda process: 3)


def in_a_thread(function):
    begun = Event()
    call = Background(lambda: (begun.set(), function())[1])
    assert begun.wait(EVENT_S)
    return call.result()


def test_a_failure_reaches_the_caller():
    with pytest.raises(ZeroDivisionError):
        in_a_thread(lambda: 1 / 0)


def test_threads_treat_overflows_as_their_caller_does():
    with np.errstate(over="ignore"):
        assert in_a_thread(lambda: np.geterr()["over"]) == "ignore"


START = """
import os, threading
from flame.system import thread_pool as threads
threads._count = lambda process: 2
"""
IN_A_FORK = """
go, begun = threading.Event(), threading.Event()
parent = os.getpid()
call = threads.Background(lambda: os.getpid() != parent or (begun.set(), go.wait()))
begun.wait()
if not os.fork():
    print(call.result(), threads.Background(lambda: [1, 2]).result(), flush=True)
    os._exit(0)
os.wait()
go.set()
"""
AFTER_THE_MAIN_THREAD = """
def late():
    threading.main_thread().join()
    print(True, threads.Background(lambda: [1, 2]).result())
threading.Thread(target=late).start()
"""


@pytest.mark.parametrize("program", [AFTER_THE_MAIN_THREAD, *[IN_A_FORK] * CAN_FORK])
def test_a_process_that_has_lost_its_threads_goes_on(program):
    command = [sys.executable, "-c", START + program]
    assert subprocess.check_output(command, text=True, timeout=COMMAND_S) == "True [1, 2]\n"


def test_a_caller_that_flushes_denormals_computes_alone():
    torch = pytest.importorskip("torch")
    if not torch.set_flush_denormal(True):
        pytest.skip("this processor can't")
    try:
        assert Background(int)._future is None
    finally:
        torch.set_flush_denormal(False)
    assert Background(int)._future is not None
