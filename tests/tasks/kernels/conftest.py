"""Whether a product is faster depends on the processor, so tests choose the verdicts."""

import pytest

from flame.tasks import kernels
from flame.tasks.kernels import frozen, integers


@pytest.fixture
def verdicts(monkeypatch):
    """Verdicts by the name of a product; any other passes if torch has it. Tiny maps count too."""
    given = {}
    monkeypatch.setattr(integers, "LEAST_GAIN", 0.0)
    monkeypatch.setattr(integers, "REPEATS", 1)
    monkeypatch.setattr(frozen, "SMALLEST", 1)
    monkeypatch.setattr(
        kernels,
        "verdict",
        lambda product: (
            given.get(product.name) or product.why_missing() or integers.try_product(product)
        ),
    )
    return given
