"""Four hospitals with a CSV file each: FedAvg beside centralized and local training."""

from pathlib import Path

import pandas as pd
from sklearn.datasets import load_breast_cancer
from sklearn.model_selection import train_test_split
from sklearn.preprocessing import StandardScaler
from torch import nn

import flame

FILES = [Path(f"site{number}.csv") for number in range(4)]


def split(site):  # each site scales its columns by its own training rows
    x = pd.read_csv(FILES[site])
    y = x.pop("target")
    x_train, x_test, y_train, y_test = train_test_split(x, y, stratify=y, random_state=0)
    scaler = StandardScaler().set_output(transform="pandas").fit(x_train)  # keeps the names
    return (scaler.transform(x_train), y_train), (scaler.transform(x_test), y_test)


class Hospitals(flame.Task):
    def model(self):
        return nn.Linear(30, 2)

    def client_train(self, client):
        return split(client)[0]

    def client_test(self, client):
        return split(client)[1]


if __name__ == "__main__":
    for site, file in enumerate(FILES):
        if not file.exists():  # it stands in for a file of yours
            load_breast_cancer(as_frame=True).frame[site::4].to_csv(file, index=False)
    algorithms, training = ["fedavg", "centralized", "local_only"], {"lr": 0.1, "epochs": 1}
    settings = {"clients": len(FILES), "eval": {"per_client": True}, "stop": {"rounds": 10}}
    results = flame.experiment(algorithms, seeds=[1], task=Hospitals(), method=training, **settings)
    print(results.table(metrics=["held_out"]))
    print(results.client_scores().pivot("trainer", index=["baseline", "seed"], values="score"))
