"""An error names what its user has typed, and a baseline says what it doesn't inherit."""

import pytest
from typer.testing import CliRunner

from flame.cli import app
from flame.config.baselines import shipped_baselines
from flame.config.inheriting import extended


@pytest.mark.parametrize(
    ("slip", "said"),
    [
        ("--rho0 0.05", "`--rho0` sets `server_opt.rho`, and needs `--server-step-rule"),
        ("--pool-target 20", "needs `--commit-gate fixed`"),
        ("--delay-divisor 0", "your `--delay-divisor` sets `--delay-factor`"),
        ("--max-runtime-s 2h", "`--max-runtime-s` sets `--max-runtime`, and needs seconds"),
        ("--avail-trace mobiperf_traces.yaml", "availability.path=mobiperf_traces.yaml"),
        ("--only fluxtune_annealed", "add it to its `baselines`"),
    ],
)
def test_a_slip_with_the_originals_flags(slip, said):
    done = CliRunner().invoke(app, f"run toy --dry-run {slip}")
    assert (done.exit_code, said in done.stderr) == (2, True), done.stderr


def test_a_variant_of_fluxtune_warns_of_the_policies_that_it_loses(recwarn):
    mine = {"extends": "fluxtune", "method": {"type": "mine:Mine"}}
    with pytest.warns(UserWarning, match="doesn't inherit `commit` and `payload`"):
        extended({"mine": mine}, shipped_baselines())
    extended({"mine": mine | {"commit": ["cap"], "payload": {}}}, shipped_baselines())
    assert not recwarn
