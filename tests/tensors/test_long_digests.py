from hashlib import blake2b

import numpy as np
import pytest

from flame.tensors import client_draws, result_digests
from flame.vectors import tensor


@pytest.mark.parametrize("has_compiler", [True, False])
def test_a_long_tensor_has_the_digest_of_hashlib_wherever_its_last_block_ends(
    has_compiler, monkeypatch
):
    monkeypatch.setattr(result_digests, "COMPILED", 200)
    if not has_compiler:
        monkeypatch.setattr(client_draws, "library", lambda: None)
    values = np.random.default_rng(0).integers(0, 256, 600, np.uint8)
    for size in range(200, 600):
        right = blake2b(f"uint8[{size}]".encode() + values[:size].tobytes(), digest_size=16)
        found = tensor(values[:size])
        assert (type(found), found.digest) == (result_digests.LargeTensor, right.hexdigest())
