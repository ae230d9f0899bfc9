"""Uploads are rounded if the method allows it, and checked against what it declares."""

import numpy as np
import pytest

from flame.core.tensor import LARGE, Tensor
from flame.methods import Scaffold
from flame.methods.uploads import Uploads, measure
from flame.tensors.result_digests import as_results
from flame.vectors import Layout, tensor, to_bfloat16

VALUES = np.array([1.0, 1 + 2**-9], np.float32)
UPLOADS = Uploads(Scaffold(), Layout(("w",), ((2,),)), "bf16")


def test_a_vector_is_rounded_unless_it_has_to_be_exact() -> None:
    sent = UPLOADS.pack({"delta": VALUES, "change": VALUES})
    assert {name: each.dtype for name, each in sent.items()} == {
        "delta": "bfloat16",
        "change": "float32",
    }
    assert UPLOADS.fault(sent, 0) is None
    assert UPLOADS.max_bytes() == sum(each.nbytes for each in sent.values()) == 12
    there = UPLOADS.unpack(sent)
    assert (there["delta"].dtype, there["delta"].tolist(), there["change"].tolist()) == (
        np.float32,
        [1.0, 1.0],
        VALUES.tolist(),
    )


@pytest.mark.parametrize(
    ("delta", "names"),
    [
        (tensor(VALUES), "float32[2]"),
        (to_bfloat16(tensor(VALUES[:1])), "bfloat16[1]"),
        (to_bfloat16(tensor(VALUES[None])), "bfloat16[1, 2]"),
    ],
)
def test_another_dtype_or_shape_is_a_fault(delta: Tensor, names: str) -> None:
    assert names in str(UPLOADS.fault({"delta": delta, "change": tensor(VALUES)}, 0))


def test_an_update_counts_as_checked_only_if_what_travels_is_finite():
    def is_checked(value, rounded=lambda each: each):
        delta = np.ones(LARGE, np.float32)
        delta[-1] = value
        measure(delta, packed := as_results({"": rounded(tensor(delta))})[""])
        return packed.is_finite

    largest = np.finfo(np.float32).max
    assert is_checked(largest)
    assert not is_checked(largest, to_bfloat16)
    assert not any(map(is_checked, (np.nan, np.inf)))
