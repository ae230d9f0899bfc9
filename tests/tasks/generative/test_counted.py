"""The counted work of generative tasks."""

import pytest
import torch
from torch.nn.attention import SDPBackend, sdpa_kernel
from torch.utils.flop_counter import FlopCounterMode

from tests.counting.small import counts_of, opened


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["llama", "t5"])
def test_a_step_has_the_flops_that_torch_counts_with_all_logits(condition, kind):
    rows = [{"q": f"question {number}", "a": "yes"} for number in range(10)]
    made = condition(kind, rows, task={"trainable": "all"}, count_work=True)
    task = opened(made).task
    task.data.skips_logits = False
    with (
        torch.enable_grad(),
        sdpa_kernel(SDPBackend.MATH),
        FlopCounterMode(display=False) as theirs,
    ):
        task.objective(task.rows("t0"), training=True).backward()
    assert counts_of(made).flops == pytest.approx(theirs.get_total_flops(), rel=1e-9)
