"""`flame conditions`: lists the conditions of run-sets, and shows where two differ."""

from pathlib import Path

import orjson
import pytest
from jsonschema import Draft202012Validator
from typer.testing import CliRunner

import flame
from flame.cli import app
from flame.config.baselines import shipped_files
from flame.config.condition import Condition
from flame.config.experiments import SHIPPED, load
from flame.config.files.json_schema import schema
from flame.config.fingerprint import condition_fp, run_fp
from flame.config.layers import read_yaml
from tests.cli.fixtures import Refused


def output_of(*args: str, code: int = 0) -> str:
    """Run `flame conditions` and return what it prints."""
    words = ["conditions", *args, "--experiments", str(SHIPPED)]
    done = CliRunner().invoke(app, words, env={"COLUMNS": None})  # a narrow screen drops columns
    assert done.exit_code == code, done.output
    return done.output


@pytest.mark.slow
def test_every_baseline_of_every_run_set_is_listed_with_its_fingerprints() -> None:
    rows = [line.split() for line in output_of().splitlines()[1:]]
    registry = load(SHIPPED)
    assert [(row[0], row[1]) for row in rows] == [
        (name, each) for name, run_set in registry.run_sets.items() for each in run_set.baselines
    ]
    first = registry.resolve("family", seeds=[1])[0].condition
    assert ["family", "fwdllm_plus", "1,2,3", condition_fp(first), run_fp(first)] in rows


def test_a_difference_names_the_fields_and_both_values() -> None:
    lines = [
        line.split()
        for line in output_of("pairs-toy/fluxtune", "pairs-toy/fluxtune_gate", code=1).splitlines()
    ]
    assert ["method.estimator.type", "central_difference", "forward_ad"] in lines
    assert ["server_opt.rho", "-", "0.02"] in lines
    assert lines[-1][-3:] == ["shared", "by", "both"]
    assert not [line for line in lines if line[0] == "buffer_size"]


def test_conditions_that_differ_have_different_fingerprints() -> None:
    one, other = (
        load(SHIPPED).resolve(name, only=["fwdllm"])[0].condition for name in ("quick", "smoke")
    )
    assert f"condition_fp {condition_fp(one)} and {condition_fp(other)}" in output_of(
        "quick", "smoke/fwdllm", code=1
    )


@pytest.mark.slow
def test_a_run_is_compared_by_its_stored_condition(tmp_path: Path) -> None:
    done = flame.run(Condition(commit=["agg_goal"], stop={"cycles": 2}), runs=tmp_path)
    assert "are the same condition" in output_of(str(done.path), str(done.path))
    assert "stop.cycles" in output_of(str(done.path), "toy/fwdllm", code=1)


@pytest.mark.parametrize(
    ("arguments", "name"), [("quick", "two"), ("smoke quick", "smoke/"), ("quik toy", "`quick`")]
)
def test_an_unknown_condition_is_refused(refused: Refused, arguments: str, name: str) -> None:
    refused(["conditions", *arguments.split(), "--experiments", str(SHIPPED)], name)


@pytest.mark.parametrize("text", ["{", "[]", '{"condition": {"stop": 3}}'])
def test_a_run_whose_condition_is_damaged_is_refused(
    refused: Refused, text: str, tmp_path: Path
) -> None:
    (tmp_path / "condition.json").write_text(text)
    refused(["conditions", str(tmp_path), "quick", "--experiments", str(SHIPPED)], "condition.json")


class TestSchema:
    """The JSON Schema accepts the shipped files, and refuses unknown keys."""

    def faults(self, text: str) -> list[str]:
        return [
            error.message
            for error in Draft202012Validator(schema()).iter_errors(read_yaml(text, "it"))
        ]

    @pytest.mark.slow
    def test_it_is_valid_and_accepts_the_shipped_files(self) -> None:
        Draft202012Validator.check_schema(schema())
        for file in shipped_files():
            assert self.faults(file.read_text()) == []
        for optimizer in ("AdamW", "{type: SGD, momentum: 0.9}", "{betas: [0.9, 0.95]}"):
            method = f"{{type: diloco, optimizer: {optimizer}}}"
            assert self.faults(f"baselines: {{mine: {{method: {method}}}}}") == []

    @pytest.mark.slow
    @pytest.mark.parametrize(
        "text",
        [
            "baseline: {}",
            "baselines: {mine: {clients: 3}}",
            "baselines: {Mine: {loop: sync}}",
            "baselines: {mine: {loop: asink}}",
            "baselines: {mine: {select: ort}}",
            "baselines: {mine: {server_opt: {rate: 3}}}",
            "baselines: {mine: {commit: [{treshold: 3}]}}",
            "run_sets: {mine: {seeds: [1]}}",
            "run_sets: {mine: {baselines: [a], seeds: [one]}}",
            "defaults: {stop: {cycle: 3}}",
            "defaults: {seed: 3}",
            "run_sets: {mine: {baselines: [a], seeds: [1], override: {a: {goals: 3}}}}",
        ],
    )
    def test_it_refuses_invalid_files(self, text: str) -> None:
        assert self.faults(text)

    @pytest.mark.slow
    @pytest.mark.parametrize(
        "text",
        [
            "baselines: {mine: {select: oort, server_opt: {rho: 0.1}, commit: [agg_goal]}}",
            "defaults:",
            "run_sets: {}",
        ],
    )
    def test_a_file_may_have_only_some_sections(self, text: str) -> None:
        assert self.faults(text) == []

    def test_the_command_prints_it(self) -> None:
        assert orjson.loads(output_of("--schema")) == schema()
