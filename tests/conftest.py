"""Options and settings of the whole test suite."""

import atexit
import gc
import os
import re
import sys
from contextlib import ExitStack
from functools import cache

import pytest
import typer.main
import typer.testing
from hypothesis import settings

from tests.thirds import THIRDS, in_third
from tests.waiting import EVENT_S, LIMITS_OF_FLAME

WHOLLY_SLOW = re.compile(r"^pytestmark = .*mark\.slow\b", re.MULTILINE)

# The tests keep all cores busy, so the threads of these libraries would only wait for each other.
# torch keeps its threads, since flame must set their number itself, but they sleep while they wait.
os.environ.setdefault("OPENBLAS_NUM_THREADS", "1")
os.environ.setdefault("POLARS_MAX_THREADS", "1")
os.environ.setdefault("OMP_WAIT_POLICY", "PASSIVE")
os.environ.setdefault("RAY_worker_niceness", "0")  # or Ray's workers starve beside other tests

# typer would build all commands again for each of the thousand that the tests type.
typer.main.get_command = typer.testing._get_command = cache(typer.main.get_command)

# Each full collection walks over torch and transformers, which takes half a second.
gc.set_threshold(20_000, 20, 100)

settings.register_profile("flame", deadline=None, derandomize=True, print_blob=True)
settings.load_profile("flame")


@pytest.fixture(autouse=True, scope="session")
def limits_for_a_busy_machine():
    with pytest.MonkeyPatch.context() as patch:
        for limit in LIMITS_OF_FLAME:
            patch.setattr(limit, 3 * EVENT_S)
        yield


@pytest.fixture(autouse=True)
def key_of_this_test():
    """A process remembers its key for checkpoints, but some tests have their own state folder."""
    from flame.runtime.storage.file_authentication import _key

    _key.cache_clear()
    yield
    _key.cache_clear()


@pytest.fixture(autouse=True)
def consoles_of_this_test():
    """A process reads its screen's width once, but each test may set another."""
    _forget_consoles()
    yield
    _forget_consoles()  # for the fixtures of the next module


def _forget_consoles():
    if consoles := sys.modules.get("flame.cli.consoles"):
        consoles.out.cache_clear()
        consoles.err.cache_clear()


@pytest.fixture(autouse=True)
def classes_of_this_test():
    """Readers compare their classes with those read nearby, as in another test's folder."""
    if numbering := sys.modules.get("flame.data.class_numbers"):
        numbering._last_read.clear()


@pytest.fixture(autouse=True, scope="session")
def only_values_of_projects():
    """flame takes the suite for a user's code, and would digest all its tables around each run."""
    from flame.user_code import module_values

    def variables(owner, module, prefix=""):
        return () if module.name.startswith(("tests.", "bench.")) else of_any(owner, module, prefix)

    with pytest.MonkeyPatch.context() as patch:
        of_any = module_values._variables
        patch.setattr(module_values, "_variables", variables)
        yield


@pytest.fixture(scope="session")
def class_digests():
    """flame's cache of them, as a dict whose entries can be renewed, and what computes one."""
    from flame.runtime.storage import checkpoint

    known, compute = {}, checkpoint._digest.__wrapped__

    def digest(kind):
        return known.get(kind) or known.setdefault(kind, compute(kind))

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(checkpoint, "_digest", digest)
        yield known, compute


@pytest.fixture(autouse=True)
def digests_without_this_tests_patches(class_digests):
    """Else other processes refuse the checkpoints of later tests, as those of another class."""
    known, compute = class_digests
    earlier = len(known)
    yield
    known.update({kind: compute(kind) for kind in [*known][earlier:]})


@pytest.fixture(autouse=True)
def warnings_of_this_test():
    """A process gives a warning once for each file, which may hold many tests."""
    if warning := sys.modules.get("flame.system.warning"):
        warning._shown.clear()


@pytest.fixture(autouse=True)
def signals_end_only_runs():
    """Tests interrupt runs by signals to their own process."""
    from flame.launch.folder.stop_requests import keeping_signals

    with keeping_signals():
        yield


@pytest.hookimpl(wrapper=True)
def pytest_pyfunc_call(pyfuncitem):
    """Fail a test with the mark `warns(text)` unless it gives a warning that contains the text.

    With `warns(text, seed=2)`, only the cases with that parameter must warn.
    """
    with ExitStack() as expected:
        for mark in pyfuncitem.iter_markers("warns"):
            if all(pyfuncitem.funcargs[name] == value for name, value in mark.kwargs.items()):
                expected.enter_context(pytest.warns(match=re.escape(*mark.args)))
        return (yield)


def pytest_collection_modifyitems(config, items):
    """Mark the cases of a test `slow`, except those whose ids its mark `slow_except` names.

    With `--third`, leave out the slow tests of the other two.
    """
    for item in items:
        mark = item.get_closest_marker("slow_except")
        if mark and item.callspec.id not in mark.args:
            item.add_marker("slow")
    if third := config.getoption("third"):
        slow = [item.nodeid for item in items if item.get_closest_marker("slow")]
        others = set(slow) - in_third(third, slow)
        config.hook.pytest_deselected(items=[item for item in items if item.nodeid in others])
        items[:] = [item for item in items if item.nodeid not in others]


def pytest_ignore_collect(collection_path, config):
    """The quick suite doesn't import the files that are slow as a whole."""
    if config.option.markexpr == "not slow" and collection_path.match("test_*.py"):
        return bool(WHOLLY_SLOW.search(collection_path.read_text("utf-8"))) or None
    return None


@pytest.hookimpl(wrapper=True)
def pytest_collection():
    """Imports make millions of objects and no garbage."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.enable()


def pytest_sessionfinish():
    """pytest would walk over all objects five more times, for seconds each, to find its garbage."""
    gc.collect()
    gc.freeze()
    atexit.register(gc.unfreeze)  # or triton reports the frozen objects as leaks


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add `--third`, and `--update-scenarios`, which rewrites `tests/scenarios/*.txt`.

    Review the diff afterwards.
    """
    parser.addoption("--third", type=int, choices=THIRDS, help="run this third of the slow tests")
    parser.addoption(
        "--update-scenarios", action="store_true", help="rewrite the transcripts of tests/scenarios"
    )
