"""What isn't a run leaves the user's files as they were."""

import io
import os
import pdb
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import numpy as np
import pytest

import flame as library
from flame.errors import ConfigError
from flame.user_code import file_backups
from flame.user_code.file_backups import keeping_files
from tests.waiting import COMMAND_S

SAVING = """
import os, shutil, sqlite3, time
from contextlib import closing
from pathlib import Path
import flame, h5py, polars as pl, task, torch
from safetensors.torch import save_file

OUT = Path(__file__).parent / "out"

class Scored(task.Mine):
    def metrics(self, outputs, labels):
        torch.save((outputs, time.time()), "outputs.pt")
        return {"accuracy": (outputs.argmax(1) == labels).float().mean()}

class Saving(flame.Algorithm):
    def start(self, server):
        shutil.rmtree(OUT / "clients", ignore_errors=True)
        os.makedirs(OUT / "clients")
        h5py.File("history.h5", "w").close()

    def fit(self, client):
        super().fit(client)
        torch.save(client.weights(), OUT / "clients" / f"{client.number}-{client.version}.pt")

    def combine(self, server, replies):
        super().combine(server, replies)
        save_file(dict(server.weights), OUT / "last.safetensors")
        pl.DataFrame({"at": [time.time()]}).write_parquet("at.parquet")
        Path("best.part").write_text(str(time.time()))
        os.replace("best.part", "best.txt")
        with h5py.File("history.h5", "r+") as file, open("train.log", "a") as log:
            file[str(len(file))] = time.time()
            print(server.version, file=log)
        with closing(sqlite3.connect("history.db")) as base, base:
            base.execute("create table if not exists rounds (at)")
            base.execute("insert into rounds values (?)", [time.time()])
        if os.environ.get("KILL"):
            os._exit(9)

class Refused(Saving):
    def evaluate(self, server):
        raise ValueError("no")
"""
SETTINGS = {"task": "saving:Scored", "clients": 2, "clients_per_round": 2, "stop": {"rounds": 4}}


def files():
    own = ("runs", "state", "__pycache__", "experiments.yaml")
    paths = (path for path in Path().rglob("*") if {*path.parts}.isdisjoint(own))
    return {path: path.is_file() and (path.read_bytes(), path.stat().st_mtime_ns) for path in paths}


@pytest.fixture
def saving(project, monkeypatch, sections):
    def no_right(*_, **__):
        raise OSError("A required privilege is not held by the client")

    monkeypatch.setattr(os, "symlink", no_right)
    monkeypatch.setenv("FLAME_CORES", "1")
    monkeypatch.setenv("XDG_STATE_HOME", str(project / "state"))
    Path("saving.py").write_text(SAVING)
    sections["baselines"] = {"saving": {"method": {"type": "saving:Saving", "lr": 0.3}}}
    sections["run_sets"] = {"main": SETTINGS | {"baselines": ["saving"], "seeds": [1]}}


@pytest.fixture
def finished(saving, flame):
    done = flame("run", "main", "--yes")
    assert done.exit_code == 0, done.output
    return next(Path("runs").glob("*_sim"))


COMMANDS = {
    "dry run": ("run", "main", "--dry-run"),
    "price": ("hardware", "price", "main", "--hardware", "raspberry_pi_5"),
    "replay": ("replay", "RUN"),
    "reuse": ("run", "main", "--resume"),
    "export": ("export", "model", "RUN", "--out", "runs/exported"),
}


@pytest.mark.slow_except("dry run")
@pytest.mark.parametrize("command", COMMANDS)
def test_a_command_without_a_run_changes_no_file(finished, flame, monkeypatch, command):
    before = files()
    monkeypatch.setattr(file_backups, "BRIEF_S", COMMAND_S)
    done = flame(*(word.replace("RUN", str(finished)) for word in COMMANDS[command]))
    assert done.exit_code == 0, done.output
    assert files() == before
    assert not [*Path("state/flame/saved").iterdir()]


@pytest.mark.slow
def test_a_dry_run_leaves_no_new_file(saving, flame):
    before = files()
    assert flame(*COMMANDS["dry run"]).exit_code == 0
    assert files() == before


@pytest.mark.slow
@pytest.mark.parametrize("is_wanted", [False, True])
def test_a_trial_is_undone_before_the_user_is_asked(finished, flame, monkeypatch, is_wanted):
    def confirm(*_, **__):
        assert files() == before
        return is_wanted

    before = files()
    monkeypatch.setattr("flame.cli.consoles.can_ask", lambda: True)
    monkeypatch.setattr("flame.cli.consoles.confirm", confirm)
    assert (flame("run", "main").exit_code == 0) == is_wanted
    if is_wanted:  # the run hasn't left its first jobs to the trial
        assert Path("out/clients/0-0.pt").exists()
    assert (files() != before) == is_wanted


@pytest.mark.slow
@pytest.mark.parametrize("by", ["run", "experiment"])
def test_the_trial_of_a_refused_run_changes_no_file(finished, by):
    before, method = files(), {"method": "saving:Refused"}
    calls = {
        "run": lambda: library.run(library.Condition(**SETTINGS, **method)),
        "experiment": lambda: library.experiment([method], seeds=[1], **SETTINGS),
    }
    with pytest.raises(ConfigError, match="no"):
        calls[by]()
    assert files() == before


@pytest.mark.slow
def test_the_next_command_restores_what_a_killed_trial_has_changed(finished, flame):
    before = files()
    command = [sys.executable, "-B", "-m", "flame", *COMMANDS["dry run"]]
    killed = subprocess.run(command, env=os.environ | {"KILL": "1"}, timeout=COMMAND_S, check=False)
    assert (killed.returncode, files() == before) == (9, False)
    assert "best.txt` is restored" in "".join(flame(*COMMANDS["reuse"]).output.splitlines())
    assert files() == before


@pytest.mark.slow
def test_a_dry_run_stops_before_a_file_of_a_run_that_is_going_on(finished, flame, monkeypatch):
    before = files()
    with monkeypatch.context() as other:
        other.setattr(os, "getpid", os.getppid)
        note = file_backups._own_folder("going") / file_backups._process()
    note.write_text(str(finished.absolute()))
    refused = flame(*COMMANDS["dry run"])
    assert (refused.exit_code, "is writing" in " ".join(refused.output.split())) == (2, True)
    assert files() == before


def tried(*actions):
    """Call them as the code of a trial that is undone."""
    with ThreadPoolExecutor(1) as thread, keeping_files():
        for action in actions:
            thread.submit(action).result()


def write(name, text="trial", mode="w"):
    with open(name, mode) as file:
        file.write(text)


@pytest.fixture
def old(saving):
    """Some files of the user's. This thread's writes are no trial's."""
    for name in ("a/log", "b/log", "best.pt", "config.txt"):
        Path(name).parent.mkdir(exist_ok=True)
        write(name, name)


def test_a_file_that_windows_copies_over_comes_back(old):
    def copy_unseen():
        sys.audit("_winapi.CopyFile2", "config.txt", "best.pt", 0)
        os.write(handle, b"copy")
        os.close(handle)

    before, handle = files(), os.open("best.pt", os.O_WRONLY)
    tried(copy_unseen)
    assert files() == before


def test_logs_of_one_name_and_a_renamed_folder_come_back(old):
    before = files()
    tried(
        lambda: [write(name, mode=mode) for mode in "aw" for name in ("a/log", "b/log")],
        lambda: (os.rename("a", "earlier"), write("config.txt", mode="r+")),
    )
    assert files() == before


@pytest.mark.skipif(os.name == "nt", reason="links need a right")
def test_a_link_to_the_latest_file_comes_back(project):
    write("1.pt", "one"), write("2.pt", "two")
    os.symlink("1.pt", "latest")
    tried(lambda: (os.remove("latest"), os.symlink("2.pt", "latest"), os.symlink("2.pt", "best")))
    assert [Path(name).read_text() for name in ("latest", "2.pt")] == ["one", "two"]
    assert not os.path.lexists("best")


def test_what_others_write_during_a_trial_stays(old):
    def trial():
        os.mkdir("new"), write("new/mine"), write("a/log", mode="a")
        tempfile.NamedTemporaryFile(dir=".").close()
        subprocess.run([sys.executable, "-Sc", "", "config.txt"], timeout=COMMAND_S, check=True)

    theirs = ("new/theirs", "best.pt", "config.txt", "a/log")
    with ThreadPoolExecutor(1) as earlier, ThreadPoolExecutor(1) as thread:
        earlier.submit(int).result()
        with keeping_files():
            thread.submit(trial).result()
            earlier.submit(write, "b/log", "x").result()
            for name in theirs:
                write(name, "x")
    assert {Path(name).read_text() for name in (*theirs, "b/log")} == {"x"}
    assert not Path("new/mine").exists()


@pytest.fixture
def other(old):
    """Return a function that lets another program write or remove a file."""
    program = "import os\nwhile True: exec(input()); print(flush=True)"
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.DEVNULL}
    with subprocess.Popen([sys.executable, "-Sc", program], text=True, **pipes) as process:

        def change(name, mode="w"):
            line = f"with open({name!r}, {mode!r}) as file: file.write('theirs')"
            print(line if mode else f"os.remove({name!r})", file=process.stdin, flush=True)
            assert process.stdout.readline()

        yield change


def kept():
    return sorted(file.read_text() for file in Path("state/flame/saved").glob("kept-*/*"))


@pytest.mark.filterwarnings("ignore:.*can't be restored")
@pytest.mark.parametrize("writes_again", [False, True])
@pytest.mark.parametrize(
    ("name", "ours", "theirs", "left", "copies"),
    [
        ("best.pt", "w", "w", "theirs", ["best.pt"]),
        ("best.pt", "w", "a", "trialtheirs", ["best.pt"]),
        ("best.pt", "w", None, None, ["best.pt"]),
        ("best.pt", None, "w", "theirs", ["best.pt"]),
        ("a/log", "a", "a", "a/logtrialtheirs", []),
        ("a/log", "a", "w", "theirs", []),
        ("new", "w", "w", "theirs", []),
        ("new", "a", "a", "trialtheirs", []),
    ],
)
def test_another_programs_write_to_the_same_file_stays(
    other, monkeypatch, name, ours, theirs, left, copies, writes_again
):
    def trial():
        write(name, mode=ours) if ours else os.remove(name)
        other(name, theirs)
        if writes_again:
            write(name, "more", mode=ours) if ours else os.remove(name)

    monkeypatch.setattr(file_backups, "BRIEF_S", COMMAND_S)
    tried(trial)
    assert (Path(name).read_text() if Path(name).exists() else None, kept()) == (left, copies)


def test_what_is_undone_in_a_file_that_the_code_held_open_is_kept(other, monkeypatch):
    def trial():
        with open("a/log", "a", buffering=1) as log:
            other("a/log", "a")
            print("trial", file=log)

    monkeypatch.setattr(file_backups, "BRIEF_S", -1)
    tried(trial)
    assert (Path("a/log").read_text(), kept()) == ("a/log", ["a/logtheirstrial\n"])


def test_an_inner_trial_is_no_other_program(old, monkeypatch):
    monkeypatch.setattr(file_backups, "BRIEF_S", COMMAND_S)
    before = files()
    with keeping_files():
        tried(lambda: write("best.pt"))
        tried(lambda: write("best.pt", "again"))
    assert (files(), kept()) == (before, [])


@pytest.mark.filterwarnings("ignore:.*can't be restored")
def test_what_is_written_right_after_a_kill_stays(other, monkeypatch):
    def trial():
        write("best.pt"), write("b/log"), write("a/log", mode="a"), write("new")
        return open("config.txt", "w")

    with monkeypatch.context() as killed:
        killed.setattr(file_backups.SavedFiles, "close", lambda _: None)
        killed.setattr(file_backups, "BRIEF_S", COMMAND_S)
        with ThreadPoolExecutor(1) as thread, keeping_files():
            held = thread.submit(trial).result()
    held.close()
    names = ("best.pt", "a/log", "new", "config.txt")
    for name in names:
        other(name, "a")
    monkeypatch.setattr(file_backups, "LAST_WRITE_NS", COMMAND_S * 10**9)
    monkeypatch.setattr(file_backups, "_has_ended", lambda name: not name.startswith("kept"))
    tried()
    texts = [Path(name).read_text() for name in (*names, "b/log")]
    assert texts == ["trialtheirs", "a/logtrialtheirs", "trialtheirs", "config.txt", "b/log"]
    assert kept() == ["best.pt", "theirs"]


def test_huge_data_that_are_mapped_for_writing_are_not_copied(old, monkeypatch):
    monkeypatch.setattr(file_backups.inputs, "HUGE_BYTES", 4)
    copies = []
    tried(lambda: np.memmap("best.pt"), lambda: copies.extend(Path("state").rglob("*best.pt")))
    assert not copies


def test_a_file_that_another_program_has_open_stays(old):
    with open("a/log", "a") as log:
        shell = [sys.executable, "-Sc", "input()"]
        program = subprocess.Popen(shell, stdin=subprocess.PIPE, stdout=log)
    with program:
        tried(lambda: write("a/log", mode="a"))
        program.communicate(b"\n", COMMAND_S)
    assert Path("a/log").read_text() == "a/logtrial"


def test_what_the_user_saves_at_a_breakpoint_stays(old):
    def trial():
        typed = io.StringIO("write('seen.txt')\ncontinue\n")
        pdb.Pdb(stdin=typed, stdout=io.StringIO(), nosigint=True, readrc=False).set_trace()
        write("mine.txt")

    tried(trial)
    assert (Path("seen.txt").exists(), Path("mine.txt").exists()) == (True, False)
