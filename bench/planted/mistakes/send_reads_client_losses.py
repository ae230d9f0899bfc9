"""The server gives more steps to struggling clients, by a class attribute that clients fill."""

import flame


class Ledger:
    losses = {}


class ExtraSteps(flame.Algorithm):
    def send(self, server, client):
        last_loss = Ledger.losses.get(client, 0.0)  # BUG
        return flame.Message(server.weights, steps=6 if last_loss > 1 else 3)

    def fit(self, client):
        for x, y in client.batches():
            loss = client.loss(client.model(x), y)
            client.step(loss)
        Ledger.losses[client.number] = loss.item()  # BUG


def settings():
    return {"method": {"type": "send_reads_client_losses:ExtraSteps", "lr": 0.2}}
