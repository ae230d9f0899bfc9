"""The command of examples/tiers, on one seed and one link."""

from pathlib import Path

import pytest

from flame.examples.tiers import costs

pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("error::UserWarning")]


def test_edges_pay_on_a_slow_link_and_encryption_costs(capsys, monkeypatch):
    monkeypatch.setitem(costs.FEDAVG, "stop", {"rounds": 99, "target": {"at_least": 0.2}})
    costs.main(seeds=[1], mbits=[0.3])
    lines = capsys.readouterr().out.splitlines()
    seconds = {line[:34].strip(): float(line[34:].split()[0]) for line in lines}
    assert len(seconds) == 10
    assert seconds["0.3 Mbit/s, 1 edge round"] < seconds["0.3 Mbit/s, no edges"] / 2
    assert seconds["FedAvg"] < seconds["FedAvg, secure aggregation"] < seconds["FedAvg, CKKS"]
    assert Path("costs.png").stat().st_size
