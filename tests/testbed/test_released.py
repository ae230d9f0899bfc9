"""A testbed's file of release 6fb9403, and a simulation on it, mean what they meant.

That release wrote all of `6fb9403/`, and gave the times below.
Its processor had AVX-512, and others round the toy's updates differently.
"""

import json
import shutil
from pathlib import Path

import pytest
from safetensors.numpy import load_file

import flame
from flame.config.latency import read_testbed
from flame.store.rundir import RunDir
from tests.archives import unpack
from tests.testbed.made_up import condition

STORED = Path(__file__).with_name("6fb9403")
COMPARED = {
    "agg_round": (["stamp_ns", "cohort", "reason", "state"], ["variance", "grad_norm"]),
    "accepted": (["id", "trainer", "accepted", "due_ns", "rate"], ["loss", "utility"]),
    "agg_eval": (["stamp_ns", "version", "samples"], ["loss", "score"]),
}
"""For each kind of record: the fields that are equal on any processor, and those that it rounds."""


@pytest.mark.slow
def test_an_old_file_keeps_its_forecast():
    what = condition(
        select="all", loop="async", clients=8, buffer_size=2, concurrency=6, stop={"cycles": 8}
    )
    made = flame.forecast(what, STORED / "testbed.json", draws=3)
    assert made.time_s == (4.130910301, 4.039006014, 4.15117989)
    assert made.warnings == (
        "the testbed was measured with 7505 parameters, not 12455: transfers follow the size, but"
        " computing doesn't; calibrate with two sizes to fit that too",
        "`select: all` takes clients in the order of their names, so the first 6 of 8 train"
        " whenever they are free; give `select: random`",
    )


def test_a_part_beside_the_testbed_gets_a_warning(tmp_path):
    edited = json.loads((STORED / "testbed.json").read_text()) | {"server": {"up_mbit": 1}}
    (tmp_path / "edited.json").write_text(json.dumps(edited))
    [warning] = read_testbed(str(tmp_path / "edited.json")).warnings
    assert warning == "`server` has no effect: move it into `testbed`"


@pytest.mark.slow
@pytest.mark.warns("the first 6 of 8 train")
def test_an_old_run_on_a_testbed_is_made_again_alike(tmp_path, monkeypatch):
    unpack(STORED / "runs.tar.xz", tmp_path)
    shutil.copy(STORED / "testbed.json", tmp_path)
    monkeypatch.chdir(tmp_path)
    old = RunDir(min(Path("runs").iterdir()))
    assert old.corrections == {"accounting"}  # so it can't be replayed
    new = RunDir(flame.run(old.condition, flame.World(latency="testbed.json")).path)
    for kind, (decisions, numbers) in COMPARED.items():
        now, then = new.telemetry.frame(kind), old.telemetry.frame(kind)
        assert now.select(decisions).rows() == then.select(decisions).rows()
        assert now.select(numbers).to_numpy() == pytest.approx(
            then.select(numbers).to_numpy(), rel=1e-10
        )
    now, then = (load_file(run.path / "model.safetensors") for run in (new, old))
    assert now.keys() == then.keys()
    for name in then:
        assert now[name] == pytest.approx(then[name], abs=1e-12)
