"""FedPer (https://arxiv.org/abs/1912.00818): clients share the body, and each keeps its head.

All heads begin as that of the first model, where the paper draws one for each client. As in FedRep,
a client's model is its trained head on the merged body that it was sent.
"""

from fnmatch import fnmatch

import flame
from flame.errors import ConfigError


def body_of(server, head):
    """head: names of layers, or patterns such as `fc.*`; empty for the last one that is applied."""
    layers = {name.rpartition(".")[0] for name in server.last_layer}
    buffers = [name for name in server.buffer_names if name.rpartition(".")[0] in layers]
    head = head or [*server.last_layer, *buffers]
    weights = server.weights
    found = [{n for n in weights if fnmatch(n, of) or fnmatch(n, f"{of}.*")} for of in head]
    body = {name: weights[name] for name in weights if not any(name in each for each in found)}
    if not (body and found and all(found)):
        what = "`method.head` must be a part of the model, and not all of it"
        raise ConfigError(what, f"choose from {', '.join(weights)}")
    return body


class FedPer(flame.Algorithm):
    head: tuple[str, ...] = ()
    personal = personal_layers = wants_last_layer = True

    def send(self, server, client):
        return body_of(server, self.head)

    def fit(self, client):
        client.load(client.state)
        trained = super().fit(client)
        client.state = {name: trained[name] for name in trained if name not in client.received}
        client.load(client.received)
        return {name: trained[name] for name in client.received}
