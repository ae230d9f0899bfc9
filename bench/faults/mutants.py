"""Plants random bugs that change a paper's numbers, and counts those that the shipped gate fails.

    python -m bench.faults.mutants [--count 30] [--seed 1] [--uncovered]

A mutant changes one operator or constant, in a line that `bench.faults.short_paper` executes. The
`AREAS` draw in turn, until `--count` mutants have changed a number of the figures. Mutants that
raise an error don't count, since nobody could overlook them. The gate then makes its simulations
with the mutant. Its pairs are left out, because such a bug leaves a pair equal.

`--uncovered` lists instead the lines that the paper and `original-cpu` execute, but not the gate.
"""

import argparse
import ast
import gc
import os
import pickle
import random
import resource
import shutil
import signal
import traceback
import warnings
from collections import Counter
from collections.abc import Callable, Iterator
from importlib import import_module
from itertools import chain, zip_longest
from pathlib import Path
from tempfile import TemporaryDirectory, TemporaryFile
from types import CodeType, FunctionType
from typing import Any, NamedTuple

import coverage
import pytest

from bench.faults import short_paper
from bench.faults.short_paper import ROOT

AREAS = {
    "text task": ("tasks/text/",),
    "rules": ("core/", "methods/", "policies/", "roles/", "tasks/", "vectors.py"),
    "devices": ("config/fleet/", "counting/", "hardware/"),
    "measures": ("analysis/", "costs.py"),
}
SLOW_IMPORTS = (
    "flame.counting.client_work",
    "flame.figures.figure_set",
    "flame.launch.pins",
    "flame.launch.run",
    "flame.tasks.text.classifier",
    "transformers.models.auto.tokenization_auto",
    "transformers.models.auto.modeling_auto",
    "transformers.models.bert.modeling_bert",
    "transformers.models.distilbert.modeling_distilbert",
)
CAUGHT, MISSED = "the gate fails", "THE GATE PASSES"
CPU_S, MEMORY_BYTES = 60, 12 << 30
SWAPS: dict[type, type] = {
    ast.Add: ast.Sub,
    ast.Sub: ast.Add,
    ast.Mult: ast.Div,
    ast.Div: ast.Mult,
    ast.Pow: ast.Mult,
    ast.Lt: ast.LtE,
    ast.LtE: ast.Lt,
    ast.Gt: ast.GtE,
    ast.GtE: ast.Gt,
    ast.Eq: ast.NotEq,
    ast.NotEq: ast.Eq,
    ast.And: ast.Or,
    ast.Or: ast.And,
    ast.USub: ast.UAdd,
}


class Mutant(NamedTuple):
    """function: the first line of the function. place: of the node, in `ast.walk` of the file."""

    file: str
    function: int
    place: int
    line: int


def mutate(node: ast.AST) -> bool:
    """Change a node in place. Returns whether it is of a kind that can be changed."""
    match node:
        case ast.BinOp(op=op) | ast.AugAssign(op=op) | ast.BoolOp(op=op) | ast.UnaryOp(op=op) if (
            type(op) in SWAPS
        ):
            node.op = SWAPS[type(op)]()
        case ast.Compare(ops=[op]) if type(op) in SWAPS:
            node.ops = [SWAPS[type(op)]()]
        case ast.Constant(value=bool(value)):
            node.value = not value
        case ast.Constant(value=int(value) | float(value)):
            node.value = value + 1
        case ast.Name(id="min" | "max"):
            node.id = "min" if node.id == "max" else "max"
        case _:
            return False
    return True


def functions_of(tree: ast.Module) -> Iterator[ast.FunctionDef]:
    classes = [node for node in tree.body if isinstance(node, ast.ClassDef)]
    for node in (node for scope in (tree, *classes) for node in scope.body):
        if isinstance(node, ast.FunctionDef):
            yield node


def mutants_in(file: str, executed: set[int]) -> Iterator[Mutant]:
    tree = ast.parse(Path(file).read_text())
    places = {node: place for place, node in enumerate(ast.walk(tree))}
    for function in functions_of(tree):
        first = min(node.lineno for node in (function, *function.decorator_list))
        for node in (node for statement in function.body for node in ast.walk(statement)):
            if getattr(node, "lineno", 0) in executed and mutate(node):
                yield Mutant(file, first, places[node], node.lineno)


def codes_in(code: CodeType) -> Iterator[CodeType]:
    for inner in code.co_consts:
        if isinstance(inner, CodeType):
            yield inner
            yield from codes_in(inner)


def plant(mutant: Mutant) -> None:
    """Give the loaded function the changed code, which is quicker than importing flame again."""
    import_module(".".join(Path(mutant.file).relative_to(ROOT).with_suffix("").parts))
    tree = ast.parse(Path(mutant.file).read_text())
    mutate([*ast.walk(tree)][mutant.place])
    codes = codes_in(compile(tree, mutant.file, "exec"))
    changed = {code.co_qualname: code for code in codes if code.co_firstlineno == mutant.function}
    for function in (each for each in gc.get_objects() if type(each) is FunctionType):
        old = function.__code__
        if (old.co_filename, old.co_firstlineno) == (mutant.file, mutant.function):
            function.__code__ = changed[old.co_qualname]


def in_a_child(work: Callable[[Path], Any], mutant: Mutant | None = None) -> Any:
    """Return what `work` returns in a copy of this process, given an empty folder.

    Returns None if it raises or hangs. This process computes nothing itself, since the threads of
    polars don't survive a fork.
    """
    with TemporaryDirectory() as folder, TemporaryFile() as answer:
        if (child := os.fork()) == 0:
            try:
                if mutant is not None:
                    resource.setrlimit(resource.RLIMIT_CPU, (CPU_S, CPU_S))
                    resource.setrlimit(resource.RLIMIT_DATA, (MEMORY_BYTES, MEMORY_BYTES))
                    signal.alarm(10 * CPU_S)
                    for stream in (1, 2):
                        os.dup2(os.open(os.devnull, os.O_WRONLY), stream)
                    plant(mutant)
                answer.write(pickle.dumps(work(Path(folder))))
                answer.flush()
            except Exception:
                traceback.print_exc()
            finally:
                os._exit(0)
        os.waitpid(child, 0)
        answer.seek(0)
        return pickle.loads(written) if (written := answer.read()) else None


def executed_lines(work: Callable[[Path], Any]) -> dict[str, set[int]]:
    def measured(folder: Path) -> dict[str, set[int]]:
        meter = coverage.Coverage(None, config_file=False, include=[f"{ROOT}/flame/*"])
        with meter.collect():
            work(folder)
        data = meter.get_data()
        return {file: set(data.lines(file) or ()) for file in sorted(data.measured_files())}

    return in_a_child(measured)


def area_of(file: str) -> str | None:
    name = Path(file).relative_to(ROOT / "flame").as_posix()
    return next((area for area, starts in AREAS.items() if name.startswith(starts)), None)


def gate_passes(folder: Path) -> bool:
    options = ["-qx", "-k", "not both_worlds", "-p", "no:cacheprovider", f"--basetemp={folder}/t"]
    return pytest.main([str(ROOT / "examples" / "fwdllm"), *options]) == 0


class MutantTrial:
    """Makes the clean paper in a folder. A mutant then repeats only the steps that it is in."""

    def __init__(self, clean: Path) -> None:
        self._clean = clean
        in_a_child(lambda _: short_paper.prepare(clean))
        runs = clean / "runs"
        self._filling = executed_lines(lambda folder: short_paper.simulate(clean, folder))
        self._simulating = executed_lines(lambda _: short_paper.simulate(clean, runs))
        self._drawing = executed_lines(lambda _: short_paper.drawn_numbers(runs))
        self._records = in_a_child(lambda _: short_paper.records(runs))
        self._numbers = in_a_child(lambda _: short_paper.drawn_numbers(runs))
        steps = (self._filling, self._simulating, self._drawing)
        files = sorted({file for step in steps for file in step if area_of(file)})
        self.lines = {file: {n for step in steps for n in step.get(file, ())} for file in files}

    def changes_a_number(self, mutant: Mutant) -> bool | None:
        """Return None if the paper can't be made."""
        fills, simulates, draws = (
            mutant.line in step.get(mutant.file, ())
            for step in (self._filling, self._simulating, self._drawing)
        )

        def work(folder: Path) -> bool:
            runs = self._clean / "runs"
            if fills or simulates:
                # Caches are keyed by the files on disk, which don't have the mutant.
                stale = ("cache", "prefix") if "/flame/tasks/" in mutant.file else ()
                left_out = shutil.ignore_patterns(*stale)
                shutil.copytree(self._clean / "news", folder / "news", ignore=left_out)
                runs = folder / "runs"
                if area_of(mutant.file) != "devices":  # counting takes as long as all the rest
                    shutil.copytree(self._clean / "runs" / "device", runs / "device")
                short_paper.simulate(folder, runs)
                if not draws and short_paper.records(runs) == self._records:
                    return False
            return short_paper.differ(short_paper.drawn_numbers(runs), self._numbers)

        return in_a_child(work, mutant)


def list_uncovered(trial: MutantTrial, clean: Path) -> None:
    original = executed_lines(lambda folder: short_paper.simulate_original(clean, folder))
    gate, wanted, missed = executed_lines(gate_passes), 0, 0
    for file in filter(area_of, sorted({*trial.lines, *original})):
        lines = trial.lines.get(file, set()) | original.get(file, set())
        if uncovered := sorted(lines - gate.get(file, set())):
            print(Path(file).relative_to(ROOT), *uncovered)
        wanted, missed = wanted + len(lines), missed + len(uncovered)
    print(f"The gate executes {wanted - missed} of {wanted} lines.")


def try_mutants(trial: MutantTrial, count: int, seed: int) -> None:
    if not in_a_child(gate_passes):
        raise SystemExit("the gate fails without a mutant")
    mutants = [mutant for file, lines in trial.lines.items() for mutant in mutants_in(file, lines)]
    random.Random(seed).shuffle(mutants)
    by_area = [[each for each in mutants if area_of(each.file) == area] for area in AREAS]
    tally = Counter[str]()
    for mutant in filter(None, chain.from_iterable(zip_longest(*by_area))):
        if tally[CAUGHT] + tally[MISSED] == count:
            break
        if has_changed := trial.changes_a_number(mutant):
            outcome = MISSED if in_a_child(gate_passes, mutant) else CAUGHT
        else:
            outcome = "raises an error" if has_changed is None else "changes no number"
        tally[outcome] += 1
        place = f"{Path(mutant.file).relative_to(ROOT)}:{mutant.line}"
        print(f"{area_of(mutant.file):10} {place}  {outcome}", flush=True)
    print(f"{tally.total()} of {len(mutants)} mutants:", dict(tally.most_common()))


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("--count", type=int, default=30)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--uncovered", action="store_true")
    asked = parser.parse_args()
    warnings.simplefilter("ignore")
    for module in SLOW_IMPORTS:
        import_module(module)
    with TemporaryDirectory() as clean:
        os.environ["XDG_STATE_HOME"] = clean  # no mutant may store a verdict on the user's kernels
        trial = MutantTrial(Path(clean))
        if asked.uncovered:
            list_uncovered(trial, Path(clean))
        else:
            try_mutants(trial, asked.count, asked.seed)


if __name__ == "__main__":
    main()
