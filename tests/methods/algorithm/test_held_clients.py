"""`send` needs a message only for the clients that a scheduler serves."""

import pytest

import flame
from flame.errors import ConfigError
from tests.methods.algorithm.small import Small

pytestmark = pytest.mark.slow


class Planned(flame.Scheduler):
    """Serves the clients 1 and 3, and from the round `errs_from` on also 0, which has no plan."""

    idle: str = "raises"
    errs_from: int = 100

    def schedule(self, server):
        idle = {0, 2} if server.version < self.errs_from else {2}
        server.held = idle | {job.client for job in server.waiting}
        if server.waiting and not server.working:
            server.combine(server.waiting)
            server.held = {0, 1, 2, 3}

    def send(self, server, client):
        if client % 2 == 0 and self.idle == "nothing":
            return None
        steps = {1: 3, 3: 2} | {"no steps": {0: 0, 2: 0}, "one": {0: 1, 2: 1}}.get(self.idle, {})
        return flame.Message(server.weights, steps=steps[client])


def ran(rounds=2, **settings):
    method, stop = Planned(**settings), {"rounds": rounds}
    return flame.run(
        flame.Condition(task=Small(), method=method, clients=4, hardware="phones", stop=stop)
    )


@pytest.mark.warns("are uncertain")
def test_held_clients_need_no_message_with_hardware():
    right = ran(idle="one").curve()["time", "score"]
    for idle in ("raises", "no steps", "nothing"):
        assert ran(idle=idle).curve()["time", "score"].equals(right)


@pytest.mark.parametrize("idle", ["no steps", "nothing"])
def test_the_hint_for_a_served_client_without_work_names_held(idle):
    with pytest.raises(ConfigError, match=r"`server\.held`"):
        ran(idle=idle, errs_from=0)


@pytest.mark.warns("are uncertain")
def test_an_error_surfaces_when_the_client_is_served_after_the_trial():
    run = ran(12, errs_from=10)
    assert run.verdict == "CRASH"
    assert "KeyError" in run.reason
