"""Small versions of eight published algorithms that adapt their work. None declares its `work`."""

import torch
from torch import nn
from torch.nn.functional import cross_entropy, kl_div, linear

import flame

WIDTH, DEPTH = 192, 4


class Deep(flame.Task):
    def model(self):
        hidden = (nn.Sequential(nn.Linear(WIDTH, WIDTH), nn.ReLU()) for _ in range(DEPTH))
        return nn.Sequential(nn.Linear(32, WIDTH), *hidden, nn.Linear(WIDTH, 4))

    def train(self):
        x = torch.randn(1600, 32, generator=torch.Generator().manual_seed(0))
        return x, x[:, :4].argmax(1)

    def test(self):
        x = torch.randn(64, 32, generator=torch.Generator().manual_seed(1))
        return x, x[:, :4].argmax(1)


class InParts(flame.Algorithm):
    """Averages replies that are corners of the weights."""

    def combine(self, server, replies):
        for reply in replies:
            for name in server.weights.keys() & reply.keys():
                corner = tuple(map(slice, reply[name].shape))
                server.weights[name][corner].lerp_(reply[name], 1 / len(replies))


class Fjord(InParts):
    """Each client gets the widest model within a deadline, and halves it in every second step."""

    def narrowed(self, weights, width):
        full = len(weights["0.bias"])
        return {
            name: value[tuple(slice(width if size == full else size) for size in value.shape)]
            for name, value in weights.items()
        }

    def send(self, server, client):
        deadline_s = server.cost(0, self.narrowed(server.weights, WIDTH // 2)).work_s
        parts = [self.narrowed(server.weights, WIDTH // by) for by in (1, 2, 4, 8)]
        return next((p for p in parts if server.cost(client, p).work_s <= deadline_s), parts[-1])

    def fit(self, client):
        part = {name: value.requires_grad_() for name, value in client.received.items()}
        client.optimizer.add_param_group({"params": [*part.values()]})
        for step, (x, y) in enumerate(client.batches()):
            narrower = self.narrowed(part, len(part["0.bias"]) // (1 + step % 2))
            client.step(client.loss(torch.func.functional_call(client.model, narrower, x), y))
        return part


class DepthFl(InParts):
    """A client gets the first blocks and the head, which it applies after each of them."""

    def send(self, server, client):
        absent = [str(block) for block in range(2 + client % DEPTH, DEPTH + 1)]
        return {name: value for name, value in server.weights.items() if name[0] not in absent}

    def fit(self, client):
        blocks = sorted({int(name[0]) for name in client.received})[1:-1]
        for x, y in client.batches():
            hidden, loss = client.model[0](x), 0
            for block in blocks:
                hidden = client.model[block](hidden)
                loss += client.loss(client.model[-1](hidden), y)
            client.step(loss / len(blocks))
        return {name: client.parameters[name] for name in client.received}


class FedBalancer(flame.Algorithm):
    """A client trains on the samples whose loss is above a threshold that rises."""

    def send(self, server, client):
        return server.weights | {"threshold": min(1.38, 0.3 * server.version)}

    def fit(self, client):
        for x, y in client.batches():
            with torch.no_grad():
                losses = cross_entropy(client.model(x), y, reduction="none")
            is_hard = (losses > client.received["threshold"]) | (losses == losses.max())
            client.step(client.loss(client.model(x[is_hard]), y[is_hard]))


class GrowingAdapters(flame.Algorithm):
    """As in FedAdapter, adapters on a frozen model reach deeper and get wider every few rounds."""

    def start(self, server):
        for block in range(1, DEPTH + 1):
            server.state[f"down{block}"] = torch.randn(64, WIDTH) / WIDTH
            server.state[f"up{block}"] = torch.zeros(64, WIDTH)

    def send(self, server, client):
        depth = min(DEPTH, 1 + server.version // 3)
        used = {
            name: value for name, value in server.state.items() if int(name[-1]) > DEPTH - depth
        }
        return {name: value[: 16 * depth] for name, value in used.items()}

    def fit(self, client):
        client.model.requires_grad_(False)
        own = {name: value.requires_grad_() for name, value in client.received.items()}
        client.optimizer.add_param_group({"params": [*own.values()]})
        for x, y in client.batches():
            hidden = x
            for block, layer in enumerate(client.model):
                hidden = layer(hidden)
                if f"up{block}" in own:
                    hidden = hidden + linear(hidden, own[f"down{block}"]) @ own[f"up{block}"]
            client.step(client.loss(hidden, y))
        return own

    def combine(self, server, replies):
        for name, mean in server.mean(replies).items():
            server.state[name][: len(mean)] = mean


class EarlyStopping(flame.Algorithm):
    """A client stops when its loss has failed to improve three times in a row."""

    def fit(self, client):
        best, waited = torch.inf, 0
        for x, y in client.batches():
            client.step(loss := client.loss(client.model(x), y))
            best, waited = (loss.item(), 0) if loss < best else (best, waited + 1)
            if waited == 3:
                break


class AdaptiveTopK(flame.Algorithm):
    """A client sends the changes above a threshold, and keeps the rest for its next round."""

    def fit(self, client):
        before = torch.cat([value.detach().flatten() for value in client.parameters.values()])
        client._descend()  # `Algorithm.fit` would also copy the weights
        change = torch.cat([value.detach().flatten() for value in client.parameters.values()])
        change.sub_(before).add_(client.state.get("error", 0))
        index = (change.abs() > 1e-3).nonzero()[:, 0]
        reply = {"index": index.int(), "value": change[index]}
        client.state["error"] = change.index_fill_(0, index, 0)
        return reply

    def combine(self, server, replies):
        sizes = [value.numel() for value in server.weights.values()]
        change = torch.zeros(sum(sizes))
        for reply in replies:
            change.index_add_(0, reply["index"].long(), reply["value"] / len(replies))
        for value, part in zip(server.weights.values(), change.split(sizes), strict=True):
            value.add_(part.view_as(value))


class PyramidFl(InParts):
    """The faster clients of a cohort take more steps, and the slower ones return fewer layers."""

    def send(self, server, client):
        ranked = sorted(server.cohort, key=lambda each: server.profile(each).step_s)
        rank = ranked.index(client)
        return flame.Message(server.weights | {"dropped": 2 * rank}, steps=12 - 2 * rank)

    def fit(self, client):
        client._descend()  # `Algorithm.fit` would also copy the weights
        return dict([*client.parameters.items()][int(client.received["dropped"]) :])


class FedGkt(flame.Algorithm):
    """A client trains the first layer and the head, and sends features for the server's model."""

    def send(self, server, client):
        return {"logits": server.state.get(f"logits{client}", torch.zeros(0, 4))}

    def fit(self, client):
        client.load(client.state)
        small, taught, reply = client.model[:: DEPTH + 1], client.received["logits"], []
        for step, (x, y) in enumerate(client.batches()):
            logits, teacher = small(x), taught[step * self.batch_size :][: len(y)]
            loss = client.loss(logits, y)
            if len(teacher) == len(y):
                loss = (
                    loss + kl_div(logits.log_softmax(1), teacher.softmax(1), reduction="sum") / 99
                )
            client.step(loss)
            with torch.no_grad():
                reply.append(small[0](x))
        client.state.update(small.state_dict())
        return {"features": torch.cat(reply)}

    def combine(self, server, replies):
        with torch.no_grad():
            for reply in replies:
                server.state[f"logits{reply.client}"] = server.model()[1:](reply["features"])


ALGORITHMS = {
    "FjORD": Fjord(),
    "DepthFL": DepthFl(),
    "FedBalancer": FedBalancer(),
    "growing adapters": GrowingAdapters(),
    "local early stopping": EarlyStopping(epochs=3),
    "adaptive top-k": AdaptiveTopK(),
    "PyramidFL": PyramidFl(),
    "FedGKT": FedGkt(),
}
