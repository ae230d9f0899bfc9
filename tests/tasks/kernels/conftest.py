"""Whether a product is faster depends on the processor, so tests choose the verdicts."""

import pytest

from flame.tasks import kernels
from flame.tasks.kernels import frozen_layers, int16_product


@pytest.fixture
def verdicts(monkeypatch):
    """Verdicts by the name of a product; any other passes if torch has it. Tiny maps count too."""
    given = {}
    monkeypatch.setattr(int16_product, "LEAST_GAIN", 0.0)
    monkeypatch.setattr(int16_product, "REPEATS", 1)
    monkeypatch.setattr(frozen_layers, "SMALLEST", 1)
    monkeypatch.setattr(
        kernels,
        "verdict",
        lambda product: (
            given.get(product.name) or product.why_missing() or int16_product.try_product(product)
        ),
    )
    return given
