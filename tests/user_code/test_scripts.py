"""Scripts as people write them: classes in functions, `args` and `cfg`, large data, and signals."""

import contextvars
import os
import signal
import sys
import warnings
from pathlib import Path

import numpy as np
import pytest

import flame
from flame.config.fingerprint import run_fp
from flame.config.plug_in_code import with_its_code
from flame.errors import TelemetryError
from flame.store.rundir import RunDir
from flame.system.paths import is_library
from flame.tasks.pytorch.data import samples
from flame.user_code import code_copy, data_store
from tests.platforms import needs_links
from tests.refusals import assert_refused
from tests.user_code.conftest import SETTINGS, edit, model_of

HEAD = f"""
import argparse, collections, dataclasses, types
import numpy as np
import flame
from flame.policies.rate import Weight

def condition(**more):
    return flame.Condition(**{SETTINGS} | {{"method": "fedavg", "stop": {{"rounds": 1}}}} | more)
"""
RATE = """
class Share(flame.Policy):
    wants_running: bool = False

    def weigh(self, view):
        return Weight({})
"""


def indented(text):
    return text.replace("\n", "\n    ")


def rates(run):
    return set(run.frame("accepted")["rate"])


@pytest.mark.slow
@pytest.mark.parametrize(
    "maker",
    [
        f"def make(share):{indented(RATE.format('share'))}return Share()",
        f"class Outer:{indented(RATE.format(0.25))}\nmake = lambda share: Outer.Share()",
    ],
)
def test_a_class_inside_a_function_or_a_class_runs_and_is_loaded_again(kernel, maker):
    main = kernel()(HEAD + maker)
    run = flame.run(main.condition(rate=main.make(0.25)))
    kernel()
    assert rates(run) == rates(flame.run(RunDir(run.path).runnable)) == {0.25}


def test_two_classes_of_one_name_are_refused(kernel):
    main = kernel()(
        HEAD
        + """
def make(answer):
    class Always(flame.Policy):
        def decide(self, view, state):
            return answer
    return Always
"""
    )
    with pytest.raises(ValueError, match=r"both called `make\.<locals>\.Always`"):
        code_copy.PickledClasses.of([main.make(1), main.make(2)])


def test_an_error_shows_the_line_of_the_script(project):
    main = type(sys)("__main__")
    Path("train.py").write_text(
        HEAD
        + """
class Wrong(flame.FedAvg):
    def work(self, task, given):
        return {}["absent"]
"""
    )
    exec(compile(Path("train.py").read_text(), project / "train.py", "exec"), vars(main))
    assert_refused(
        lambda: flame.run(main.condition(method=main.Wrong())), 'of `train.py`: return {}["absent"]'
    )


HOLDERS = {
    "argparse.Namespace(**given)": "args.share",
    "types.SimpleNamespace(inner=dict(given))": "args.inner['share']",
    "dataclasses.make_dataclass('Args', given, namespace={'__module__': __name__})(**given)": (
        "args.share"
    ),
    "collections.namedtuple('Args', given)(**given)": "args.share",
    "given": "args['share']",
    "__import__('omegaconf').OmegaConf.create(given | {'rate': {'to': '${share}'}})": (
        "args.rate.to"
    ),
}


def fingerprint(kernel, holder, reading, *, in_main=False, run_seed=1, **given):
    """Return the fingerprint that a run of such a script gets, and its plug-in's digest."""
    given = {"share": 0.5, "out": "a", "seed": 1} | given
    body = f"\ngiven = {given}\nargs = {holder}{RATE.format(reading)}"
    script = f"def main():{indented(body)}return Share\nShare = main()" if in_main else body
    main = kernel()(HEAD + script)
    with with_its_code(main.condition(rate=main.Share(), seed=run_seed)) as copied:
        return run_fp(copied), copied.rate.source


@pytest.mark.slow
@pytest.mark.parametrize("in_main", [False, True])
@pytest.mark.parametrize("holder", HOLDERS)
def test_only_the_settings_count_that_a_class_reads(kernel, holder, in_main):
    first, unread, read = (
        fingerprint(kernel, holder, HOLDERS[holder], in_main=in_main, **given)
        for given in ({}, {"out": "b", "seed": 2}, {"share": 0.25})
    )
    assert first == unread != read


@pytest.mark.slow_except("given | {'get': 1}-args.get('out')")
@pytest.mark.parametrize(
    ("holder", "reading"),
    [
        ("argparse.Namespace(**given)", "len(vars(args))"),
        ("argparse.Namespace(**given)", "args.share + len((args if view else None or 1).out)"),
        ("argparse.Namespace(**given)", "args.share + sum(len(args.out) for _ in 'a')"),
        ("given | {'get': 1}", "args.get('out')"),
        ("given", "args['share' if view else 'out']"),
        (
            "type('A', (dict,), {'__getitem__': lambda a, key: a.get('out')})(given)",
            "args['share']",
        ),
    ],
)
def test_any_other_use_makes_all_settings_count(kernel, holder, reading):
    assert fingerprint(kernel, holder, reading) != fingerprint(kernel, holder, reading, out="b")


@pytest.mark.slow
@pytest.mark.parametrize("reading", ["args.seed", "len(vars(args))"])
def test_a_seed_counts_as_code_only_if_it_is_not_the_conditions(kernel, reading):
    holder = "argparse.Namespace(**given)"
    found = {
        (own, of_run): fingerprint(kernel, holder, reading, seed=own, run_seed=of_run)
        for own, of_run in ((1, 1), (2, 2), (2, 1), (3, 1))
    }
    assert found[1, 1][1] == found[2, 2][1]
    assert len({whole for whole, _ in found.values()}) == 4
    main = kernel()(f"{HEAD}args = argparse.Namespace(seed=7){RATE.format(reading)}")
    with pytest.warns(UserWarning, match=r"`args\.seed`, which is 7.*give `seed=args\.seed`"):
        flame.run(main.condition(rate=main.Share()))


@pytest.mark.slow
def test_an_experiment_keeps_no_run_of_another_seed_of_the_script(kernel):
    main = kernel()(f"{HEAD}args = argparse.Namespace(seed=1){RATE.format('1 / args.seed')}")
    flame.experiment([main.condition(rate=main.Share())], seeds=[1])
    main.args.seed = 2
    with pytest.warns(UserWarning, match="which is 2"):
        flame.experiment([main.condition(rate=main.Share())], seeds=[1])
    runs = sorted(Path("runs").glob("2*"))
    assert [rates(RunDir(run).telemetry) for run in runs] == [{1.0}, {0.5}]


@pytest.mark.slow
@pytest.mark.parametrize("pool", [0, pytest.param(None, marks=pytest.mark.slow)])
def test_an_experiments_seeds_share_a_row_although_one_is_the_scripts(kernel, pool):
    main = kernel()(f"{HEAD}args = argparse.Namespace(seed=1){RATE.format('1 / args.seed')}")
    world = flame.World() if pool is None else flame.World(pool=pool)
    results = flame.experiment([main.condition(rate=main.Share())], seeds=[1, 2], world=world)
    runs = [*map(RunDir, Path("runs").glob("2*"))]
    assert len(runs) == 2
    assert len({run.seedless_fp for run in runs}) == 1
    assert "source" not in str(results.table())


def test_a_config_of_hydra_gives_the_condition_of_its_plain_values():
    plain = SETTINGS | {
        "method": {"type": "fedavg", "optimizer": {"type": "Adam", "betas": [0.8, 0.9]}},
        "delays": {"values": [0.1, 0.2]},
        "changes": [{"cycle": 1, "set": {"server_opt": {"type": "sgd", "lr": 0.5}}}],
    }
    config = pytest.importorskip("omegaconf").OmegaConf.create(plain)
    assert flame.Condition(**config) == flame.Condition(**plain)
    optimizer = flame.FedAvg(optimizer=config.method.optimizer).optimizer
    assert optimizer == flame.Condition(**plain).method.optimizer


@pytest.mark.slow
@pytest.mark.parametrize(
    "use",
    [
        "__package__ = 'parts'\ndef share():\n    from .rates import RATE\n    return RATE",
        "cfg = {'_target_': 'parts.rates.RATE'}\nshare = lambda: len(cfg)",
    ],
)
def test_a_relative_import_and_a_target_of_hydra_are_copied(kernel, use):
    main = kernel()(HEAD + use + RATE.format("share()"))
    assert (flame.run(main.condition(rate=main.Share())).path / "code/parts/rates.py").exists()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("start", "name"),
    [("", "'.'.join(['models', 'net'])"), ("import models", "self.target")],
)
def test_a_module_that_ran_without_a_copy_is_named_by_each_run(kernel, start, name):
    Path("models.py").write_text("def net():\n    return 0.5")
    rate = RATE.format(f"pkgutil.resolve_name({name})()").replace(
        "False", f"False\n    target: str = '{'models.net' if start else 'models.csv'}'"
    )
    main = kernel()(f"{HEAD}import pkgutil\n{start}{rate}")
    for seed in (1, 2):
        with pytest.warns(UserWarning, match="no copy of `models`"):
            flame.run(main.condition(rate=main.Share(), seed=seed))


@pytest.mark.slow
@pytest.mark.parametrize(
    "reading",
    [
        "importlib.resources.files('lab').joinpath('share.txt').read_text()",
        "pkgutil.get_data('lab', 'share.txt')",
    ],
)
def test_a_package_reads_its_data_files(project, reading):
    Path("lab").mkdir()
    Path("lab/share.txt").write_text("0.25")
    Path("lab/__init__.py").write_text(
        f"{HEAD}import importlib.resources, pkgutil{RATE.format(f'float({reading})')}"
    )
    with warnings.catch_warnings(action="error"):
        assert rates(flame.run(flame.Condition(**SETTINGS, method="fedavg", rate="lab:Share"))) == {
            0.25
        }


@needs_links
def test_libraries_are_known_behind_links_and_in_a_target_folder(tmp_path):
    (tmp_path / "opt").symlink_to(Path(os.__file__).parent)
    (tmp_path / "big-1.dist-info").mkdir()
    (tmp_path / "big-1.dist-info/RECORD").write_text("big/__init__.py,,\nsingle.py,,\n")
    names = ("opt/random.py", "big/deep/part.py", "single.py", "mine.py", "bigger/part.py")
    assert [is_library(tmp_path / name) for name in names] == [True, True, True, False, False]


LARGE = """
import torch
GRID = np.asfortranarray(np.arange(40_000.0).reshape(200, 200))
X = torch.arange(60_000.0).reshape(300, 200)
PART, WORDS = X[100:, ::2].T, [str(number) for number in range(30_000)]

def share():
    GRID[0, 1] += 1
    X[100, 0] = 1
    is_right = PART[0, 0] == 1 and PART[1, 2] == 20_402 and GRID[1, 0] == 200 and WORDS[5] == "5"
    return 0.25 if is_right else 1.0
"""


@pytest.fixture
def with_data(kernel, monkeypatch):
    monkeypatch.delenv("FLAME_DATA", raising=False)
    monkeypatch.setattr(data_store, "LARGE", 100_000)
    return kernel()(HEAD + LARGE + RATE.format("share()"))


@pytest.mark.slow
def test_large_values_are_stored_once_for_all_runs(with_data, project):
    runs = [flame.run(with_data.condition(rate=with_data.Share(), seed=seed)) for seed in (1, 2)]
    assert [*map(rates, runs)] == [{0.25}, {0.25}]
    assert (with_data.GRID[0, 1], with_data.X[100, 0]) == (1, 20_000)
    assert sum(file.stat().st_size for file in Path("runs").glob("*/code/*")) < 20_000
    assert sum(file.stat().st_size > 100_000 for file in Path("data/arrays").iterdir()) == 3


changes_mapped_files = pytest.mark.skipif(
    sys.platform == "win32", reason="Windows can't move or change a file that a process has mapped"
)


@changes_mapped_files
def test_moved_arrays_are_missed_until_their_folder_is_named(with_data, monkeypatch):
    run = flame.run(with_data.condition(rate=with_data.Share()))
    Path("data").rename("moved")
    with pytest.raises(TelemetryError, match=r"data/arrays/\w+` has data of the run's code"):
        RunDir(run.path).runnable  # noqa: B018
    monkeypatch.setenv("FLAME_DATA", "moved")
    assert rates(flame.run(RunDir(run.path).runnable)) == {0.25}


@pytest.mark.slow
@changes_mapped_files
def test_a_changed_array_is_refused_and_mended_by_the_script(with_data):
    condition = with_data.condition(rate=with_data.Share())
    run = flame.run(condition)
    largest = max(Path("data/arrays").iterdir(), key=lambda file: file.stat().st_size)
    np.zeros(40_000).tofile(largest)
    with pytest.raises(TelemetryError, match="missing or changed"):
        RunDir(run.path).runnable  # noqa: B018
    assert rates(flame.run(condition)) == rates(flame.run(RunDir(run.path).runnable)) == {0.25}


@pytest.mark.slow
def test_without_a_folder_for_data_the_state_folder_keeps_them(with_data, project, monkeypatch):
    monkeypatch.setattr(data_store, "state_folder", lambda: project / "state")
    Path("data").touch()
    run = flame.run(with_data.condition(rate=with_data.Share()))
    assert rates(run) == rates(flame.run(RunDir(run.path).runnable)) == {0.25}
    assert (run.path / "code/cells.pickle").stat().st_size < 10_000


@pytest.mark.slow
def test_a_spawned_worker_of_a_loader_runs_the_copy(kernel, monkeypatch):
    main = kernel()(
        HEAD
        + """
from parts import rates

class Points:
    def __getitem__(self, row):
        return np.float32([rates.RATE]), 0
"""
        + RATE.format("Points")
    )
    monkeypatch.setattr(samples, "START_METHOD", "spawn")
    with with_its_code(main.condition(rate=main.Share())):
        edit("parts/rates.py", "0.3", "0.7")
        source = samples.Source(
            "train", 1, dataset=code_copy.find_running("__main__", "Points")(), workers=1
        )
        (batch,) = source.read_ahead([np.arange(1)])
    assert batch.x.item() == pytest.approx(0.3)


class Signalling(flame.Callback):
    def __init__(self, number):
        self.number = number

    def on_evaluation(self, round, metrics):
        if round == 2:
            signal.raise_signal(self.number)


def interrupted(number, handler, **more):
    """Run as a script does, outside of the context that the test suite gives."""
    condition = flame.Condition(**SETTINGS | {"stop": {"rounds": 9}}, method="fedavg")
    before = signal.signal(number, handler)
    try:
        return contextvars.Context().run(flame.run, condition, log=Signalling(number), **more)
    finally:
        signal.signal(number, before)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("number", "handler", "end", "text"),
    [
        (signal.SIGINT, signal.default_int_handler, KeyboardInterrupt, "needs `resume=True`"),
        (signal.SIGTERM, signal.SIG_DFL, SystemExit, "143"),
    ],
)
def test_a_signal_saves_the_run_and_then_ends_the_script(project, number, handler, end, text):
    with pytest.raises(end, match=text):
        interrupted(number, handler)
    (path,) = Path("runs").iterdir()
    stored = RunDir(path)
    assert stored.verdict.verdict == "INTERRUPTED"
    assert flame.run(stored.runnable, resume=True).path.name == path.name
    assert model_of(path) == model_of(flame.run(stored.runnable, runs="whole").path)


def test_a_handler_of_the_script_gets_the_signal_after_the_run_is_saved(project):
    seen = []
    run = interrupted(signal.SIGTERM, lambda *told: seen.extend(Path().glob("runs/*/verdict.json")))
    assert (run.verdict, len(seen)) == ("INTERRUPTED", 1)


def test_a_folder_that_cannot_be_made_gets_a_sentence(project):
    condition = flame.Condition(**SETTINGS, method="fedavg")
    assert_refused(lambda: flame.run(condition, runs="data.txt"), "`data.txt`", "can write to")


@pytest.mark.slow
def test_a_script_may_keep_an_npz_file_open(kernel):
    def run_with(share):
        np.savez("shares.npz", share=np.array([share]))
        halved = "def share():\n    found = DATA['share']\n    found /= 2\n    return found[0]\n"
        main = kernel()(f"{HEAD}DATA = np.load('shares.npz')\n{halved}{RATE.format('share()')}")
        with main.DATA:
            return flame.run(main.condition(rate=main.Share()))

    first, second = run_with(0.5), run_with(0.25)
    assert (rates(first), rates(second)) == ({0.25}, {0.125})
    assert RunDir(first.path).run_fp != RunDir(second.path).run_fp
    assert rates(flame.run(RunDir(first.path).runnable)) == {0.25}


@pytest.mark.parametrize("package", ["parts", None])
def test_a_script_may_have_a_relative_import(kernel, package):
    later = "def later():\n    from .rates import RATE\n"
    Path("script.py").write_text(text := HEAD + later + RATE.format(0.25))
    main = kernel()(f"__file__, __package__ = 'script.py', {package!r}\n{text}")
    assert rates(flame.run(main.condition(rate=main.Share()))) == {0.25}


SCRIPT = """
import flame, torch
SEEN = []

class Own(flame.Task):
    def model(self):
        return torch.nn.Linear(4, 2)

    def train(self):
        with open("calls", "a") as file:
            print("open", file=file)
        SEEN.append(0.5)
        return torch.randn(80, 4), torch.arange(80) % 2

    def test(self):
        return torch.eye(4), torch.arange(4) % 2

class Reads(flame.Algorithm):
    def fit(self, client):
        for x, y in client.batches():
            client.step(SEEN[0] * client.loss(client.model(x), y))
"""


@pytest.mark.slow
def test_a_study_opens_the_task_of_a_script_once_and_its_classes_share_their_variables(kernel):
    main = kernel()(SCRIPT)
    shared = {"task": main.Own(), "clients": 4, "stop": {"rounds": 2}}
    for _ in ("made", "kept"):
        study = flame.experiment([main.Reads()], seeds=[1], **shared)
        assert Path("calls").read_text() == "open\n"
        Path("calls").unlink()
    alone = flame.run(flame.Condition(method=main.Reads(), seed=1, **shared), runs="alone")
    assert model_of(study[0].path) == model_of(alone.path)


NOISY = """
DRAWS = torch.Generator().manual_seed(0)

class Noisy(Own):
    def augment(self, x):
        return x + torch.randn(x.shape, generator=DRAWS)

class Jittered(torch.utils.data.Dataset):
    def __init__(self):
        self.draws = torch.Generator().manual_seed(0)

    def __len__(self):
        return 80

    def __getitem__(self, row):
        return row % 2 + torch.randn(4, generator=self.draws), row % 2

class Lazy(Own):
    def train(self):
        return Jittered()

class LazySites(flame.Task):
    def model(self):
        return torch.nn.Linear(4, 2)

    def client_train(self, client):
        return Jittered()

    def test(self):
        return torch.eye(4), torch.arange(4) % 2
"""


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore")
@pytest.mark.parametrize("name", ["Noisy", "Lazy", "LazySites"])
def test_a_run_does_not_begin_with_what_the_pre_flight_has_drawn_from_a_script(kernel, name):
    task = getattr(kernel()(SCRIPT + NOISY), name)()
    shared = {"task": task, "clients": 4, "stop": {"rounds": 2}}
    study = flame.experiment(["fedavg"], seeds=[1], **shared)
    alone = flame.run(flame.Condition(baseline="fedavg", seed=1, **shared), runs="alone")
    assert model_of(study[0].path) == model_of(alone.path)
