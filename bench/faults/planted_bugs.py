"""Puts bugs into flame's source in one world, and shows what `flame parity` says about each.

    python -m bench.faults.planted_bugs [NAME or FILE.yaml ...] [--whole] [--trace] [--keep DIR]

A bug is a file in bench/planted, or anywhere else:

    about: The real server weighs all updates alike.
    world: real                  # the run that has the bug: real or sim
    edits:                       # `old` must occur once; without it, `new` is appended
      - file: flame/roles/active_policies.py
        old: "return self._condition.rate"
        new: "return Constant()"
    cause: ["`rate", weight]     # patterns that the first five lines must all contain
    condition: {buffer_size: 4}         # optional: replaces settings of CONDITION
    wait: false                  # optional: true if the bug is about time
    in_replay: false             # optional: true if the comparison runs the edited source too

Set `in_replay` for an edit that needs no switch to act in one world only, such as one of a driver.
The other run is clean, and is shared between bugs. The edited copy records the digests of the clean
source, so a report can't find a bug by naming the file that was changed.
"""

import argparse
import json
import os
import re
import shutil
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Literal

from pydantic import BaseModel, ConfigDict

from flame.config.files.yaml_files import read_file
from flame.system import flame_source
from parity.explainer.first_call import first_call

ROOT = Path(__file__).resolve().parents[2]
PLANTED = ROOT / "bench" / "planted"
FIRST_LINES, TIMEOUT_S = 5, 600
CONDITION = {
    "baseline": "fluxtune",
    "task": "toy",
    "clients": 10,
    "buffer_size": 3,
    "concurrency": 6,
    "delays": {"values": [0.45, 0.6, 0.75, 0.75, 0.9, 0.9, 1.2, 1.5, 1.5, 1.8]},
    "availability": {"abandon_s": 1.4},
    "commit": [{"type": "variance", "threshold": 0.8}, {"type": "cap", "max": 3}],
    "eval": {"rows": 128},
    "stop": {"cycles": 14},
}
RUN = """
import json, sys, flame
condition, world = map(json.loads, sys.argv[1:3])
print(flame.run(flame.Condition(**condition), flame.World(**world), runs=sys.argv[3]).path)
"""
LOGGED_RUN = """
import json, pathlib, sys, uuid, flame
from flame.launch.parity_call_trace import run_logged
condition, world = map(json.loads, sys.argv[1:3])
folder = pathlib.Path(sys.argv[3], uuid.uuid4().hex)
print(run_logged(flame.Condition(**condition), flame.World(**world), folder).path)
"""
"""`--trace` would run both worlds with one source, so each logs its calls with its own here."""


class SourceEdit(BaseModel):
    model_config = ConfigDict(extra="forbid")
    file: str
    new: str
    old: str | None = None

    def applied_to(self, text: str) -> str:
        if self.old is None:
            return f"{text}\n{self.new}\n"
        if (count := text.count(self.old)) != 1:
            raise SystemExit(f"`{self.file}` has `{self.old}` {count} times, and not once")
        return text.replace(self.old, self.new)


class Bug(BaseModel):
    model_config = ConfigDict(extra="forbid")
    about: str
    world: Literal["real", "sim"]
    edits: list[SourceEdit]
    cause: list[str]
    condition: dict[str, Any] = {}
    wait: bool = False
    in_replay: bool = False


def plant(bug: Bug, copy: Path) -> None:
    """Copy the source into a new folder, and edit it."""
    for package in ("flame", "parity"):
        shutil.copytree(ROOT / package, copy / package)
    shutil.copy(ROOT / "experiments.yaml", copy)
    clean = SourceEdit(
        file="flame/system/flame_source.py", new=f"ROOT = Path({str(flame_source.ROOT)!r})"
    )
    for edit in (*bug.edits, clean):
        file = (copy / edit.file).resolve()
        if not (file.is_relative_to(copy) and file.is_file()):
            raise SystemExit(f"`{edit.file}` is no file of flame's source")
        file.write_text(edit.applied_to(file.read_text()))


def python(code: Path, folder: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Run Python with the flame in the folder `code`."""
    return subprocess.run(
        [sys.executable, *arguments],
        cwd=folder,
        env=os.environ | {"PYTHONPATH": str(code)},
        capture_output=True,
        text=True,
        timeout=TIMEOUT_S,
        check=False,
    )


class Trials:
    """Makes and compares pairs in one folder."""

    def __init__(self, folder: Path, *, traces: bool = False) -> None:
        self._folder, self._traces = folder, traces
        self._clean: dict[tuple[str, str], str] = {}

    def compare(self, name: str, bug: Bug) -> tuple[int, list[str], list[str]]:
        """Return the exit code of `flame parity` on a pair with this bug, its report and trace."""
        copy = self._folder / name
        plant(bug, copy)
        condition = json.dumps(CONDITION | bug.condition)
        worlds = {
            "sim": json.dumps({"kind": "sim"}),
            "real": json.dumps({"kind": "real", "workers": 1, "wait": bug.wait}),
        }
        faulty = self._run(copy, condition, worlds.pop(bug.world), copy / "runs")
        other = (condition, *worlds.values())
        if other not in self._clean:
            self._clean[other] = self._run(ROOT, *other, self._folder / "clean")
        comparing = ("-m", "flame.cli", "parity", faulty, self._clean[other], "--lenient")
        done = python(copy if bug.in_replay else ROOT, self._folder, *comparing)
        logs = {run.rpartition("_")[2]: Path(run).parent for run in (faulty, self._clean[other])}
        traced = first_call(**logs) if self._traces else []
        return done.returncode, (done.stdout + done.stderr).splitlines(), traced

    def _run(self, code: Path, condition: str, world: str, runs: Path) -> str:
        done = python(
            code,
            self._folder,
            "-c",
            LOGGED_RUN if self._traces else RUN,
            condition,
            world,
            str(runs),
        )
        if done.returncode:
            raise SystemExit(f"a run in `{runs}` couldn't be made:\n{done.stderr}")
        return done.stdout.splitlines()[-1]


def files_of(names: list[str]) -> list[Path]:
    files = [Path(name) if name.endswith(".yaml") else PLANTED / f"{name}.yaml" for name in names]
    if missing := [str(file) for file in files if not file.is_file()]:
        raise SystemExit(f"there is no bug `{missing[0]}`")
    return files or sorted(PLANTED.glob("*.yaml"))


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("bugs", nargs="*", help="names in bench/planted, or files (all)")
    parser.add_argument("--whole", action="store_true", help="print the whole reports")
    parser.add_argument("--trace", action="store_true", help="let the trace count too")
    parser.add_argument("--keep", type=Path, metavar="DIR", help="a new folder for the runs")
    asked = parser.parse_args()
    bugs = {file.stem: Bug.model_validate(read_file(file)) for file in files_of(asked.bugs)}
    caught = named = longest = 0
    with ExitStack() as stack:
        trials = Trials(
            Path(asked.keep or stack.enter_context(TemporaryDirectory())).resolve(),
            traces=asked.trace,
        )
        for name, bug in bugs.items():
            code, lines, traced = trials.compare(name, bug)
            # The paths of the runs have the bug's name.
            first = "\n".join(line.partition("flame replay")[0] for line in lines[:FIRST_LINES])
            first = "\n".join([first, *traced])
            is_named = code == 1 and all(re.search(pattern, first) for pattern in bug.cause)
            caught, named = caught + (code == 1), named + is_named
            longest = max(longest, len(lines))
            print(f"{name}: {bug.about}")
            print(
                f"  exit code {code}, {len(lines)} lines, cause {'' if is_named else 'NOT '}named"
            )
            shown = (lines if asked.whole else lines[:FIRST_LINES]) + traced
            print(*(f"  | {line}" for line in shown), "", sep="\n", flush=True)
    print(
        f"The gate failed on {caught} of {len(bugs)} bugs. The first {FIRST_LINES} lines name the"
        f" cause of {named}. The longest report has {longest} lines."
    )


if __name__ == "__main__":
    main()
