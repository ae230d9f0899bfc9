from contextlib import nullcontext

import pytest

from tests.gpus import imitated
from tests.gpus.captured import IS_REAL


@pytest.fixture
def gpu():
    with nullcontext() if IS_REAL else imitated.imitated_gpu():
        yield
