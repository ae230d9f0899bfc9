"""pFedMe (https://arxiv.org/abs/2006.08848): the shared model follows personal ones near it.

The paper's beta is `server_opt.lr`. Only selected clients train, where the paper has all train and
averages some. They weigh by their size, and the authors' weight decay is left to `optimizer`.
"""

from pydantic import PositiveFloat, PositiveInt

import flame


class PFedMe(flame.Algorithm):
    lr: PositiveFloat = 0.01  # of the personal model
    outer_lr: PositiveFloat = 0.05  # the paper's eta
    pull: PositiveFloat = 15.0  # its lambda
    inner_steps: PositiveInt = 5  # its K
    personal = True
    scheduled = ("lr", "outer_lr")

    def send(self, server, client):
        return flame.Message(server.weights, work=self.inner_steps)

    def fit(self, client):
        own = client.parameters
        local = {name: weight.detach().clone() for name, weight in own.items()}
        for name, weight in own.items():
            weight.register_hook(lambda g, n=name: g + self.pull * (own[n].detach() - local[n]))
        for x, y in client.batches():
            for _ in range(self.inner_steps):
                client.step(client.loss(client.outputs(x, y), y))
            for name, weight in own.items():
                local[name].lerp_(weight.detach(), self.outer_lr * self.pull)
        return client.weights() | local
