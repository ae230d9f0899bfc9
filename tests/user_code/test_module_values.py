"""What a script sets in its modules reaches every process, and decides which runs are kept."""

import shutil
import sys
from dataclasses import replace
from importlib import import_module, invalidate_caches
from pathlib import Path
from unittest.mock import patch

import numpy as np
import pytest

import flame as library
from flame.analysis.finished_runs import own
from flame.errors import ConfigError
from flame.launch.preflight import findings
from flame.launch.progress_ui import Ui
from flame.launch.run import RunJob
from flame.store.provenance import origin_of
from flame.store.rundir import RunDir
from flame.user_code.module_search import read_modules
from flame.user_code.module_values import ValuesWarning, values_now, with_values
from tests.user_code.conftest import SETTINGS, files_with, forget_modules, model_of

OPTIONS = """
import argparse, dataclasses, logging, os, pathlib
import numpy as np

HERE = pathlib.Path(__file__).parent
TOKEN = os.environ.get("MY_API_TOKEN")
LOG = logging.getLogger(__name__)
FIRST, CACHE, NAMES, ORDER = 0, {}, {"a", "b"}, sorted
SMALL, LARGE = {"width": 1}, {"width": 2}
SIZE, ROWS = SMALL, np.zeros(5000)
args = argparse.Namespace(seed=0, layers=[1])

@dataclasses.dataclass(frozen=True)
class Frozen:
    rate: float = 0.1

class Plain:
    rate = 0.1

frozen, plain = Frozen(), Plain()
"""
SELECTOR = """
import flame, options

class From(flame.Policy):
    def choose(self, view, want, state):
        options.CACHE[len(options.CACHE)] = object()
        options.args.wanted = want
        return sorted(options.ORDER(view.free)[options.FIRST :][:want]), state

    def scores(self, state): ...

class Scaled(flame.FedAvg):
    def work(self, task, given):
        return flame.FedAvg(lr=options.ORDER([0.1, 0.5])[0]).work(task, given)
"""
SHARED = {
    "select": "chosen:From",
    "clients": 4,
    "buffer_size": 2,
    "concurrency": 2,
    "stop": {"rounds": 2},
}


@pytest.fixture
def options(project, monkeypatch):
    monkeypatch.setenv("FLAME_CORES", "1")
    monkeypatch.setenv("MY_API_TOKEN", "very secret")
    Path("options.py").write_text(OPTIONS)
    Path("chosen.py").write_text(SELECTOR)
    library.Condition(baseline="fedavg", **SHARED)
    return import_module("options")


def study(seeds=(1,), **more):
    return library.experiment("fedavg", seeds=seeds, **SHARED, **more).paths


@pytest.mark.slow
@pytest.mark.parametrize(
    ("change", "holds"),
    [
        ("FIRST = np.float32(2)", "FIRST == 2"),
        ("NEW = (1, None)", "NEW == (1, None)"),
        ("args.layers.append(5)", "args.layers == [1, 5]"),
        ("del args.seed", "'seed' not in args"),
        ("NAMES.add('c')", "len(NAMES) == 3"),
        ("SIZE = LARGE", "(SIZE['width'], SMALL['width']) == (2, 1)"),
        ("SMALL['width'] = 7", "SIZE is SMALL and SIZE['width'] == 7"),
        ("Plain.rate = 3", "plain.rate == 3"),
        ("plain.rate = 3", "plain.rate == 3"),
        ("frozen = Frozen(3)", "frozen.rate == 3"),
        ("ORDER = list", "ORDER is list"),
        ("NEW = np.poly1d([3, 1])", "NEW(1) == 4"),
        ("NEW = np.random.default_rng(3)", "NEW.random() == np.random.default_rng(3).random()"),
        ("ROWS = np.ones(3)", "ROWS.sum() == 3"),
    ],
)
def test_a_new_import_gets_the_values_and_then_its_own_again(options, project, change, holds):
    modules = read_modules(["options"])
    untouched = values_now(modules).record
    exec(change, vars(options))
    values = values_now(modules)
    assert values.record != untouched
    forget_modules(project)
    with with_values(values, modules):
        assert eval(holds, vars(sys.modules["options"]))
    assert values_now(modules).record == untouched


def test_the_imported_modules_are_not_searched_for_each_of_the_users(project):
    class Searched:
        times = 0

        @property
        def __dict__(self):
            Searched.times += 1
            return {}

    def searches(names):
        for name in names:
            Path(f"{name}.py").write_text("RATE = 0.1")
        invalidate_caches()
        for name in names:
            import_module(name)
        values = values_now(modules := read_modules(names))
        Searched.times = 0
        with patch.dict(sys.modules, searched=Searched()), with_values(values, modules):
            pass
        return Searched.times

    assert searches([f"part{number}" for number in range(20)]) == searches(["whole"]) > 0


def test_a_value_that_another_module_lists_still_reaches_a_new_process(project):
    Path("inner.py").write_text("STARTED = 0")
    Path("outer.py").write_text("import inner")
    invalidate_caches()
    import_module("outer").FLAME_IGNORES = ["STARTED"]
    sys.modules["inner"].STARTED = 5
    values = replace(values_now(modules := read_modules(["outer"])), process=None)
    forget_modules(project)
    with with_values(values, modules):
        assert sys.modules["inner"].STARTED == 5
        assert values_now(modules).record == values.record


def test_a_large_array_is_only_compared(options, project):
    options.ROWS = np.ones(5000)
    values = values_now(modules := read_modules(["options"]))
    forget_modules(project)
    with pytest.warns(ValuesWarning, match="`options.ROWS`"), with_values(values, modules):
        assert not sys.modules["options"].ROWS.any()


@pytest.mark.slow
def test_a_run_is_kept_until_the_script_changes_a_value(options, caplog, flame):
    [first] = study()
    assert options.CACHE
    assert study() == [first]
    assert "kept 1 of 1 runs" in caplog.text
    options.FIRST = 2
    with pytest.warns(UserWarning, match=r"other values of `options.FIRST` \(0 and 2\)"):
        [second] = study()
    assert model_of(second) != model_of(first)
    assert flame("repeat", str(first)).exit_code == 0
    assert options.FIRST == 2


@pytest.mark.slow
@pytest.mark.parametrize("rounds", [2, 3])
def test_a_script_hears_of_a_value_that_costs_it_a_run(options, rounds):
    library.run(library.Condition(baseline="fedavg", **SHARED))
    again = library.Condition(baseline="fedavg", **SHARED | {"stop": {"rounds": rounds}})
    options.args.layers = [2]
    with pytest.warns(UserWarning, match="`options.args.layers`.*`FLAME_IGNORES`"):
        library.run(again, resume=True)


@pytest.mark.slow
def test_only_the_listed_values_are_ignored(options):
    options.FLAME_IGNORES = ["options.STARTED", "args.layers", "SMALL", "SIZE", "FIR"]
    [first] = study()
    assert b"width" not in RunDir(first).code.values.pickles["options"]["SMALL"]
    options.STARTED, options.args.layers, options.SMALL["width"] = 12.5, [2], 3
    assert study() == [first]
    options.FIRST = 2
    with pytest.warns(UserWarning, match=r"other values of `options.FIRST` \(0 and 2\)"):
        assert study() != [first]
    options.FLAME_IGNORES = "STARTED"
    with pytest.raises(ConfigError, match="isn't a list of names"):
        study([2])


@pytest.mark.slow
def test_a_value_that_is_changed_back_has_its_run_and_is_shown(options, flame):
    [first] = study()
    options.FIRST = 2
    with pytest.warns(UserWarning, match="other values"):
        [second] = study()
    for options.FIRST, run in (0, first), (2, second), (0, first):
        assert study() == [run]
        assert library.open_runs().table().cells() == library.open_runs(run).table().cells()
        assert [each.path for each in own(Path("runs"), "custom").runs.values()] == [run]
    for run in (first, second):
        (run / "launcher.json").unlink()  # this process would keep them alive
    assert flame("runs", "prune", "--keep", "1", "--yes").exit_code == 0
    assert sorted(Path("runs").iterdir()) == [first, second]


@pytest.mark.slow
def test_what_differs_with_each_start_is_named_and_tools_are_not(options, caplog):
    starting = """
import datetime, io, random, threading, uuid, tqdm
from random import shuffle
args.started, ID, RNG = datetime.datetime.now(), uuid.uuid4(), np.random.default_rng()
STEPS, EPOCH, SEEDED = (n for n in range(3)), datetime.date(2020, 1, 1), random.Random(1)
BAR, FILE, LOCK = tqdm.tqdm(disable=True), io.StringIO(str(ID)), threading.Lock()
HANDLERS = [logging.StreamHandler(FILE)]
random.random()
"""
    exec(starting, vars(options))
    first = study()
    exec(starting, vars(options))
    assert study() == first
    named = "`options.args.started`, `options.ID`, `options.RNG`, `options.STEPS`"
    assert caplog.messages[-1].endswith(f"perhaps changed: `options.TOKEN`, {named}")


@pytest.mark.slow
def test_a_table_names_an_imported_flag_once_and_no_name_that_follows_the_seed(options):
    import_module("chosen").args = options.args
    for options.args.attackers, lr in (3, 0.1), (0, 0.2):
        for seed in (1, 2):
            options.args.name = f"width1-seed{seed}"
            study([seed], method={"lr": lr})
    assert library.open_runs().table().notes == [
        "the rows have other values of `options.args.attackers` (3 and 0)"
    ]


def test_a_module_named_like_one_of_flame_is_the_users(project, monkeypatch):
    import_module("parity")
    assert read_modules(["parity"]) == {}
    monkeypatch.delitem(sys.modules, "parity")
    Path("parity.py").write_text("STRENGTH = 1")
    assert [*read_modules(["parity"])] == ["parity"]
    with pytest.raises(ConfigError, match="hides flame's package"):
        library.pair(library.Condition(stop={"rounds": 1}))


@pytest.mark.slow
def test_a_table_leaves_out_seeds_with_other_values_but_the_seed_may_differ(options):
    for seed in (1, 2):
        options.args.seed = seed
        study([seed])
    assert library.open_runs().table().notes == []
    options.args.seed, options.FIRST = 3, 1
    study([3])
    [note] = library.open_runs().table().notes
    assert note.startswith("runs left out: 2 that had other values of `options.FIRST` (0 and 1)")


@pytest.mark.slow
def test_a_table_names_the_value_whose_runs_were_replaced(options):
    study()
    options.FIRST = 2
    with pytest.warns(UserWarning, match="other values"):
        study()
    counted, named = library.open_runs().table().notes
    assert counted == "runs left out: 1 replaced by later ones"
    assert named.startswith("runs left out: some had other values of `options.FIRST` (0 and 2);")


@pytest.mark.slow
def test_a_table_names_the_values_that_differ_between_its_columns(options):
    for first, lr in enumerate((0.1, 0.2)):
        options.FIRST = first
        study(method={"lr": lr})
    [note] = library.open_runs().table(columns="method.lr").notes
    assert note == "the rows have other values of `options.FIRST` (0 and 1)"


def test_a_secret_from_elsewhere_is_known_by_its_name(options):
    options.args.wandb_key, options.PASSWORD, options.PAD_TOKEN = "k3y" * 6, "it's mine", "<rate>"
    options.SERVICES = [{"GITHUB_TOKEN": "t0ken" * 8}]
    [run] = study()
    values = origin_of(RunDir(run)).values
    assert values["options.args.wandb_key"][0] == values["options.PASSWORD"][0] == "#"
    assert values["options.PAD_TOKEN"] == "'<rate>'"
    assert files_with("k3y" * 6, "it's mine", "t0ken" * 8) == []


@pytest.mark.slow
def test_a_moved_project_keeps_its_runs_and_they_hold_no_secret(
    options, project, monkeypatch, tmp_path_factory
):
    [run] = study()
    assert files_with("very secret") == []
    moved = shutil.copytree(project, tmp_path_factory.mktemp("moved") / "project")
    forget_modules(project)
    monkeypatch.chdir(moved)
    monkeypatch.syspath_prepend(moved)
    try:
        assert study() == [run]
    finally:
        forget_modules(moved)


@pytest.mark.slow
@pytest.mark.warns("stay in one process: `options.ORDER`", name="ORDER")
@pytest.mark.warns("had left in `options.CACHE`", name="ORDER")
@pytest.mark.parametrize(
    ("name", "value"), [("FIRST", 2), ("ORDER", lambda free: sorted(free)[2:])]
)
def test_the_cores_change_no_result(options, monkeypatch, name, value):
    [untouched] = study(runs="untouched")
    setattr(options, name, value)
    alone = study([1, 2], runs="alone")
    monkeypatch.setattr(findings, "room_for_runs", lambda *_: 2)
    monkeypatch.setattr(findings, "is_sooner_here", lambda *_: False)
    together = study([1, 2])
    assert [*map(model_of, together)] == [*map(model_of, alone)]
    assert model_of(alone[0]) != model_of(untouched)
    assert {RunDir(path).world.pool for path in together} == {"auto" if name == "FIRST" else 0}


@pytest.mark.slow
def test_a_real_run_has_the_values_too(options):
    options.FIRST = 2
    assert library.pair(library.Condition(baseline="fedavg", **SHARED), wait=False).passed


@pytest.mark.slow
def test_a_pool_that_lacks_a_value_is_not_used(options):
    condition = library.Condition(method="chosen:Scaled", **SHARED)
    options.ORDER = lambda items: sorted(items)[::-1]
    notes, ui = [], Ui()
    ui.noted = notes.append
    pooled = RunJob(condition, library.World(pool=1)).make(ui)
    assert "stays in one process: `options.ORDER` can't" in " ".join(notes)
    assert model_of(pooled.path) == model_of(library.run(condition).path)


COUNTING = """import flame
CALLS = []

class Counting(flame.FedAvg):
    def work(self, task, given):
        if given.version == 4 and self.lr == 0.2:
            CALLS.append(1)
        return flame.FedAvg.work(self, task, given)
"""
ONLY_ONCE = "CALLS.append(task); assert all(each is task for each in CALLS)"


@pytest.mark.slow
def test_a_short_study_with_a_users_module_gets_fresh_processes(project, monkeypatch):
    monkeypatch.setattr(findings, "room_for_runs", lambda *_: 2)
    monkeypatch.setattr(findings, "is_sooner_here", lambda *_: True)
    Path("counting.py").write_text(COUNTING)
    method = {"method": {"type": "counting:Counting", "lr": 0.1}}
    results = library.experiment([method], seeds=[1, 2], **SETTINGS)
    assert [RunDir(path).world.pool for path in results.paths] == ["auto", "auto"]


@pytest.mark.slow
def test_runs_leave_the_process_in_which_one_has_changed_a_variable(project, monkeypatch):
    monkeypatch.setattr(findings, "room_for_runs", lambda *_: 1)
    Path("counting.py").write_text(COUNTING.replace("CALLS.append(1)", ONLY_ONCE))
    method = {"method": {"type": "counting:Counting", "lr": 0.2}}
    results = library.experiment([method], seeds=[1, 2], **SETTINGS)
    assert [RunDir(path).verdict.verdict for path in results.paths] == ["COMPLETED"] * 2


@pytest.mark.slow
def test_runs_that_must_stay_in_one_process_name_the_variable_that_they_share(project):
    Path("counting.py").write_text(COUNTING)
    method = {"method": {"type": "counting:Counting", "lr": 0.2}}
    with pytest.warns(UserWarning, match="had left in `counting.CALLS"):
        library.experiment([method], seeds=[1, 2], world=library.World(pool=0), **SETTINGS)


FLIPPING = """
import numpy as np
from task import Mine, rows

X, Y = rows(0)

class Kept(Mine):
    def train(self):
        Y[:20] = 1 - Y[:20]
        return X, Y

class Fresh(Mine):
    def train(self):
        x, y = rows(0)
        y[:20] = 1 - y[:20]
        return x, y
"""


@pytest.mark.slow
def test_no_seed_gets_the_data_that_a_trial_has_changed(project, monkeypatch):
    monkeypatch.setattr(findings, "room_for_runs", lambda *_: 1)
    Path("flipping.py").write_text(FLIPPING)
    kept, fresh = (
        library.experiment(["fedavg"], task=f"flipping:{name}", seeds=[1, 2], runs=name, **SETTINGS)
        for name in ("Kept", "Fresh")
    )
    assert kept.finals()["loss"].to_list() == fresh.finals()["loss"].to_list()
