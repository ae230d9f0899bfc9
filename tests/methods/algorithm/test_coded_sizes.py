"""Bytes as papers count them, and the sizes that an algorithm states."""

import pytest
import torch

import flame
from flame.examples.algorithms.stc import SparseTernary
from tests.methods.algorithm.small import condition, said

MODEL_BYTES = 4 * (9 * 16 + 17 * 4)
BYTE_A_MS = {"down_mbit": 0.008, "up_mbit": 0.008}


class Coded(flame.Algorithm):
    up: int | None = 130

    def send(self, server, client):
        return flame.Message(server.weights, coded_bytes=70, reply_bytes=130)

    def fit(self, client):
        return flame.Message(super().fit(client), coded_bytes=self.up)


def last_row(run):
    return run.curve().row(-1, named=True)


def notes_on(run, *metrics):
    return " ".join(flame.open_runs(run.path).table(metrics=[*metrics]).notes)


@pytest.mark.slow
def test_links_are_the_tensors_without_headers_whose_share_a_table_names():
    row = last_row(run := flame.run(condition("fedavg", 2)))
    assert row["uplink"] == row["downlink"] == 8 * MODEL_BYTES < row["up_bytes"]
    assert "flame's headers" in notes_on(run, "traffic")
    assert "headers" not in notes_on(run, "uplink")
    assert "uplink" not in str(flame.open_runs(run.path).table()).splitlines()[0]


@pytest.mark.warns("exactly FedAvg's results")
def test_time_and_links_follow_stated_sizes():
    row = last_row(
        run := flame.run(condition(Coded(steps=1), 2, network=BYTE_A_MS, delays={"values": [1]}))
    )
    assert (row["uplink"], row["downlink"]) == (8 * 130, 8 * 70)
    assert row["time"] == pytest.approx(2 * (0.07 + 1 + 0.13))
    headers = row["traffic"] - row["uplink"] - row["downlink"]
    assert 16 * 100 < headers < 16 * 400
    assert "declared sizes" in notes_on(run, "uplink")


def test_a_reply_above_its_stated_size_gets_the_remedy():
    assert any("coded_bytes" in text for text in said(Coded(up=None), 1, network=BYTE_A_MS))


@pytest.mark.slow
def test_sparse_ternary_compression_has_the_size_of_a_golomb_code():
    change, errors = torch.randn(10**6, generator=torch.Generator().manual_seed(0)), {}
    sent = (method := SparseTernary()).compress("w", change, errors)
    assert len(sent.unique()) == 3
    assert torch.allclose(sent + errors["w"], change, atol=1e-6)
    gaps = sent.nonzero().flatten().diff(prepend=torch.tensor([-1])) - 1
    bits = 32 + min(int((gaps // 2**b + 1 + b + 1).sum()) for b in range(12))
    assert method.size({"w": sent}) == pytest.approx(bits / 8, rel=0.003)
    run = flame.run(condition(method, 2))
    assert last_row(run)["uplink"] == 8 * method.size(run.model().state_dict())


@pytest.mark.slow
@pytest.mark.real
@pytest.mark.parametrize("deadline_s", [None, 2.5])
def test_stated_sizes_give_equal_pairs(deadline_s):
    timing = {"network": BYTE_A_MS, "delays": {"values": [1, 1, 2, 3]}, "deadline_s": deadline_s}
    pair = flame.pair(condition(SparseTernary(p=0.1, steps=1), **timing), wait=False, workers=1)
    assert pair.verdict == "EQUAL", pair.explain()
    links = [run.curve().select("uplink", "downlink").rows() for run in (pair.real, pair.sim)]
    assert links[0] == links[1]
