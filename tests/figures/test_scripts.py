"""The scripts in expt_scripts, run on small runs."""

import ast
import runpy
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import numpy as np
import orjson
import polars as pl
import pytest

from flame.analysis.label_skew import make_deal
from flame.analysis.run_metrics import LearningRun
from flame.analysis.tables import markdown
from flame.config import Condition
from flame.figures.script_plots import one, runs_by_name, with_looks
from flame.store.rundir import RunDir
from tests.figures.conftest import SHARED
from tests.refusals import assert_refused
from tests.waiting import COMMAND_S

ROOT = Path(__file__).parents[2]
SCRIPTS = ROOT / "expt_scripts"


@pytest.fixture
def script(tmp_path_factory, monkeypatch, capsys):
    """Return a function that runs a script as `__main__`, in this process to save its imports."""
    monkeypatch.chdir(tmp_path_factory.mktemp("elsewhere"))
    monkeypatch.syspath_prepend(SCRIPTS)

    def run(name, *rest):
        line, code = [str(SCRIPTS / f"{name}.py"), *map(str, rest)], 0
        monkeypatch.setattr(sys, "argv", line)
        try:
            runpy.run_path(line[0], run_name="__main__")
        except SystemExit as end:
            code = end.code or 0
        return subprocess.CompletedProcess(line, code, *capsys.readouterr())

    return run


@pytest.mark.slow
def test_a_script_runs_in_a_process_of_its_own(home, tmp_path):
    line = [sys.executable, SCRIPTS / "plot_step_timing.py", of(home, "paper_fwdllm")[0]]
    assert b"| client | compute" in subprocess.check_output(line, cwd=tmp_path, timeout=COMMAND_S)


def of(home: Path, baseline: str) -> list[Path]:
    return sorted((home / "runs").glob(f"*_{baseline}_*"))


@pytest.mark.slow
@pytest.mark.filterwarnings("default:.*the loss drop starts from an estimate")
def test_plot_run_draws_five_figures_and_writes_a_summary(
    script: Callable[..., subprocess.CompletedProcess[str]], home: Path, tmp_path: Path
) -> None:
    done = script("plot_run", of(home, "paper_fwdllm")[0], "--out", tmp_path, "--target", "0.4")
    assert done.returncode == 0, done.stderr
    assert "the loss drop starts from an estimate" in done.stderr
    assert {path.name.split("-")[0] for path in tmp_path.glob("*.pdf")} == {
        "e1",
        "e2",
        "e3",
        "e4",
        "e5",
    }
    told = orjson.loads((tmp_path / "summary.json").read_bytes())
    assert (
        told["score"]["sustained"] == LearningRun(RunDir(of(home, "paper_fwdllm")[0])).sustained()
    )


@pytest.mark.slow
def test_baselines_are_compared_and_mixed_conditions_refused(
    script: Callable[..., subprocess.CompletedProcess[str]], home: Path, tmp_path: Path
) -> None:
    done = script(
        "compare_baselines",
        *of(home, "paper_fwdllm"),
        *of(home, "paper_fluxtune_stable"),
        "--to",
        "0.4",
        "--out",
        tmp_path,
    )
    assert done.returncode == 0, done.stderr
    table = pl.read_csv(tmp_path / "comparison.csv")
    assert table.select("baseline", "n").rows() == [("fwdllm", 3), ("fluxtune_stable", 3)]
    assert len(list(tmp_path.glob("*.pdf"))) == 4
    mixed = script(
        "compare_baselines",
        of(home, "paper_fwdllm")[0],
        of(home, "tiny_one")[0],
        "--out",
        tmp_path / "mixed",
    )
    assert (mixed.returncode, of(home, "tiny_one")[0].name in mixed.stderr) == (2, True), (
        mixed.stderr
    )
    assert not (tmp_path / "mixed").exists()


@pytest.mark.parametrize(
    ("name", "rest", "says"),
    [
        ("plot_step_timing", (), "| client | compute"),
        ("audit_weight_redundancy", (), "redundant_share"),
        ("characterize_variance_curve", ("--rule", "cap,max=1"), "| cap,max=1 |"),
        ("profile_jvp", ("--probes", "1", "2", "--bins", "1"), "one by one"),
    ],
)
def test_the_other_scripts_print_their_results(
    script: Callable[..., subprocess.CompletedProcess[str]],
    home: Path,
    tmp_path: Path,
    name: str,
    rest: tuple[str, ...],
    says: str,
) -> None:
    where = () if name in ("audit_weight_redundancy", "profile_jvp") else ("--out", tmp_path)
    done = script(name, of(home, "paper_fwdllm")[0], *rest, *where)
    assert done.returncode == 0, done.stderr
    assert says in done.stdout
    assert not where or list(tmp_path.glob("*.pdf"))


def test_a_folder_without_a_run_gives_one_message(
    script: Callable[..., subprocess.CompletedProcess[str]], tmp_path: Path
) -> None:
    done = script("plot_step_timing", tmp_path)
    assert done.returncode == 2
    assert done.stderr.startswith("config error: `")
    assert "Traceback" not in done.stderr
    refused = script("characterize_variance_curve", tmp_path, "--rule", "plato")
    assert (refused.returncode, "Traceback" in refused.stderr) == (2, False)


@pytest.mark.parametrize(
    ("name", "option", "value"),
    [
        ("characterize_variance_curve", "--bins", "0"),
        ("profile_jvp", "--probes", "0"),
        ("plot_run", "--target", "84"),
        ("compare_baselines", "--to", "nan"),
        ("diagnose_partition_binning", "--alpha", "0"),
        *(
            (name, "--out", __file__)
            for name in ("plot_run", "plot_step_timing", "compare_baselines")
        ),
    ],
)
def test_an_invalid_argument_is_refused(
    script: Callable[..., subprocess.CompletedProcess[str]],
    home: Path,
    name: str,
    option: str,
    value: str,
) -> None:
    done = script(name, of(home, "paper_fwdllm")[0], option, value)
    assert done.returncode == 2, done.stderr
    assert option in done.stderr
    assert Path(value).name in done.stderr
    assert "Traceback" not in done.stderr


def test_every_option_of_every_script_has_a_help_text() -> None:
    asked = [
        (path.name, call)
        for path in sorted(SCRIPTS.glob("*.py"))
        for call in ast.walk(ast.parse(path.read_text()))
        if isinstance(call, ast.Call)
        and isinstance(call.func, ast.Attribute)
        and call.func.attr == "add_argument"
    ]
    assert len(asked) > 10
    assert [
        (name, ast.unparse(call))
        for name, call in asked
        if "help" not in [each.arg for each in call.keywords]
    ] == []


@pytest.mark.slow
def test_runs_are_grouped_by_baseline_or_by_a_given_name(home: Path) -> None:
    first, two, _ = of(home, "paper_fwdllm")
    found = runs_by_name([str(first), f"mine={two}"])
    assert {name: [each.run.label for each in runs] for name, runs in found.items()} == {
        "fwdllm": [first.name],
        "mine": [two.name],
    }
    assert [(arm.key, arm.name) for arm in with_looks(found)] == [
        ("fwdllm", "FwdLLM"),
        ("mine", "mine"),
    ]
    assert len({arm.look.marker for arm in with_looks(found)}) == 2
    assert with_looks({"my buffer_size=5": found["mine"]})[0].name == "my buffer_size=5"
    assert_refused(lambda: with_looks(runs_by_name([str(first), str(first)])), "seed 1")
    assert_refused(lambda: one(str(home / "runs")), "only one can be shown")


def test_tables_are_markdown_with_absent_values() -> None:
    told = markdown(
        pl.DataFrame(
            {"name": ["a", "b"], "x": [0.123456, None], "n": [12345, 3], "big": [123456.7, 1.0]}
        )
    ).splitlines()
    assert [
        [cell.strip() for cell in line.strip("|").split("|")] for line in (told[0], *told[2:])
    ] == [
        ["name", "x", "n", "big"],
        ["a", "0.1235", "12345", "123457"],
        ["b", "-", "3", "1"],
    ]


def test_a_task_without_data_has_no_partition() -> None:
    assert_refused(lambda: make_deal(Condition.model_validate(SHARED)), "toy")


@pytest.mark.text
def test_the_partition_is_the_one_that_the_run_used() -> None:
    fields = {
        "task": {"type": "text", "data": "r8"},
        "partition": {"type": "niid_label", "alpha": 1.0},
        "stop": {"cycles": 1},
    }
    condition = Condition.model_validate(fields)
    own, made, skewed = make_deal(condition), make_deal(condition, 1.0), make_deal(condition, 0.1)
    np.testing.assert_equal((made.labels, made.parts, made.bins), (own.labels, own.parts, own.bins))
    assert not all(np.array_equal(own.parts[node], skewed.parts[node]) for node in condition.nodes)
