"""Train the Flower client for real and simulated, and compare the runs."""

from client_app import Digits, Quickstart

import flame

condition = flame.Condition(
    task=Digits(),
    method=Quickstart(config={"lr": 0.1, "local-epochs": 2, "batch-size": 10}),
    clients=4,
    buffer_size=4,
    concurrency=4,
    delays={"values": (0.3,)},
    stop={"rounds": 3},
)

if __name__ == "__main__":
    pair = flame.pair(condition)
    print("exact:", pair.passed)
    print(pair.sim.curve())
