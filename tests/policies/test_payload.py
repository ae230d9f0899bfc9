"""What the server sends down, given the version that a client has."""

from types import SimpleNamespace

import pytest

from flame.core.messages import Payload
from flame.policies.payload import AlwaysFull, DownRule, OncePerVersion

SHELF = SimpleNamespace(version=7, full=lambda: Payload("full"))


@pytest.mark.parametrize(("rule", "kind"), [(AlwaysFull(), "full"), (OncePerVersion(), "none")])
def test_only_a_client_with_the_current_version_gets_no_weights(rule: DownRule, kind: str) -> None:
    assert [rule.payload(held, SHELF).kind for held in (None, 0, 6, 7)] == [
        "full",
        "full",
        "full",
        kind,
    ]
