# A model and data of your own (my_digits.py), trained by methods that flame has.
baselines:
  fedavg:
    method: {type: local_sgd, lr: 0.2, epochs: 3}
    select: random
  scaffold:
    method: {type: scaffold, lr: 0.1, epochs: 3}
    select: random

run_sets:
  digits:
    about: FedAvg and SCAFFOLD train a small CNN on handwritten digits, on five of ten clients at a time
    task: my_digits:Digits
    clients: 10
    buffer_size: 5
    concurrency: 5
    delays: {values: [0.008, 0.009, 0.01, 0.012, 0.015]}   # seconds of a training step, device by device
    stop: {rounds: 15}
    baselines: [fedavg, scaffold]
    seeds: [1]
