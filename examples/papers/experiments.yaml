# Four published results. `python compare.py` runs them, and prints the papers' numbers beside flame's.
baselines:
  rand:
    method: {type: fedavg, shares: uniform}
    select: {type: with_replacement, by: samples}

run_sets:
  mcmahan:
    about: McMahan et al. 2017, table 4. Rounds until FedAvg reaches 97 % on MNIST
    task: paper_tasks:TwoLayers
    clients: 100
    buffer_size: 10
    concurrency: 10
    method: {epochs: 1, batch_size: 10, lr: 0.1}
    stop: {rounds: 200, target: {at_least: 0.97, window: 1}}
    baselines: [fedavg]
    seeds: [1, 2, 3, 4, 5]

  convergence:
    about: Li et al. 2020 (ICLR), scheme I. FedAvg with two digits for each client and a falling rate
    task: paper_tasks:BalancedDigits
    partition: {type: shards, per_client: 2}
    clients: 100
    buffer_size: 10
    concurrency: 10
    method:
      steps: 50
      batch_size: 64
      drop_last: true
      lr: 0.1
      lr_schedule: {type: inverse}
      optimizer: {type: SGD, weight_decay: 0.001}
    eval: {every: 10, initial: true, train_set: true}
    stop: {rounds: 50}
    baselines: [rand]
    seeds: [1, 2, 3, 4, 5]

  stragglers: &stragglers
    about: Li et al. 2020 (MLSys), figures 1 and 7. FedProx takes the partial work of 90 % stragglers
    task: paper_tasks:Synthetic
    partition: {type: column, by: client}
    clients: 30
    buffer_size: 10
    concurrency: 10
    method: {epochs: 20, batch_size: 10, lr: 0.01, mu: 1.0, partial_work: {chance: 0.9}}
    eval: {initial: true, train_set: true}
    stop: {rounds: 50}
    baselines: [fedprox]
    seeds: [1, 2, 3, 4, 5]

  stragglers-dropped:
    <<: *stragglers
    about: The same figures. FedAvg drops the stragglers, so one of its ten clients remains
    buffer_size: 1
    concurrency: 1
    method: {epochs: 20, batch_size: 10, lr: 0.01}
    baselines: [fedavg]

  selection:
    about: Cho et al. 2020, table 1. Power-of-Choice against random clients on Fashion-MNIST
    task: paper_tasks:Fashion
    partition: {type: dirichlet, alpha: 0.3}
    clients: 100
    buffer_size: 3
    concurrency: 3
    method:
      steps: 30
      batch_size: 64
      drop_last: true
      lr: 0.005
      lr_schedule: {type: multistep, milestones: [150, 300], gamma: 0.5}
    eval: {every: 10}
    stop: {rounds: 500}
    baselines: [rand, power_of_choice]
    override:
      power_of_choice: {select: {candidates: 6}}
    seeds: [1, 2, 3, 4, 5]
