import subprocess
import sys

import numpy as np
import pytest

from flame.system import thread_pool
from flame.system.processes import CAN_FORK
from flame.system.thread_pool import parallel_map
from tests.waiting import COMMAND_S


@pytest.fixture(autouse=True)
def with_threads(monkeypatch):
    monkeypatch.setattr(thread_pool, "_count", lambda process: 3)


def test_calls_may_use_the_threads_themselves_and_keep_their_order():
    found = parallel_map(lambda row: parallel_map(lambda n: 10 * row + n, range(10)), range(20))
    assert found == np.arange(200).reshape(20, 10).tolist()


def test_a_failure_reaches_the_caller():
    with pytest.raises(ZeroDivisionError):
        parallel_map(lambda n: 1 / n, range(50))


def test_threads_treat_overflows_as_their_caller_does():
    with np.errstate(over="ignore"):
        assert parallel_map(lambda n: np.geterr()["over"], range(200)) == ["ignore"] * 200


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
    print(call.result(), threads.parallel_map(abs, [-1, -2]), flush=True)
    os._exit(0)
os.wait()
go.set()
"""
AFTER_THE_MAIN_THREAD = """
def late():
    threading.main_thread().join()
    print(True, threads.parallel_map(abs, [-1, -2]))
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
        assert not thread_pool.Background(int).has_thread
    finally:
        torch.set_flush_denormal(False)
    assert thread_pool.Background(int).has_thread
