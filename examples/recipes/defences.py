"""A backdoor against three aggregation rules: accuracy and the attack's success in one table."""

import flame
from flame.examples.algorithms.backdoor import Backdoor
from flame.examples.algorithms.handwriting import Digits


def compare(seeds=(1, 2, 3), rounds=20):
    attack = Backdoor(attackers=(0, 1), boost=3.0, lr=0.3, steps=5, batch_size=120)
    rows = [
        {"baseline": rule, "method": attack, "aggregate": {"type": rule, **settings}}
        for rule, settings in {"mean": {}, "median": {}, "krum": {"attackers": 2}}.items()
    ]
    everyone = {"clients": 10, "buffer_size": 10, "concurrency": 10}
    results = flame.experiment(
        rows, seeds=seeds, task=Digits(), stop={"rounds": rounds}, **everyone
    )
    return results.table(metrics=["accuracy", "success"], columns="method.boost")


if __name__ == "__main__":
    print(compare().markdown())
