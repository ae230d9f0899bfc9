"""What flame does on systems that the tests can only imitate."""

import os
import subprocess
import sys
from itertools import count
from pathlib import PureWindowsPath

import pytest

from flame.folders import in_order, make_dated_folder
from flame.runtime.compute import host
from flame.system import cores_and_memory, durable_files, machine
from flame.system.locks import try_lock
from flame.system.quoting import shell_word
from tests.refusals import assert_refused
from tests.waiting import EVENT_S


def test_an_arm_processor_has_a_name(monkeypatch, tmp_path):
    (info := tmp_path / "cpuinfo").write_text("CPU implementer\t: 0x41\nCPU part\t: 0xd0b\n\n" * 2)
    monkeypatch.setattr(machine, "CPU_INFO", info)
    monkeypatch.setattr(sys, "platform", "linux")
    assert host.processor.__wrapped__().startswith("CPU implementer 0x41, CPU part 0xd0b (")


def test_the_processor_of_a_mac_has_a_name(monkeypatch):
    monkeypatch.setattr(sys, "platform", "darwin")
    monkeypatch.setattr(subprocess, "check_output", lambda *words, **more: "Apple M2\n")
    assert host.processor.__wrapped__().startswith("Apple M2 (")


@pytest.mark.parametrize(
    ("word", "typed"),
    [
        ("runs\\x", "runs\\x"),
        ("a b\\", '"a b\\\\"'),
        ("a&b", '"a&b"'),
        ('a"b', '"a""b"'),
        ("", '""'),
    ],
)
def test_a_hint_for_windows_has_double_quotes(word, typed, monkeypatch):
    monkeypatch.setattr(sys, "platform", "win32")
    assert shell_word(word) == typed


def test_paths_of_windows_have_the_order_of_linux():
    names = ["B/x", "a/Z", "a/b", "a-b/c"]
    assert [each.as_posix() for each in in_order(map(PureWindowsPath, names[::-1]))] == names


def test_a_folder_without_room_for_its_files_is_refused(tmp_path, monkeypatch):
    monkeypatch.setattr("flame.folders.longest_path", lambda: len(str(tmp_path)) + 50)
    assert_refused(lambda: make_dated_folder(tmp_path), "LongPathsEnabled")


@pytest.mark.parametrize(("old", "refusals"), [("old", 2), ("new", 10**9)], ids=["read", "mapped"])
def test_a_file_that_is_open_elsewhere_gets_its_content(old, refusals, tmp_path, monkeypatch):
    replace, tries = os.replace, count()

    def refusing(*paths):
        if next(tries) < refusals:
            raise PermissionError
        replace(*paths)

    monkeypatch.setattr(os, "replace", refusing)
    monkeypatch.setattr(durable_files, "BUSY_S", EVENT_S)
    (tmp_path / "file").write_text(old)
    durable_files.write_durably(tmp_path / "file", b"new")
    assert [file.read_text() for file in tmp_path.iterdir()] == ["new"]


HOLDER = """
import sys
from flame.system.locks import try_lock
print(try_lock(file := open(sys.argv[1], "ab")), flush=True)
input()
"""


def test_a_locked_file_can_be_read_and_a_kill_frees_it(tmp_path):
    (path := tmp_path / "lock").write_text("who")
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with (
        subprocess.Popen([sys.executable, "-c", HOLDER, path], **pipes) as holder,
        path.open("rb") as one,
        path.open("rb") as another,
    ):
        assert holder.stdout.readline().strip() == b"True"
        assert (try_lock(one, shared=True), one.read()) == (False, b"who")
        holder.kill()
        assert try_lock(one, EVENT_S, shared=True)
        assert try_lock(another, shared=True)


@pytest.mark.parametrize(
    ("variables", "cores", "megabytes"),
    [
        ("CPUS_ON_NODE=4 MEM_PER_NODE=2048", 4, 2048),
        ("CPUS_ON_NODE=4 CPUS_PER_TASK=1 MEM_PER_NODE=2048 STEP_NUM_TASKS=4", 1, 512),
        ("CPUS_ON_NODE=2 CPUS_PER_TASK=2 MEM_PER_CPU=1000", 2, 2000),
        ("CPUS_PER_TASK=many MEM_PER_NODE=0", 64, 0),
    ],
)
def test_a_job_keeps_to_the_variables_of_slurm(variables, cores, megabytes, monkeypatch):
    environment = dict(f"SLURM_{each}".split("=") for each in variables.split())
    monkeypatch.setattr(os, "environ", environment)
    monkeypatch.setattr(cores_and_memory, "_groups", lambda controller: [])
    monkeypatch.setattr(cores_and_memory, "cores", lambda: [*range(64)])
    assert (cores_and_memory.usable_cores(), cores_and_memory._granted_memory()) == (
        cores,
        megabytes << 20,
    )
    assert not megabytes or cores_and_memory.available_memory() < megabytes << 20
