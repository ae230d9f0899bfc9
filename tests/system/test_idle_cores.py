"""Idle cores change no bit of the arithmetic on long vectors, and leave no thread behind."""

import threading

import numpy as np
import pytest

import flame
from flame import vectors
from flame.system import idle_cores
from flame.system.idle_cores import cores_for_vectors, side_by_side, using_cores

SIZE = 9 * vectors.BLOCK + 13


@pytest.fixture(autouse=True)
def short_vectors_are_divided(monkeypatch):
    monkeypatch.setattr(vectors, "WORTH_A_THREAD", 2 * vectors.BLOCK)


@pytest.mark.parametrize("cores", [2, 3, 4])
def test_results_have_the_bits_of_one_core(cores):
    one, other, third = np.random.default_rng(0).standard_normal((3, SIZE), np.float32)

    def results():
        mean = vectors.weighted_mean([one, other, third], [1, 0.3, 7])
        return mean.tobytes(), vectors.half_variance([one, other, third]), vectors.norm(one)

    alone = results()
    with using_cores(cores):
        assert results() == alone
        assert vectors.difference(one, other).tobytes() == (one - other).tobytes()


@pytest.mark.parametrize("place", [0, SIZE // 2, SIZE - 1])
def test_one_odd_value_is_found_in_any_part(place):
    zeros = np.zeros(SIZE, np.float32)
    negative, infinite = zeros.copy(), zeros.copy()
    negative[place], infinite[place] = -0.0, np.inf
    with using_cores(4):
        assert vectors.finite(negative)
        assert not vectors.finite(infinite)
        assert vectors.same_bytes(zeros, zeros.copy())
        assert not vectors.same_bytes(zeros, negative)


def test_a_thread_lives_only_during_a_call_and_passes_on_its_error():
    here = threading.current_thread()
    assert side_by_side(threading.current_thread, threading.current_thread) == (here, here)
    with using_cores(2):
        first, second = side_by_side(threading.current_thread, threading.current_thread)
        assert first is here
        assert not second.is_alive()
        with np.errstate(divide="raise"), pytest.raises(FloatingPointError):
            side_by_side(float, lambda: np.ones(1) / 0)


def test_both_calls_stay_here_if_no_thread_can_start(monkeypatch):
    def refuse(thread):
        raise RuntimeError("can't start new thread")

    monkeypatch.setattr(threading.Thread, "start", refuse)
    with using_cores(2):
        assert (
            side_by_side(threading.get_ident, threading.get_ident) == (threading.get_ident(),) * 2
        )


@pytest.mark.parametrize(("granted", "expected"), [("", 4), ("1", 1), ("3", 3), ("4,2", 4)])
def test_the_cores_are_those_that_were_granted(granted, expected, monkeypatch):
    monkeypatch.setattr(idle_cores, "usable_cores", lambda: 16)
    monkeypatch.setenv("OMP_NUM_THREADS", granted)
    assert cores_for_vectors() == expected


@pytest.mark.slow
@pytest.mark.parametrize(("pool", "has_threads"), [(0, True), ("auto", False)])
def test_a_run_takes_no_core_from_a_pool(pool, has_threads, monkeypatch, tmp_path):
    started = []
    monkeypatch.setattr("flame.launch.simulating.cores_for_vectors", lambda: 2)
    monkeypatch.setattr(
        idle_cores, "Thread", lambda **given: started.append(given) or threading.Thread(**given)
    )
    task = {"type": "surrogate", "parameters": SIZE, "computes": "all"}
    condition = flame.Condition(baseline="fedavg", task=task, stop={"rounds": 1})
    assert flame.run(condition, flame.World(pool=pool), runs=tmp_path).verdict == "COMPLETED"
    assert bool(started) == has_threads
