"""With `same_clients`, runs of one seed take the first free clients of one shuffle."""

from collections import Counter
from dataclasses import replace
from itertools import combinations

import numpy as np
import pytest
from scipy.stats import chisquare

import flame
from flame.core.client_names import Names
from flame.core.progress import Progress
from flame.core.rng import derive
from flame.policies.select import Random, SelectView
from flame.policies.select.view import CommonDraw
from flame.roles.candidates.free_clients import FreeNodes
from flame.store.rundir import RunDir
from parity.adherence.selections import check_selections
from parity.run_pair import Run
from tests.policies.uneven import UNEVEN

AWAY = {"availability": {"trace": "syn_20", "time_scale": 2000}}


def view_of(size, busy=(), cycle=0, earlier=0, seed=1):
    names = Names(size)
    free = FreeNodes(names)
    for number in busy:
        free.remove(names[number])
    return SelectView(free, Progress(cycle=cycle), seed, 0, _common=CommonDraw(names, earlier))


def drawn(view, want):
    return Random().choose(view, want, None)[0]


def shuffle(size, cycle):
    """The order of first appearance, one draw at a time."""
    stream, order = np.random.Philox(key=derive(1, "cohort", cycle, 0)), {}
    while len(order) < size:
        order.setdefault(Names(size)[int(stream.random_raw()) % size])
    return [*order]


@pytest.mark.parametrize("size", [1, 2, 7, 300])
def test_it_takes_the_first_free_of_one_shuffle_however_many_are_free(size):
    rng = np.random.default_rng(size)
    for cycle in range(12):
        view = view_of(size, rng.permutation(size)[: rng.integers(size)].tolist(), cycle)
        free = [node for node in shuffle(size, cycle) if node in view.free]
        for want in (0, 1, 3, len(free) - 1, len(free) + 1):
            assert drawn(view, want) == sorted(free[:want])


def test_a_view_that_a_selector_has_narrowed_gives_only_its_clients():
    view = view_of(30)
    few = [*view.free[::3], view.free[0]]
    assert drawn(replace(view, free=few), 4) == sorted([n for n in shuffle(30, 0) if n in few][:4])
    assert drawn(replace(view, free=few), 11) == view.free[::3]


def test_every_set_of_free_clients_is_equally_likely():
    counts = Counter(tuple(drawn(view_of(7, [1, 4], cycle), 2)) for cycle in range(1500))
    assert set(counts) == set(combinations(["t0", "t2", "t3", "t5", "t6"], 2))
    assert chisquare([*counts.values()]).pvalue > 0.01


def test_the_shuffle_changes_with_seed_cycle_and_earlier_selections_only():
    views = view_of(99), view_of(99, seed=2), view_of(99, cycle=1), view_of(99, earlier=1)
    assert len({tuple(drawn(view, 5)) for view in views}) == 4
    assert drawn(replace(views[0], ordinal=9, stamp=9), 5) == drawn(views[0], 5)


BLIND = AWAY | {"dropouts": "drop", "awareness": "none"}


def run_of(folder, **settings):
    return flame.run(flame.Condition(**UNEVEN | settings), runs=folder)


def selections(run):
    return run.frame("selection").select("cycle", "chosen").rows()


@pytest.mark.slow
@pytest.mark.parametrize("shared", [{}, BLIND, {"select": {"type": "random", "by": "samples"}}])
def test_arms_with_other_arrivals_begin_each_round_with_the_same_clients(shared, tmp_path):
    def firsts(**settings):
        return dict(reversed(selections(run_of(tmp_path, **shared, **settings))))

    assert firsts(same_clients=True) == firsts(same_clients=True, baseline="scaffold")
    if "select" not in shared:  # that draw goes by names anyway
        assert firsts() != firsts(baseline="scaffold")


@pytest.mark.slow
@pytest.mark.parametrize(
    "settings",
    [
        {"baseline": "fedbuff", "concurrency": 6},
        {"baseline": "oort"},
        {"baseline": "fluxtune", "concurrency": 6},
        {"select": {"type": "random", "every": "commit"}},
        AWAY | {"select": "with_replacement", "dropouts": "drop"},
        AWAY | {"select": {"type": "poisson", "rate": 0.3}, "dropouts": "drop"},
    ],
)
def test_other_selectors_ignore_it(settings, tmp_path):
    off, on = (run_of(tmp_path, **settings, same_clients=flag) for flag in (False, True))
    assert selections(on) == selections(off)
    assert not check_selections(Run("sim", RunDir(on.path))).faults


@pytest.mark.slow
@pytest.mark.parametrize(
    "settings",
    [
        {},
        AWAY | {"dropouts": "drop"},
        AWAY | {"awareness": "oracular"},
        {"select": {"type": "random", "by": "samples"}},
        {"baseline": "fedasync", "buffer_size": 1, "concurrency": 6},
    ],
)
def test_the_check_repeats_the_draw_and_notices_another(settings, tmp_path, monkeypatch):
    def check(name):
        run = run_of(tmp_path / name, **settings, same_clients=True)
        return check_selections(Run("sim", RunDir(run.path)))

    right = check("right")
    assert right.n >= 6
    assert not right.faults
    monkeypatch.setattr("flame.roles.dispatcher.Dispatcher._selections_in_cycle", lambda self: 9)
    assert check("wrong").faults
