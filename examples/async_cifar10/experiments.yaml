# The networks of pictures.py, trained in rounds and asynchronously.
baselines:
  fedavg:
    method: {type: local_sgd, lr: 0.2, epochs: 2, batch_size: 20}
    select: random
  # FedBuff (Nguyen et al., AISTATS 2022): nobody waits for slow clients; every five updates are a new model.
  fedbuff:
    loop: async
    refill: at_arrival
    method: {type: local_sgd, lr: 0.2, epochs: 2, batch_size: 20, shares: uniform}
    select: fedbuff
    rate: fedbuff

run_sets:
  pictures:
    about: FedAvg and FedBuff train a CNN on digits, on ten clients of unequal speed with skewed labels
    task: {type: "pictures:Cnn", data: digits}
    partition: {type: dirichlet, alpha: 1.0}
    clients: 10
    buffer_size: 5
    concurrency: 5
    delays: {values: [0.03, 0.036, 0.04, 0.06, 0.15]}   # seconds of a training step, device by device
    stop: {rounds: 30}
    baselines: [fedavg, fedbuff]
    override:
      fedbuff: {concurrency: 8}
    seeds: [1]
