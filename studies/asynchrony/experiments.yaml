# Rounds against asynchrony. These names work in every folder.

run_sets:
  # The runs of figs_asynchrony.yaml. The sweep asynchrony-rates tries other learning rates.
  asynchrony:
    about: Compares rounds (FedAvg, Oort) with asynchronous training (FedBuff, FedAsync) on devices of unequal speed
    task: "flame.examples.algorithms.handwriting:Digits"
    partition: {type: dirichlet, alpha: 0.5}
    method: {lr: 0.3, steps: 4, epochs: 2, batch_size: 10}
    clients: 50
    buffer_size: 10
    concurrency: 10
    # The four steps of an update take 2 to 56 s.
    delays: {lognormal: {}, factor: 4}
    stop: {runtime_s: 900}
    baselines: [fedavg, oort, fedbuff, fedasync]
    override: {oort: {method: {lr: 1.0}}}
    seeds: [1, 2, 3, 4, 5]

sweeps:
  asynchrony-rates:
    about: Tries three learning rates of the clients for `asynchrony`
    run_set: asynchrony
    seeds: [6]
    grid: {method.lr: [0.1, 0.3, 1.0]}
