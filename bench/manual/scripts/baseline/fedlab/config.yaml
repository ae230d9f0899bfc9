seed: 1
world: sim
clients: 4
dataset: {rows_per_client: 100, seed: "${seed}"}
model: {_target_: torch.nn.Linear, in_features: 64, out_features: 10}
strategy: {_target_: flame.FedProx, mu: 0.1, lr: 0.2}
