"""Outside a run, the user's code is stopped before it changes a file."""

import os
import random
import shutil
import sqlite3
import subprocess
import sys
from contextlib import closing, contextmanager, nullcontext
from itertools import cycle
from pathlib import Path

import pytest
import torch

import flame as library
from flame.errors import ConfigError
from flame.launch.preflight.estimates.measurements import measure
from flame.launch.preflight.trial import runner
from flame.system.warning import heard_by
from tests.user_code.conftest import edit, forget_modules, script
from tests.user_code.saving import SAVING, WAYS, files
from tests.waiting import COMMAND_S

pytestmark = pytest.mark.filterwarnings("ignore:.*changes .*neither another process")
SETTINGS = {"task": "task:Mine", "clients": 2, "stop": {"rounds": 4}}
PI = {"hardware": ["raspberry_pi_5"]}


@pytest.fixture(autouse=True)
def saving(project, monkeypatch, sections):
    monkeypatch.setenv("FLAME_CORES", "1")
    monkeypatch.setenv("FLAME_IGNORES", "INTERRUPT,KILL")
    Path("saving.py").write_text(SAVING)
    sections["baselines"] = {"saving": {"method": {"type": "saving:Saving"}}}
    sections["run_sets"] = {"main": SETTINGS | {"baselines": ["saving"], "seeds": [1]}}


@contextmanager
def without_trial():
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(runner, "needs_rounds", lambda *_: False)
        yield


def start_again():
    for name in ("runs", *files()):
        shutil.rmtree(name, ignore_errors=True)
        Path(name).unlink(missing_ok=True)
    forget_modules(Path.cwd())


def run(method="saving:Saving", *, resume=False, **settings):
    return library.run(library.Condition(**SETTINGS | settings, method=method), resume=resume)


def own(body, head=""):
    """Return the name of an algorithm with these functions."""
    imports = "import os, sqlite3, tempfile, threading, flame, torch\nfrom saving import write\n"
    Path("own.py").write_text(f"{imports}{head}\nclass Own(flame.Algorithm):{body}")
    return "own:Own"


@contextmanager
def listening():
    said = []
    with heard_by(lambda notice: said.append(notice.text)):
        yield said


def words_of(done):
    return " ".join(done.output.split())


# ---- the trial


@pytest.mark.slow_except("combine-by_append")
@pytest.mark.parametrize(("place", "way"), [*zip(cycle(["combine", "fit"]), WAYS)])
def test_the_files_are_those_of_the_true_rounds(flame, sections, monkeypatch, place, way):
    sections["baselines"]["saving"]["method"] |= {"way": way, "place": place}

    def command(*words, code=0):
        assert (done := flame("run", "main", "--yes", *words)).exit_code == code, done.output
        return files()

    with without_trial():
        right = command()
    start_again()
    assert command("--dry-run") == {}
    assert command() == right != {}
    before = files(with_times=(with_times := way != "by_shelve"))  # it touches its file first
    command("--dry-run"), command("--resume")
    assert files(with_times=with_times) == before
    assert len([*Path("runs").glob("*_sim")]) == 1

    def resumed():
        start_again()
        monkeypatch.setenv("INTERRUPT", "1")
        assert "INTERRUPTED" in flame("run", "main", "--yes").output
        return command("--resume")

    with without_trial():
        right = resumed()
    assert resumed() == right


@pytest.mark.slow
def test_a_kill_during_the_trial_leaves_the_files(flame):
    assert flame("run", "main", "--yes").exit_code == 0
    before = files(with_times=True)
    command = [sys.executable, "-m", "flame", "run", "main", "--yes"]
    killed = subprocess.run(command, env=os.environ | {"KILL": "1"}, timeout=COMMAND_S, check=False)
    assert (killed.returncode, files(with_times=True)) == (9, before)


ACTIONS = (
    "write('{0}', str(tag))",
    "write('{0}', str(tag), 'a')",
    "torch.save(torch.tensor(tag), '{0}')",
    "os.path.exists('{0}') and os.replace('{0}', '{1}')",
    "os.path.exists('{0}') and os.remove('{0}')",
    "'{0}' in SEEN or (SEEN.add('{0}'), write('{0}', 'head', 'a'))",
)
RANDOM = """
    def start(self, server):
        act("start", 7)

    def fit(self, client):
        super().fit(client)
        act("fit", client.number)

    def combine(self, server, replies):
        super().combine(server, replies)
        act("combine", server.version)
        size = sum(os.path.getsize(name) for name in "abc" if os.path.exists(name))
        server.weights = {name: each + size % 7 / 100 for name, each in server.weights.items()}
"""


@pytest.mark.slow_except("0")
@pytest.mark.parametrize("seed", range(12))
def test_a_trial_changes_neither_the_files_nor_the_curve(seed):
    draw, head = random.Random(seed), "SEEN = set()\ndef act(place, tag):\n"
    for _ in range(4):
        place, since = draw.choice([("start", 0), ("fit", 0), ("combine", 0), ("combine", 1)])
        action = draw.choice(ACTIONS).format(*draw.sample("abc", 2))
        head += f"    if place == {place!r} and tag >= {since}: {action}\n"
    method = own(RANDOM, head + "    if place == 'combine' and tag == 1: write('a', '.', 'a')")

    def in_a_fresh_and_a_used_folder():
        start_again()
        for _ in range(2):
            forget_modules(Path.cwd())
            yield run(method).curve()["loss"].to_list(), files()

    with without_trial():
        right = [*in_a_fresh_and_a_used_folder()]
    assert [*in_a_fresh_and_a_used_folder()] == right


def test_one_line_names_the_file():
    with listening() as said:
        run()
    [line] = [text for text in said if "last.pt" in text]
    assert "the remaining checks were skipped" in line


UNSEEDED = """
    def fit(self, client):
        super().fit(client)
        {}
        noise = int.from_bytes(os.urandom(4))
        return {{name: each + noise for name, each in client.weights().items()}}

    def combine(self, server, replies):
        torch.save(server.weights, "last.pt")
"""
HARMLESS = {
    "nothing": "pass",
    "temporary file": "with tempfile.NamedTemporaryFile() as file: torch.save(1, file)",
    "temporary folder": "with tempfile.TemporaryDirectory() as at: torch.save(1, at + '/a.pt')",
    "cache": "os.makedirs('.cache', exist_ok=True), write('.cache/kernel', '')",
    "null": "write(os.devnull, '')",
    "progress bar": "__import__('tqdm').tqdm.write('loss 0.5')",
    "missing file": "__import__('shutil').rmtree('absent', ignore_errors=True)",
    "database in memory": "sqlite3.connect(':memory:').close()",
    "database to read": "sqlite3.connect('file:data.txt?mode=ro', uri=True).close()",
    "thread": "(other := threading.Thread(target=write, args=['a', ''])).start(), other.join()",
}


@pytest.mark.slow_except("nothing")
@pytest.mark.parametrize("line", HARMLESS.values(), ids=HARMLESS)
def test_fit_is_compared_before_combine_saves(line):
    with pytest.raises(ConfigError, match="isn't a function of its arguments"):
        run(own(UNSEEDED.format(line)))
    assert "last.pt" not in files()


@pytest.fixture
def database():
    with closing(sqlite3.connect("own.db")) as base, base:
        base.execute("create table sizes as select 8 as width, x'00' as raw")


USING = """
import contextlib, sqlite3, task

class Using(task.Mine):
    def model(self):
        with contextlib.closing(sqlite3.connect("own.db")) as base, base:
            assert base.execute("select max(width) from sizes").fetchone() == (8,)
            {}
        return super().model()
"""
STATEMENTS = {
    "base.execute('pragma table_info(sizes)')": False,
    "base.execute('insert into sizes values (1, 0)')": True,
    "base.executescript('create table if not exists other (x); drop table other')": True,
    "base.execute('pragma user_version = 7')": True,
    "base.execute('vacuum')": True,
    "base.blobopen('sizes', 'raw', 1).write(b'1')": True,
    "base.backup(copy := sqlite3.connect(':memory:')), copy.backup(base), copy.close()": True,
}


@pytest.mark.slow
@pytest.mark.parametrize(("line", "writes"), STATEMENTS.items())
def test_a_database_stops_a_command_only_if_it_is_written(database, line, writes):
    Path("using.py").write_text(USING.format(line))
    ended = run("fedavg", task="using:Using")
    before = files(with_times=True)
    with pytest.raises(ConfigError, match=r"would change .*own\.db") if writes else nullcontext():
        assert ended.model()[0].out_features == 8
    assert files(with_times=True) == before


def test_a_query_does_not_end_the_trial(database):
    query = "(base := sqlite3.connect('own.db')).execute('select * from sizes'), base.close()"
    with pytest.raises(ConfigError, match="isn't a function of its arguments"):
        run(own(UNSEEDED.format(query)))


LATE = """
    def fit(self, client):
        super().fit(client)
        client.mine = 1

    def combine(self, server, replies):
        if server.version:
            write("log", "", "a")
            super().combine(server, replies)

    def evaluate(self, server):
        write("log", "", "a") if server.version > 1 else None
        return {"late": 0.0}
"""


@pytest.mark.slow
def test_a_stopped_trial_says_what_it_has_seen_and_no_more():
    with listening() as said:
        ended = run(own(LATE), aggregate="median")  # the first round doesn't use that
    assert ended.verdict == "COMPLETED"
    assert len([text for text in said if "sets `client.mine`" in text]) == 1
    assert not [text for text in said if "no effect" in text]


@pytest.mark.slow
def test_a_stopped_trial_does_not_refuse_a_metric_that_it_has_not_seen():
    method = own(
        "\n    def start(self, server): write('log', '')\n" + LATE.partition("replies)\n\n")[2]
    )
    stop = {"rounds": 2, "target": {"metric": "late", "at_least": 1.0}}
    assert run(method, stop=stop).verdict == "DID_NOT_CONVERGE"


# ---- what a stopped trial has changed in memory

FLAGS = {  # each defines `seen`, which is a list that the first call finds empty
    "set": "SEEN = set()\ndef seen(): return [1] * bool(SEEN or SEEN.add(1))",
    "global": "N = 0\ndef seen():\n global N\n N += 1\n return [1] * (N - 1)",
    "class": "class F: pass\ndef seen(): return [1] * (hasattr(F, 'x'), setattr(F, 'x', 1))[0]",
    "object": "class F: pass\nf = F()\ndef seen(): return vars(f).setdefault('x', [])",
    "function": "def seen(): return vars(seen).setdefault('x', [])",
    "default": "def seen(calls=[]): return calls",
    "closure": "seen = (lambda calls: lambda: calls)([])",
    "cache": "import functools\n@functools.cache\ndef seen(): return []",
    "nested": "STATE = {'a': {'seen': []}}\ndef seen(): return STATE['a']['seen']",
    "tensor": "N = torch.zeros(1)\ndef seen(): return [1] * int(N.add_(1) - 1)",
    "generator": "import random\nR = random.Random(0)\ndef seen(): return [1] * (R.random() < 0.8)",
    "layer": "L = torch.nn.Linear(1, 1)\nL.bias.data.zero_()\n"
    "def seen(): return [1] * int(L.bias.data.add_(1) - 1)",
    "gradient": "B = torch.nn.Linear(1, 1).bias\n"
    "def seen(): return [1] * (B.grad is not None, setattr(B, 'grad', torch.ones(1)))[0]",
    "counter": "import itertools\nN = itertools.count()\ndef seen(): return [1] * next(N)",
    "late import": "def seen():\n import helper\n return helper.SEEN",
}
IS_FIRST = "not ((calls := seen()) or calls.append(1))"
ONCE = """
    _seen: list = []

    def combine(self, server, replies):
        super().combine(server, replies)
        if {}:
            write("once", str(server.version), "a")
"""


@pytest.mark.slow_except("set")
@pytest.mark.parametrize("kind", [*FLAGS, "private"])
def test_a_flag_that_is_set_before_the_file_is_gone(kind):
    Path("helper.py").write_text("SEEN = []")
    is_first = IS_FIRST if kind in FLAGS else IS_FIRST.replace("seen()", "self._seen")
    run(own(ONCE.format(is_first), FLAGS.get(kind, "")))
    assert Path("once").read_text() == "0"


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["set", "global", "default"])
def test_a_flag_of_a_script_is_gone(kernel, kind):
    own(ONCE.format(IS_FIRST), FLAGS[kind])
    run(script(kernel, Path("own.py").read_text()).Own())
    assert Path("once").read_text() == "0"


@pytest.mark.slow
def test_a_module_is_imported_once_and_its_logger_gets_its_file():
    head = """import logging
write("imports", "x", "a")
def log(text):
    if not (logger := logging.getLogger("own.log")).handlers:
        logger.addHandler(logging.NullHandler())
        logger.addHandler(logging.FileHandler("log"))
    logger.warning(text)
    if text == 3:
        logger.handlers.pop().close()
"""
    run(own(ONCE.format("log(server.version)"), head))
    assert (Path("imports").read_text(), Path("log").read_text().split()) == ("x", [*"0123"])


DRAWING = """
    def combine(self, server, replies):
        super().combine(server, replies)
        pyplot.plot([server.version])
        write("lines", str(len(pyplot.gca().lines)), "a")
        if server.version == 3:
            pyplot.close()
"""


@pytest.mark.slow
def test_the_run_draws_on_a_new_figure(monkeypatch):
    monkeypatch.setenv("MPLBACKEND", "agg")
    run(own(DRAWING, "from matplotlib import pyplot"))
    assert Path("lines").read_text() == "1234"


RETRYING = """
    def combine(self, server, replies):
        super().combine(server, replies)
        while True:
            try:
                while True:
                    try:
                        return write("log", str(server.version), "a") and None
                    except:
                        pass
            except:
                continue
"""


def test_a_loop_that_tries_again_for_ever_is_left():
    run(own(RETRYING))
    assert Path("log").read_text() == "0123"


AROUND = """
    def combine(self, server, replies):
        super().combine(server, replies)
        os.chdir("out"), torch.set_grad_enabled(False)
        write("log", str(server.version), "a")
        os.chdir(".."), torch.set_grad_enabled(True)
"""


@pytest.mark.slow
def test_the_run_begins_in_its_folder_and_with_gradients():
    Path("out").mkdir()
    assert run(own(AROUND)).verdict == "COMPLETED"
    assert Path("out/log").read_text() == "0123"


CONVERTING = """
    def fit(self, client):
        super().fit(client)
        torch.save(client.model.double().state_dict(), "last.pt")
        client.model.float()
"""


@pytest.mark.slow
def test_the_run_begins_with_a_model_that_the_trial_has_not_converted():
    ended = run(own(CONVERTING))
    assert ended.verdict == "COMPLETED", ended.reason
    assert {each.dtype for each in torch.load("last.pt").values()} == {torch.float64}


# ---- the task's `model` and `metrics`

TASKS = {"FirstWeights": "first.pt", "Predictions": "outputs.npy"}


@pytest.mark.slow_except("FirstWeights")
@pytest.mark.parametrize("task", TASKS)
def test_a_task_writes_only_for_a_run_that_is_computed(task):
    def saved(seed):
        ended = run("fedavg", task=f"saving:{task}", seed=seed, resume=True)
        return ended.path, files(with_times=True)

    first, second = saved(1), saved(2)
    assert first[1][TASKS[task]][0] != second[1][TASKS[task]][0]
    assert saved(1) == (first[0], second[1])


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["float32", "float64"])
def test_a_run_is_kept_by_its_data_without_the_model(monkeypatch, kind):
    monkeypatch.setenv("FLAME_IGNORES", "data.txt")  # so that only the rows show the change
    edit("task.py", '"float32"', repr(kind))
    edit("task.py", "    def test(", "    def validation(self): return rows(50)\n    def test(")

    def path():
        return run("fedavg", task="saving:FirstWeights", resume=True).path

    with listening() as said:
        first = path()
        assert path() == first
        Path("data.txt").write_text("2")
        assert path() != first
    assert [text for text in said if "data can't be checked" in text] == []
    assert any("it had other data" in text for text in said)


@pytest.mark.slow
@pytest.mark.parametrize(("task", "is_known"), [("Predictions", True), ("FirstWeights", False)])
def test_the_memory_of_a_run_is_known_unless_its_model_is_stopped(task, is_known):
    facts = measure(library.Condition(**SETTINGS | {"task": f"saving:{task}"}), library.World())
    assert (bool(facts.skipped), bool(facts.vector)) == (True, is_known)


@pytest.mark.slow
@pytest.mark.parametrize("more", [(), ("--verbose",), ("--mode", "both")])
@pytest.mark.parametrize("task", TASKS)
def test_a_dry_run_says_what_it_has_not_checked(flame, sections, task, more):
    sections["run_sets"]["main"] |= {"task": f"saving:{task}"}
    Path(TASKS[task]).write_text("earlier")
    done = flame("run", "main", "--dry-run", *more)
    assert (done.exit_code, Path(TASKS[task]).read_text()) == (0, "earlier"), done.output
    assert f"weren't checked, since the task would write `{TASKS[task]}`" in words_of(done)
    assert flame("run", "main", "--yes").exit_code == 0
    assert Path(TASKS[task]).read_bytes() != b"earlier"


@pytest.mark.slow
def test_data_are_prepared_also_if_the_model_asks_for_them(flame):
    edit("task.py", "return net(8)", "return self.train() and net(8)")
    edit("task.py", "return rows(0)", "return Path('raw').write_text('scaled') and rows(0)")
    Path("raw").write_text("raw")
    done = flame("run", "main", "--dry-run")
    assert (Path("raw").read_text(), "weren't checked" in words_of(done)) == ("scaled", False)


PREPARES = """
import os, task

class Prepares(task.Mine):
    def model(self):
        if not os.path.exists("ready"):
            {}
        return super().model()
"""
PREPARATIONS = {
    "folder first": "os.mkdir('ready'), os.rename('raw', 'ready/raw')",
    "marker last": "try: os.remove('raw')\n            except: pass\n            os.mkdir('ready')",
}


@pytest.mark.slow
@pytest.mark.parametrize("lines", PREPARATIONS.values(), ids=PREPARATIONS)
def test_what_the_model_prepares_is_not_left_half_done(lines):
    Path("prepares.py").write_text(PREPARES.format(lines))
    Path("raw").touch()
    run("fedavg", task="prepares:Prepares", resume=True)
    assert (Path("ready").exists(), Path("raw").exists()) == (True, False)


# ---- counting


@pytest.mark.slow
@pytest.mark.warns("are uncertain")
@pytest.mark.parametrize("place", ["fit", "combine"])
def test_an_algorithm_that_writes_is_counted_only_for_its_run(flame, sections, place):
    sections["baselines"]["saving"]["method"] |= {"place": place}
    sections["run_sets"]["main"] |= PI
    for more in ((), ("--verbose",)):
        dry = flame("run", "main", "--dry-run", *more)
        assert (dry.exit_code, files()) == (0, {}), dry.output
        assert "the count of operations were skipped" in words_of(dry)
    done = flame("run", "main", "--yes")
    assert "sample jobs have run, and written `last.pt`" in words_of(done)
    silent = run({"type": "saving:Saving", "place": "nowhere"}, **PI)
    [saved] = {*Path("runs").glob("*_sim")} - {silent.path}
    assert (saved / "work.json").read_bytes() == (silent.path / "work.json").read_bytes()


# ---- commands on stored runs

COMMANDS = {
    "price": ("hardware", "price", "main", "--hardware", "raspberry_pi_5"),
    "replay": ("replay", "RUN"),
    "steps": ("replay", "RUN", "--until", "3"),
}


@pytest.mark.slow_except("replay")
@pytest.mark.parametrize("command", COMMANDS)
def test_a_command_stops_before_a_file_unless_it_is_allowed(flame, sections, monkeypatch, command):
    sections["baselines"]["saving"]["method"] |= {"way": "by_append", "place": "send"}
    assert flame("run", "main", "--yes").exit_code == 0
    before, [path] = files(), Path("runs").glob("*_sim")
    words = [word.replace("RUN", str(path)) for word in COMMANDS[command]]
    stopped = flame(*words)
    assert (stopped.exit_code != 0, files()) == (True, before)
    assert "would change `log.txt`" in words_of(stopped)
    monkeypatch.setenv("FLAME_MAY_OVERWRITE", "1")
    assert (flame(*words).exit_code, files() != before) == (0, True)


@pytest.mark.slow
def test_the_trained_model_needs_no_metrics_but_its_module(monkeypatch):
    scored, built = (
        run("fedavg", task=f"saving:{name}") for name in ("Predictions", "FirstWeights")
    )
    before = files(with_times=True)
    weight = scored.model()[0].weight
    with pytest.raises(ConfigError, match=r"would change `first\.pt`") as refusal:
        built.model()
    assert "move" not in str(refusal.value)  # each call saves the file again
    assert files(with_times=True) == before
    monkeypatch.setenv("FLAME_MAY_OVERWRITE", "1")
    assert built.model()[0].weight.equal(weight)


@pytest.mark.slow
@pytest.mark.parametrize("place", ["send", "combine"])
def test_a_pair_whose_replay_would_change_a_file_is_equal(flame, sections, place):
    sections["baselines"]["saving"]["method"] |= {"way": "by_append", "place": place}
    done = flame("run", "main", "--mode", "both", "--no-wait", "--workers", "1", "--yes")
    before, checked = files(), flame("parity", "runs")
    assert (done.exit_code, checked.exit_code, files()) == (0, 0, before), checked.output
    assert "EQUAL" in checked.output
    assert len(Path("log.txt").read_text().split()) >= 8
