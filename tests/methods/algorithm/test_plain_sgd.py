"""`client.step` with plain SGD, against `torch.optim.SGD`."""

import subprocess
import sys

import pytest

import flame
from tests.counting.small import condition, device_file

pytestmark = pytest.mark.slow


class Stepping(flame.Algorithm):
    torch_from: int = 99

    def fit(self, client):
        client.model[0].bias.requires_grad_(False)
        for step, (x, y) in enumerate(client.batches()):
            if step >= self.torch_from:
                assert type(client.optimizer).__name__ == "SGD"
            client.step(client.loss(client.model(x), y))


@pytest.mark.parametrize("norm", [None, 0.1])
def test_the_bits_and_the_costs_are_those_of_torchs_optimizer(norm, tmp_path):
    board = device_file(tmp_path, prices={"all": {"gflop_s": 1e-3, "gb_s": 1e-3}})

    def rounds(**more):
        made = condition(Stepping(max_grad_norm=norm, **more), hardware=board)
        closes = flame.run(made, runs=tmp_path).frame("agg_round")
        return closes["model", "stamp_ns", "peak_bytes"].rows()

    assert rounds() == rounds(torch_from=0) == rounds(torch_from=1)


def test_torchs_compiler_is_not_imported(tmp_path, pytestconfig):
    program = (
        f"import sys, flame; from {__name__} import Stepping, condition;"
        "flame.run(condition(Stepping()), runs=sys.argv[1]);"
        "assert 'torch._dynamo' not in sys.modules"
    )
    subprocess.run([sys.executable, "-c", program, tmp_path], check=True, cwd=pytestconfig.rootpath)
