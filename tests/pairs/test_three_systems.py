"""The gate that users copy is one of flame's own tests."""

import pytest

from flame.examples.fwdllm.test_gate import test_both_worlds_agree

__all__ = ["test_both_worlds_agree"]

pytestmark = [pytest.mark.real, pytest.mark.slow]
