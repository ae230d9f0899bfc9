"""An invalid figs.yaml is refused with one message, before anything is written."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from typer.testing import CliRunner

from flame.analysis.tuning.sweep_results import field
from flame.cli import app
from flame.config.experiments import load, shipped
from flame.figures.arm_styles import REGISTRY
from flame.figures.arms import ArmSet, parse_arms
from flame.figures.families.learning_curves import Learning
from flame.figures.families.sweep import Sweep
from flame.figures.figs_file import Figs
from flame.figures.figure_set import Choice, make
from tests.refusals import assert_refused

ROOT = Path(__file__).parents[2]
ONE: dict[str, Any] = {"one": {"family": "learning", "arms": ["fwdllm"]}}


BARE_SWEEP = {"family": "sweep", "sweep": "steps", "x": "buffer_size", "y": "seed"}
LEARNING = {"family": "learning"}


def arm(**fields: Any) -> dict[str, Any]:
    """Return sections in which the arm `fwdllm` has these fields."""
    return {"arms": {"fwdllm": fields}}


def look(**fields: Any) -> dict[str, Any]:
    """Return sections in which the look `fwdllm` has these fields."""
    return {"looks": {"fwdllm": fields}}


WRONG_FIGURES: list[tuple[dict[str, Any], list[str]]] = [
    ({"family": "lerning"}, ["`lerning`", "`learning`"]),
    ({"x": "time"}, ["`family`"]),
    ({"family": 3}, ["`3`"]),
    (LEARNING | {"x": "tmie"}, ["`x`", "`time`"]),
    (LEARNING | {"y": "scroe"}, ["`scroe`", "`score`"]),
    (LEARNING | {"smoth": 3}, ["`smoth`"]),
    (LEARNING | {"arms": ["fwdlm"]}, ["`fwdlm`", "`fwdllm`"]),
    ({"family": "bars", "target": 84}, ["`target`", "`84`"]),
    ({"family": "ablation", "parts": ["a", "b"], "arms": ["fwdllm"]}, ["arms"]),
    ({"family": "ablation", "parts": ["a"]}, ["`parts`", '["a"]']),
    ({"family": "ablation", "parts": []}, ["`parts`", "`[]`"]),
    ({"family": "ablation", "parts": ["a", "b", "c"]}, ["`parts`", "at most 2"]),
    (BARE_SWEEP | {"y": "buffer_size"}, ["`x`", "`y`", "`buffer_size`"]),
    (BARE_SWEEP | {"sweep": "stpes"}, ["`stpes`", "`steps`"]),
    (BARE_SWEEP | {"y": "clients"}, ["`steps`"]),
]
WRONG_SECTIONS: list[tuple[dict[str, Any], list[str]]] = [
    ({"figures": {}}, ["`figures`"]),
    ({"figures": {"a/b": LEARNING}}, ["`a/b`"]),
    ({"figures": {"one": {"family": "bars"}}, "target": None}, ["figures.one", "target"]),
    (
        {"figures": ONE | {"two": BARE_SWEEP | {"sweep": "stpes"}}, "runs": "nowhere"},
        ["figures.two", "`stpes`", "`steps`"],
    ),
    (
        {"figures": {"two": BARE_SWEEP}, "experiments": "none.yaml"},
        ["none.yaml", "experiments: FILE"],
    ),
    ({"armz": {}}, ["`armz`", "`arms`"]),
    (arm(run_set="paper", dirs=["a"]), ["arms.fwdllm", "`run_set`", "`dirs`"]),
    (arm(run_set="tinny"), ["arms.fwdllm", "`tinny`", "`tiny`"]),
    (arm(run_set="tiny"), ["arms.fwdllm", "baseline `fwdllm`", "`tiny`"]),
    (arm(run_set="paper", seeds=[1, 9]), ["arms.fwdllm", "seed 9"]),
    (arm(run_set="paper", seeds=[]), ["`seeds`"]),
    (arm(dirs=["nowhere"]), ["`fwdllm`", "nowhere"]),
    (arm(run_set="paper", look="fwdlm"), ["arms.fwdllm", "`fwdlm`", "`fwdllm`"]),
    (arm(run_set="tiny", look="blu") | {"runs": "nowhere"}, ["arms.fwdllm", "`blu`"]),
    ({"target": "high"}, ["`target`", '"high"']),
    ({"target": "0.8"}, ["`target: 0.8`"]),
    (look(colour="blue"), ["looks.fwdllm", "`colour`", "`blue`"]),
    *(
        (look(marker=marker), ["looks.fwdllm", "`marker`", f"`{marker}`"])
        for marker in ("Q", "oo", " ")
    ),
    ({"looks": {"new": {"name": "New"}}}, ["`looks`", "`new`"]),
]


@pytest.mark.slow_except(
    "sections1-names1",
    "sections2-names2",
    "sections6-names6",
    "sections8-names8",
    "sections9-names9",
    "sections12-names12",
    "sections15-names15",
    "sections16-names16",
    "sections17-names17",
    "sections18-names18",
    "sections19-names19",
    "sections20-names20",
    "sections21-names21",
    "sections25-names25",
    "sections28-names28",
    "sections31-names31",
    "sections32-names32",
    "sections35-names35",
)
@pytest.mark.parametrize(
    ("sections", "names"),
    [
        *(({"figures": {"one": fields}}, ["one", *names]) for fields, names in WRONG_FIGURES),
        *WRONG_SECTIONS,
    ],
)
def test_an_invalid_file_is_refused_and_nothing_is_written(
    figs: Callable[..., Path], tmp_path: Path, sections: dict[str, Any], names: list[str]
) -> None:
    file = figs(**{"figures": ONE} | sections)
    assert_refused(lambda: make(file, tmp_path / "out", Choice(), print), *names)
    assert not (tmp_path / "out").exists()


@pytest.mark.slow
def test_mixed_conditions_are_refused_unless_allowed(
    figs: Callable[..., Path], home: Path, tmp_path: Path
) -> None:
    arms = {
        "fwdllm": {"run_set": "paper"},
        "one": {"dirs": [str(next((home / "runs").glob("*_tiny_*")))]},
    }
    file = figs({"mix": LEARNING}, arms=arms)
    assert_refused(
        lambda: make(file, tmp_path / "out", Choice(), print), "figures.mix", "mixed: true"
    )
    assert make(
        figs({"mix": LEARNING | {"mixed": True}}, arms=arms),
        tmp_path / "out",
        Choice(),
        lambda _: None,
    ).is_dir()


def test_looks_change_only_the_given_fields(figs: Callable[..., Path]) -> None:
    looks = Figs(
        figs(
            ONE,
            looks={
                "fwdllm": {"name": "Theirs"},
                "new": {"colour": "#123456", "line": "-", "marker": "o"},
            },
        )
    ).looks
    assert (looks["fwdllm"].name, looks["fwdllm"].marker) == ("Theirs", "o")
    assert (looks["new"].name, looks["new"].colour) == ("new", "#123456")


@pytest.mark.slow
def test_arms_of_one_baseline_look_different_by_default(
    figs: Callable[..., Path], home: Path
) -> None:
    def cast(**arms: dict[str, Any]) -> ArmSet:
        held = Figs(figs({"one": {"family": "learning"}}, arms=arms))
        return ArmSet(held, home / "runs", {}, blind=False)

    both = cast(fwdllm={"run_set": "paper"}, again={"run_set": "paper", "baseline": "fwdllm"}).all
    assert [arm.name for arm in both] == ["FwdLLM", "again"]
    assert both[0].look.marker != both[1].look.marker
    assert [arm.name for arm in cast(mine={"run_set": "paper", "baseline": "fwdllm"}).all] == [
        "FwdLLM"
    ]
    alike = cast(
        fwdllm={"run_set": "paper"},
        again={"run_set": "paper", "baseline": "fwdllm", "look": "fwdllm"},
    )
    assert_refused(lambda: alike.of("one", Learning()), "`fwdllm`", "`again`", "look")


def test_runs_on_the_command_line(figs: Callable[..., Path], tmp_path: Path) -> None:
    assert parse_arms(["a=x", "b=y=z", "a=w"]) == {"a": [Path("x"), Path("w")], "b": [Path("y=z")]}
    for wrong in ("a", "=x", "a="):
        assert_refused(lambda wrong=wrong: parse_arms([wrong]), "`label=DIR`")
    for arguments, name in (
        ([str(tmp_path / "none.yaml")], "none.yaml"),
        ([str(figs(ONE)), "--only", "two"], "`two`"),
    ):
        done = CliRunner().invoke(app, ["figs", *arguments, "--out", str(tmp_path / "out")])
        assert (done.exit_code, name in done.output) == (2, True), done.output


@pytest.mark.slow
@pytest.mark.parametrize(
    "name",
    [
        "figs.yaml",
        *sorted(str(path.relative_to(ROOT)) for path in ROOT.glob("studies/*/figs*.yaml")),
    ],
)
def test_the_shipped_files_are_valid(name: str) -> None:
    figs, registry = Figs(ROOT / name), shipped()
    if figs.registry is not None:
        assert figs.registry is registry
        assert (figs.folder / figs.head.runs).resolve() == (ROOT / "runs").resolve()
    for key, arm in figs.arms.items():
        if arm.dirs is None:
            assert registry.resolve(arm.run_set or "", only=[arm.baseline or key])
        for pattern in arm.dirs or ():  # of curve files, whose names have run-set and baseline
            run_set, baseline = pattern.partition("*_")[2].rpartition("_n")[0].split("_", 1)
            assert registry.resolve(run_set, only=[baseline])
    for figure in figs.figures.values():
        if isinstance(figure, Sweep):
            for _, resolved in registry.swept(figure.sweep):
                assert field(resolved.condition, figure.x) is not None
                assert field(resolved.condition, figure.y) is not None


@pytest.mark.slow
def test_an_arm_selects_the_runs_of_its_run_set_and_not_those_of_a_sweep(
    figs: Callable[..., Path], home: Path, tmp_path: Path
) -> None:
    def cast(experiments: Path) -> ArmSet:
        held = Figs(
            figs(
                ONE,
                arms={"fwdllm": {"run_set": "tiny", "baseline": "one"}},
                experiments=str(experiments),
            )
        )
        return ArmSet(held, home / "runs", {}, blind=False)

    (arm,) = cast(home / "experiments.yaml").all
    of_it = [each.run.condition for each in arm.runs]
    assert [(each.seed, each.goal, each.server_opt.lr) for each in of_it] == [
        (1, 2, 0.1),
        (2, 2, 0.1),
    ]  # type: ignore[union-attr]
    (tmp_path / "edited.yaml").write_text(
        (home / "experiments.yaml").read_text().replace("lr: 0.1}", "lr: 0.2}")
    )
    assert_refused(
        lambda: cast(tmp_path / "edited.yaml"),
        "arms.fwdllm",
        "`tiny`",
        "`one`",
        "`server_opt.lr`",
        "`0.2`",
        "`1.0`",
    )


def test_an_arm_of_two_conditions_is_refused(
    figs: Callable[..., Path], home: Path, tmp_path: Path
) -> None:
    (one, *_), (_, two, *_) = (
        sorted((home / "runs").glob(f"*_{name}_*"))
        for name in ("paper_fwdllm", "paper_fluxtune_stable")
    )
    file = figs(ONE, **arm(dirs=[str(one), str(two)]))
    assert_refused(
        lambda: make(file, tmp_path / "out", Choice(), print),
        "arms.fwdllm",
        one.name,
        two.name,
        "`baseline`",
        "`dirs`",
    )


def test_a_run_for_an_unknown_arm_is_refused(figs: Callable[..., Path], tmp_path: Path) -> None:
    assert_refused(
        lambda: make(figs(ONE), tmp_path / "out", Choice(instead={"fwdlm": [tmp_path]}), print),
        "`fwdlm`",
        "--run",
        "`fwdllm`",
    )


@pytest.mark.parametrize("kind", [Figs, load])
def test_a_binary_file_is_refused(kind: Callable[[Path], object], tmp_path: Path) -> None:
    (tmp_path / "it.yaml").write_bytes("arms: {é: 1}".encode("latin-1"))
    assert_refused(lambda: kind(tmp_path / "it.yaml"), "`it.yaml`", "line 1", "0xe9", "UTF-8")


def test_figures_need_a_folder(figs: Callable[..., Path], tmp_path: Path) -> None:
    (tmp_path / "taken").write_text("")
    for out in (tmp_path / "taken", tmp_path / "taken" / "deeper"):
        done = CliRunner().invoke(app, ["figs", str(figs(ONE)), "--out", str(out)])
        assert (done.exit_code, "`taken`" in done.output) == (2, True), done.output


@pytest.mark.slow
def test_a_run_without_telemetry_is_named(
    figs: Callable[..., Path], home: Path, tmp_path: Path
) -> None:
    runs = tmp_path / "runs"
    for path in (home / "runs").iterdir():
        (runs / path.name).mkdir(parents=True)
        for name in ("condition.json", "verdict.json"):
            (runs / path.name / name).write_bytes((path / name).read_bytes())
    sweep = {"two": {"family": "sweep", "sweep": "steps", "x": "buffer_size", "y": "server_opt.lr"}}
    for figures, arms in ((ONE, {"fwdllm": {"run_set": "paper"}}), (sweep, {})):
        file = figs(figures, arms=arms, runs=str(runs))
        assert_refused(
            lambda file=file: make(file, tmp_path / "out", Choice(), print), "_sim`", "telemetry"
        )


def test_a_look_that_the_file_sets_keeps_its_colour_beside_an_equal_one(figs, home):
    usual = REGISTRY["fwdllm"]
    twin = {"colour": usual.colour, "line": ":", "marker": "x"}
    held = Figs(figs(ONE, looks={"fwdllm": {"line": usual.line}, "again": twin}))
    colours = {arm.key: arm.look.colour for arm in ArmSet(held, home / "runs", {}, blind=False).all}
    assert colours["fwdllm"] == colours["again"] == usual.colour


def test_a_sweep_has_the_colour_of_the_arm_that_runs_its_baseline(figs, home):
    arms = {
        "first": {"run_set": "paper", "baseline": "fwdllm"},
        "other": {"run_set": "paper", "baseline": "fwdllm"},
    }
    arms["mine"] = {"run_set": "tiny", "baseline": "one"}
    sweep = {"family": "sweep", "sweep": "steps", "x": "buffer_size"}
    cast = ArmSet(Figs(figs({"sweep": sweep}, arms=arms)), home / "runs", {}, blind=False)
    assert (cast.looks["one"].name, cast.looks["one"].colour) == ("one", cast.all[2].look.colour)
