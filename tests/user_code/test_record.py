"""A run is reused only if the files and variables that its code has read are unchanged."""

import json
import re
import shutil
import sqlite3
import sys
from contextlib import closing, redirect_stdout
from importlib import import_module
from itertools import chain
from pathlib import Path

import h5py
import numpy as np
import polars as pl
import pytest
from safetensors.numpy import save_file

import flame as library
from flame.analysis.saved_curves import curve_text
from flame.store import reported_runs
from flame.store.curve_file import SUFFIX
from flame.store.rundir import RunDir
from flame.telemetry.checksums import forget_checksums
from flame.user_code.inputs.record import NAME, Input, Record, read_record
from tests.user_code.conftest import forget_modules, model_of

MODULE = """
import glob, json, ntpath, os, runpy, signal, sqlite3, subprocess, sys, tempfile, threading, time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import cache
from pathlib import Path
import flame, h5py, numpy as np, polars as pl
from safetensors import safe_open
from safetensors.numpy import load_file, save_file

HERE = Path(__file__).parent
_kept = None

def text(name="in/scale.txt"):
    return float(Path(name).read_text())

cached = cache(text)

def kept():
    global _kept
    _kept = _kept or text()
    return _kept

def act():
    {}
    return 1.0

class Reads(flame.FedAvg):
    def correct_gradient(self, gradient, x, given):
        if given.version == 3 and os.environ.pop("INTERRUPT", None):
            signal.raise_signal(signal.SIGTERM)
        return gradient * (act() if given.version >= 2 else 1)
"""
READERS = {
    "text": "text()",
    "absolute": "text(HERE / 'in/scale.txt')",
    "variable": "float(os.getenv('SCALE', '1'))",
    "expanded": "float(ntpath.expandvars('%SCALE%').replace('%SCALE%', '1'))",
    "copy": "float(os.environ.copy().get('SCALE', 1))",
    "prefix": "1 / (1 + len([name for name in os.environ if name.startswith('SCALE_')]))",
    "safetensors": "load_file('in/scale.safetensors')['scale'].item()",
    "compiled": "safe_open('in/scale.safetensors', 'np').get_tensor('scale').item()",
    "second call": "[tried(safe_open, it) for it in (None, 0, 'none', 'in/scale.safetensors')][-1]",
    "second reader": "[tried(it, 'in/scale.safetensors') for it in (tried, safe_open)][-1]",
    "mapped": "[*map(load_file, ['in/scale.safetensors'])][0]['scale'].item()",
    "polars": "pl.read_parquet(source='in/table/0.parquet').item()",
    "folder": "pl.read_parquet('in/table').item()",
    "star": "pl.read_parquet('in/table/*.parquet').item()",
    "hdf5": "h5py.File(Path('in') / 'scale.h5')['scale'][()].item()",
    "memmap": "np.memmap('in/scale.dat', 'float64')[0].item()",
    "database": "closing(base := sqlite3.connect('in/scale.db')) and row(base)",
    "thread": "ThreadPoolExecutor().submit(np.fromfile, 'in/scale.dat').result().item()",
    "flag": "0.5 if os.path.exists('halve') else 1.0",
    "glob": "1 / (1 + len([*Path('attacks').glob('*.json')]))",
    "root": "1 / (1 + len(glob.glob('*.json', root_dir='attacks')))",
    "listing": "1 / (1 + len(os.listdir('attacks')))",
    "code": "runpy.run_path('in/scale.py')['SCALE']",
    "import": "__import__('late').SCALE",
    "subprocess": "float(subprocess.check_output([sys.executable, '-S', 'in/scale.py']))",
}
ROW = """
def tried(reader, name):
    try:
        return reader(name, "np").get_tensor("scale").item()
    except Exception:
        return None

def row(base):
    with closing(base):
        return base.execute("select * from scale").fetchone()[0]
"""
WRITERS = {
    "log": "os.path.exists('log') or 0; print(time.time(), file=(log := open('log', 'a')));"
    " log.close()",
    "progress": "(file := Path('p.txt')).write_text(file.exists() * (file.exists() and"
    " file.read_text() or '') + '.')",
    "checkpoint": "save_file({'at': np.array([time.time()])}, 'c.st'); load_file('c.st')",
    "history": "h5py.File('h.h5', 'a').create_dataset(str(time.time_ns()), data=1).file.close()",
    "tracker": "os.makedirs('logs', exist_ok=True); os.mkdir(f'logs/{len(os.listdir(\"logs\"))}')",
    "temporary": "(folder := tempfile.TemporaryDirectory()); np.save(f'{folder.name}/a', 1);"
    " np.load(f'{folder.name}/a.npy'); folder.cleanup()",
    "job": "[os.getenv(it) for it in ('SLURM_JOB_ID', 'SLURMD_NODENAME', 'DB_PASSWORD')];"
    " os.environ.copy()",
    "updated": "open('n.txt', 'a').close(); (file := open('n.txt', 'r+')).write(file.read() + '.');"
    " file.close()",
    "archive": "import torch; torch.save(1, 'own.pt'); torch.load('own.pt')",
    "default": "os.environ.setdefault('MY_DEFAULT', 'on')",
    "cache": "os.path.exists('cache.npy') or np.save('cache.npy', 2); np.load('cache.npy')",
}
REPLACED = "runs left out: 1 replaced by later ones"
SMALL = {"task": "toy", "clients": 2, "clients_per_round": 2, "eval": {"every": 0}}


@pytest.fixture
def write(project, monkeypatch):
    """Return a function that gives all inputs a value."""
    monkeypatch.setenv("FLAME_CORES", "1")

    def write(scale):
        for folder in ("in/table", "attacks"):
            Path(folder).mkdir(parents=True, exist_ok=True)
        Path("in/scale.txt").write_text(str(scale))
        Path("in/scale.py").write_text(f"print(SCALE := {scale})")
        Path("late.py").write_text(LATE)
        np.float64([scale]).tofile("in/scale.dat")
        save_file({"scale": np.array([scale])}, "in/scale.safetensors")
        pl.DataFrame({"scale": [scale]}).write_parquet("in/table/0.parquet")
        with h5py.File("in/scale.h5", "w") as file:
            file["scale"] = scale
        Path("in/scale.db").unlink(missing_ok=True)
        with closing(sqlite3.connect("in/scale.db")) as base:
            base.executescript(f"create table scale as select {scale}")
        if scale != 1:
            monkeypatch.setenv("SCALE", str(scale))
            monkeypatch.setenv("SCALE_MORE", "1")
            Path("halve").touch()
            Path("attacks/one.json").touch()

    write(1.0)
    return write


LATE = "from pathlib import Path\nSCALE = float(Path('in/scale.txt').read_text())"


def define(line):
    Path("reads.py").write_text(MODULE.replace("{}", line) + ROW)


def go_on(world="sim", rounds=4, runs="runs", **settings):
    method = {"type": "reads:Reads", "steps": 1}
    condition = library.Condition(**SMALL, method=method, stop={"rounds": rounds}, **settings)
    return library.run(condition, world, runs=runs, resume=True).path


def again(cause="other contents of", **settings):
    with pytest.warns(UserWarning, match=f"is computed again, because it .*{cause}"):
        return go_on(**settings)


@pytest.mark.slow_except("text", "variable", "safetensors", "flag")
@pytest.mark.parametrize("reader", READERS)
def test_what_a_late_round_reads_counts_by_its_contents(write, project, reader):
    define(f"return {READERS[reader]}")
    first = go_on()
    write(1.0)
    assert go_on() == first
    write(0.5)
    forget_modules(project)
    with pytest.warns(UserWarning, match="it had other contents of `.*(?i:scale|halve|att|table)"):
        second = go_on()
    assert model_of(first) != model_of(second) == model_of(go_on(runs="fresh"))


@pytest.mark.slow
@pytest.mark.parametrize(
    "world",
    [
        library.World(pool=1),
        pytest.param(library.World(kind="real", workers=1, wait=False), marks=pytest.mark.real),
    ],
    ids=["pool", "real"],
)
def test_other_processes_record_what_they_read(write, world):
    define(f"return {READERS['safetensors']} * {READERS['variable']}")
    first = go_on(world)
    assert [file.name for file in first.glob("inputs*")] == [NAME]
    assert {each.name for each in read_record(first).inputs} == {"in/scale.safetensors", "$SCALE"}
    assert go_on(world) == first
    write(0.5)
    assert again(world=world) != first


@pytest.mark.slow_except("checkpoint")
@pytest.mark.parametrize("writer", WRITERS)
def test_outputs_and_a_jobs_variables_cost_no_run(write, monkeypatch, writer):
    define(WRITERS[writer])
    monkeypatch.setenv("MY_DEFAULT", "")
    monkeypatch.delenv("MY_DEFAULT")
    monkeypatch.setenv("DB_PASSWORD", "tulip")
    first = [go_on(seed=seed) for seed in (1, 2)]
    for name in ("SLURM_JOB_ID", "SLURMD_NODENAME", "DB_PASSWORD", "UNRELATED"):
        monkeypatch.setenv(name, "7")
    Path("cache.npy").unlink(missing_ok=True)
    Path("data.pkl").touch()
    monkeypatch.delenv("MY_DEFAULT", raising=False)
    assert [go_on(seed=seed) for seed in (1, 2)] == first
    assert library.open_runs().table(metrics=["time"]).frame["seeds"].to_list() == [2]


@pytest.mark.slow
def test_a_cache_that_is_gone_counts_if_its_source_has_changed(write):
    define("os.path.exists('c.npy') or np.save('c.npy', text()); return np.load('c.npy').item()")
    _, second = (go_on(seed=seed) for seed in (1, 2))
    write(0.5)
    Path("c.npy").unlink()
    assert again(seed=2) != second


@pytest.mark.slow
@pytest.mark.parametrize("call", ["cached()", "kept()", "__import__('late').SCALE", "script"])
def test_a_run_has_the_inputs_that_its_modules_keep(write, project, call):
    define(f"return {call.replace('script', 'cached()')}")
    if call == "script":
        library.Condition(**SMALL, method="reads:Reads", stop={"rounds": 1})
        import_module("reads").cached()
    first = [go_on(seed=seed) for seed in (1, 2)]
    forget_modules(project)
    assert go_on(seed=2) == first[1]
    write(0.5)
    assert again(seed=2) != first[1]


@pytest.mark.slow
def test_a_file_that_changes_during_the_run_has_no_known_contents(write):
    define("text(); subprocess.run([sys.executable, '-S', '-c', 'import append'])")
    Path("append.py").write_text("with open('in/scale.txt', 'a') as file: file.write('0')")
    first = go_on(rounds=3)
    write(1.0)
    assert again(rounds=3) != first


@pytest.mark.slow
def test_a_listed_input_costs_no_run(write, monkeypatch):
    define("return text() * float(os.getenv('SCALE', '1'))")
    first = go_on()
    write(0.5)
    monkeypatch.setenv("FLAME_IGNORES", "INTERRUPT, SCALE")
    assert again("`in/scale.txt`;") != first
    monkeypatch.setenv("FLAME_IGNORES", "INTERRUPT,SCALE,in")
    shutil.rmtree(go_on())
    assert go_on() == first


@pytest.mark.slow
def test_a_killed_run_goes_on_only_with_its_inputs(write, monkeypatch, flame):
    define("return text()")
    whole = go_on(rounds=6, runs="whole")
    monkeypatch.setenv("INTERRUPT", "1")
    with monkeypatch.context() as killed:
        killed.setattr("flame.user_code.inputs.recorder.InputRecorder.end", lambda *_, **__: None)
        cut = go_on(rounds=6)
    write(0.5)
    refused = flame("resume", str(cut))
    assert (refused.exit_code, "`in/scale.txt`" in refused.output) == (2, True)
    write(1.0)
    assert go_on(rounds=6) == cut
    assert model_of(cut) == model_of(whole)
    longer = go_on(rounds=7)
    write(0.5)
    assert again(rounds=7) != longer


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="only Linux tells the modes of open files")
@pytest.mark.parametrize("is_killed", [False, True])
def test_a_run_may_read_its_own_folder_and_an_open_log(write, monkeypatch, is_killed):
    own = "[it.read_bytes() for it in max(Path('runs').glob('*_sim')).rglob('*') if it.is_file()]"
    define(f"Path('out.log').read_text(); print(1, flush=True); glob.glob('runs/*_sim') and {own}")
    monkeypatch.setenv("INTERRUPT", "1")
    with open("out.log", "a") as log, redirect_stdout(log):
        with monkeypatch.context() as killed:
            if is_killed:
                killed.setattr("flame.user_code.inputs.recorder.InputRecorder.end", lambda _: None)
            cut = go_on(rounds=6)
        assert go_on(rounds=6) == cut
        go_on(seed=2)
        assert go_on(rounds=6) == cut


@pytest.mark.slow
def test_a_copy_of_the_project_has_its_own_inputs(write, project, monkeypatch):
    define("return text(HERE / 'in/scale.txt')")
    first = go_on()
    shutil.copytree(project, copy := project.with_name(f"{project.name}-copy"))
    forget_modules(project)
    monkeypatch.chdir(copy)
    monkeypatch.setattr(sys, "path", [str(copy), *sys.path[1:]])
    assert go_on() == first
    write(0.5)
    assert again() != first
    forget_modules(copy)


def test_no_mean_has_seeds_with_other_inputs(write, monkeypatch):
    define("os.getenv('SEED'); return text()")

    def rows(*seeds):
        for seed in seeds:
            monkeypatch.setenv("SEED", str(seed))
            go_on(seed=seed)
        return library.open_runs().table(metrics=["time"])

    assert rows(1, 2).frame["seeds"].to_list() == [2]
    write(0.5)
    mixed = rows(3)
    assert mixed.frame["seeds"].to_list() == [1]
    assert "2 that had other contents of `in/scale.txt` than the newest seed" in mixed.notes[0]
    with pytest.warns(UserWarning, match="other contents of"):
        assert rows(1, 2).frame["seeds"].to_list() == [3]


def test_curve_files_tell_seeds_with_other_inputs_apart(write, monkeypatch):
    define("os.getenv('SEED'); os.getenv('NOISE'); return text()")

    def export(seed):
        monkeypatch.setenv("SEED", str(seed))
        Path(f"curves/{(run := go_on(seed=seed)).name}{SUFFIX}").write_text(curve_text(RunDir(run)))
        return run

    def table(*more):
        found = library.open_runs(["curves", *more]).table(metrics=["time"])
        return found.frame["seeds"].to_list(), " ".join(found.notes)

    Path("curves").mkdir()
    export(1), export(2)
    assert table()[0] == [2]
    write(0.5)
    monkeypatch.setenv("SEED", "4")
    beside = go_on(seed=4, runs="beside").parent
    assert "2 that had other contents of" in table(beside)[1]
    monkeypatch.setenv("NOISE", "loud")
    export(3)
    seeds, notes = table()
    assert (seeds, "contents of a file or a variable" in notes) == ([1], True)
    texts = {file: file.read_text() for file in Path("curves").iterdir()}
    assert not any(
        word in text for word in ("scale.txt", "NOISE", "loud") for text in texts.values()
    )
    with monkeypatch.context() as listed:
        listed.setenv("FLAME_IGNORES", "NOISE,in/scale.txt")
        assert table()[0] == [3]
    for file, text in texts.items():  # as those of earlier releases
        file.write_text(text.replace('"inputs":', '"unknown":'))
    assert table()[0] == [3]


def exported(seed):
    Path("curves").mkdir(exist_ok=True)
    run = go_on(seed=seed)
    Path(f"curves/{run.name}{SUFFIX}").write_text(text := curve_text(RunDir(run)))
    table = library.open_runs("curves").table(metrics=["time"])
    return json.loads(text), table.frame["seeds"].to_list(), " ".join(table.notes)


def test_nobody_else_can_compute_the_hashes_of_inputs(write, monkeypatch, tmp_path):
    define("os.getenv('DOOR'); return text()")
    monkeypatch.setenv("DOOR", "4711")
    mine = exported(1)[0]["inputs"]
    salt = reported_runs._salt()
    assert reported_runs._salt.__wrapped__() == salt
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "other"))
    monkeypatch.setattr(reported_runs, "_salt", reported_runs._salt.__wrapped__)
    theirs, seeds, notes = exported(2)
    assert len(mine) == len(theirs["inputs"]) == 3
    assert {*chain(*mine.items())} & {*chain(*theirs["inputs"].items())} == {"salt"}
    assert (seeds, "several users or machines" in notes) == ([2], True)


@pytest.mark.parametrize("follows", [None, "value", "variable"])
def test_curve_files_tell_seeds_with_other_values_apart(write, monkeypatch, follows):
    define("os.getenv('SEED')")
    monkeypatch.delenv("FLAME_IGNORES")
    go_on(runs="first")  # which imports the module
    module = import_module("reads")
    module.EPOCHS, module.LAYERS = 1, 2  # each equals one of the seeds by chance
    for seed in (1, 2):
        module.DRAWN = np.random.default_rng(seed).normal(size=50)
        module.CHOSEN = seed if follows == "value" else 0
        monkeypatch.setenv("SEED", str(seed) if follows == "variable" else "none")
        _, seeds, notes = exported(seed)
    folders = library.open_runs().table(metrics=["time"]).frame["seeds"].to_list()
    assert seeds == folders == ([2] if follows else [1])
    assert ("1 that had other values in their modules" in notes) == (not follows)
    monkeypatch.setenv("FLAME_IGNORES", "DRAWN")
    assert library.open_runs("curves").table(metrics=["time"]).frame["seeds"].to_list() == [2]


def test_a_name_need_not_be_valid_text(tmp_path):
    Record({}, [], found := [Input("read", "caf\udce9"), Input("read", "é")]).write(tmp_path)
    assert read_record(tmp_path).inputs == found


def test_an_experiment_computes_again_on_purpose(write):
    def study(**more):
        return library.experiment(["fedavg"], seeds=[1], stop={"rounds": 1}, **SMALL, **more).paths

    first, second = study(), study(resume=False)
    assert first != second == study()
    assert library.open_runs().table(metrics=["time"]).notes[0] == REPLACED


def tools_in_use():
    return [tool for tool in range(6) if sys.monitoring.get_tool(tool)]


@pytest.mark.parametrize("free", [[0], []])
def test_a_run_is_reused_only_if_it_could_be_watched(write, request, free):
    define("return text()")
    for tool in {*range(6)} - {*free, *tools_in_use()}:
        sys.monitoring.use_tool_id(tool, "another tool")
        request.addfinalizer(lambda tool=tool: sys.monitoring.free_tool_id(tool))
    before = tools_in_use()
    first = go_on()
    assert tools_in_use() == before
    assert go_on() == first if len(before) < 6 else again("no whole record") != first


def as_of_0_14(run):
    forget_checksums(run)
    (run / NAME).unlink()
    stored = json.loads((run / "condition.json").read_text())
    (run / "condition.json").write_text(json.dumps(stored | {"code": "0.14.0+0"}))
    return run


@pytest.mark.slow
def test_a_run_without_a_record_is_made_once_more_unless_it_is_to_be_kept(write, monkeypatch):
    define("return text()")
    old = as_of_0_14(go_on())
    with pytest.warns(UserWarning, match="didn't record which files.*`FLAME_KEEP=") as said:
        new = go_on()
    assert old != new == go_on()
    assert library.open_runs().table(metrics=["time"]).notes[0] == REPLACED
    monkeypatch.setenv("INTERRUPT", "1")
    cut = as_of_0_14(go_on(rounds=6, seed=2))
    monkeypatch.setenv("INTERRUPT", "1")
    with pytest.warns(UserWarning, match="didn't record which files"):
        again = go_on(rounds=6, seed=2)
    assert again != cut
    shutil.rmtree(again)
    monkeypatch.setenv("FLAME_KEEP", re.search("KEEP=(\\w+)", str(said[0].message))[1])
    assert go_on(rounds=6, seed=2) == cut
    assert RunDir(cut).verdict.verdict == "COMPLETED"
    monkeypatch.delenv("FLAME_KEEP")
    assert go_on(rounds=6, seed=2) == cut
