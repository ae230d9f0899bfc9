"""An unused function in a module, and a folder that is named after the clock, cost no run."""

from pathlib import Path

import pytest

import flame as library
from flame.store.rundir import RunDir
from flame.user_code.output_variables import _output_places
from tests.user_code.conftest import SETTINGS, edit, forget_modules, model_of, script

SCRIPT = """
__file__ = "script.py"
import flame, task
class Scripted(task.Mine): ...
"""


@pytest.mark.slow_except("module")
@pytest.mark.parametrize("place", ["module", "script"])
def test_runs_from_before_a_new_function_are_kept_and_go_on(project, kernel, monkeypatch, place):
    def run(seed, rounds=5, runs="runs"):
        forget_modules(project)
        main = script(kernel, SCRIPT)
        task = "task:Mine" if place == "module" else main.Scripted()
        settings = SETTINGS | {"stop": {"rounds": rounds}, "method": "method:Late"}
        condition = library.Condition(task=task, seed=seed, **settings)
        return library.run(condition, runs=runs, resume=True).path

    monkeypatch.setenv("FLAME_CORES", "1")
    first = run(1)
    monkeypatch.setenv("INTERRUPT", "1")
    cut = run(2)
    edit("models.py", "def net(width):", "def sketch(): ...\ndef net(width):")
    assert (run(1), run(2)) == (first, cut)
    assert RunDir(cut).code.edited_files() == []
    run(3)
    table = library.open_runs().table(metrics=["time"])
    assert (table.frame["seeds"].to_list(), "code" in " ".join(table.notes)) == ([3], False)
    assert model_of(longer := run(1, 6)) == model_of(run(1, 6, "fresh"))
    assert run(1, 6) == longer
    edit("models.py", "ReLU", "Tanh")
    assert RunDir(cut).code.edited_files() == ["models.py"]
    assert run(1) != first


@pytest.mark.parametrize(
    ("use", "is_harmless"),
    [
        ("torch.save(w, OUT / f'{n}.pt'); OUT.mkdir(parents=True); print('in', OUT)", True),
        ("os.makedirs(config.OUT); np.save(file=os.path.join(OUT, 'a'), arr=w)", True),
        ("with open(f'{OUT}/log', 'a') as file: ...\n(OUT / 'a').open(mode='w')", True),
        ("path = OUT / 'a'; path.write_text('a'); board = SummaryWriter(str(OUT))", True),
        ("torch.save(w, OUT / 'a'); torch.load(OUT / 'a')", False),
        ("path = OUT / 'a'; path.exists()", False),
        ("open(OUT / 'a')", False),
        ("open(OUT / 'a', 'a+')", False),
        ("'noisy' in str(OUT)", False),
        ("seed = write_seed(OUT)", False),
        ("save(OUT)\ndef save(path): torch.load(path)", False),
        ("getattr(config, 'OUT')", False),
        ("from config import OUT as IN", False),
        ("def fit(folder=OUT): ...", False),
    ],
)
def test_a_variable_counts_unless_all_its_uses_write(use, is_harmless):
    clock = "STAMP = time.strftime('%H%M'); OUT = Path('out') / STAMP"
    assert [name in _output_places((clock, use)) for name in ("STAMP", "OUT")] == [is_harmless] * 2
    assert "OUT" not in _output_places((clock, "OUT = Path('out')", use))


PLACE = """
import time
from pathlib import Path
OUT = Path("out") / str(time.time_ns())
OUT.mkdir(parents=True)
"""
SAVING = """
import flame, method

class Saving(method.Late):
    def correct_gradient(self, gradient, x, given):
        (OUT / f"{given.version}.txt").write_text("saved")
        return gradient
"""


@pytest.mark.slow
@pytest.mark.parametrize("start", [PLACE, "from config import OUT"], ids=["script", "module"])
def test_a_folder_named_after_the_clock_costs_no_run(project, kernel, monkeypatch, flame, start):
    def run(end="", **more):
        forget_modules(project)
        Path("script.py").write_text(text := start + SAVING + end)
        main = kernel()(f"__file__ = 'script.py'\n{text}")
        return library.run(library.Condition(method=main.Saving(), **SETTINGS, **more), resume=True)

    monkeypatch.setenv("FLAME_CORES", "1")
    Path("config.py").write_text(PLACE)
    if start != PLACE:
        Path("method.py").write_text("import config\n" + Path("method.py").read_text())
    first = run().path
    assert run().path == first
    monkeypatch.setenv("INTERRUPT", "1")
    cut = run(seed=7).path
    forget_modules(project)
    assert flame("resume", str(cut)).exit_code == 0
    assert run(seed=7).path == cut
    assert len([*Path("out").glob("*/4.txt")]) == 2
    assert library.open_runs().table(metrics=["time"]).frame["seeds"].to_list() == [2]
    reading = "def afterwards(): return (OUT / '4.txt').read_text()"
    assert len({first, run(reading).path, run(reading).path}) == 3
