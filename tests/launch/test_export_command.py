"""An exported model replaces no other file, and gives away no noise, unless that is forced."""

from pathlib import Path

import pytest

import flame
from flame.errors import ConfigError
from flame.launch.preflight.preparation import prepare
from flame.launch.results.export_command import export_model
from flame.policies.aggregate import DpMean
from flame.policies.traits import Trait, declares

pytestmark = pytest.mark.slow
FILE = Path("model.safetensors")


@declares(Trait.DP_SAFE)
class OwnDp(DpMean): ...


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("secret").write_bytes(bytes(range(32)))


def condition(**settings):
    return flame.Condition(method="local_sgd", stop={"rounds": 1}, **settings)


def test_the_weights_that_a_run_started_from_are_kept():
    first = flame.run(condition()).path
    export_model(first, None)
    export_model(first, None)  # equal bytes lose nothing
    second = flame.run(condition(start_from=str(FILE))).path
    with pytest.raises(ConfigError, match=r"(?s)already exists.*--force"):
        export_model(second, None)
    assert FILE.read_bytes() == (first / FILE).read_bytes()
    export_model(second, None, force=True)
    assert FILE.read_bytes() == (second / FILE).read_bytes()


@pytest.mark.parametrize("rule", [DpMean, OwnDp])
def test_a_private_model_needs_a_secret_or_force(rule):
    known = flame.run(condition(aggregate=rule())).path
    with pytest.raises(ConfigError, match=r"(?s)subtract the noise.*secret_file.*--force"):
        export_model(known, None)
    assert not FILE.exists()
    export_model(known, Path("forced"), force=True)
    export_model(flame.run(condition(aggregate=rule(secret_file="secret"))).path, None)
    assert FILE.read_bytes() != Path("forced").read_bytes()


def test_other_hosts_take_part_in_a_private_run_only_with_a_secret():
    here = flame.World(kind="real")
    hosts = flame.World(kind="real", remote=1, broker="127.0.0.1:1883")
    with (
        prepare(condition(aggregate="dp"), hosts) as prepared,
        pytest.raises(ConfigError, match="subtract the noise"),
    ):
        prepared.try_out()
    for rule, world in [(DpMean(), here), (DpMean(secret_file="secret"), hosts)]:
        with prepare(condition(aggregate=rule), world) as prepared:
            assert prepared.try_out() is not None
