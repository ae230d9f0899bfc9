# `flame run dynamic-k --mode both` in this folder

baselines:
  late_bins: {extends: fluxtune, sizes: "dynamic_sizes:LateBins"}
  by_online: {extends: fluxtune, sizes: "dynamic_sizes:ByOnline"}
  cadence: {method: "cadence:Cadence"}
  timed: {method: "timed:Timed"}

run_sets:
  dynamic-k:
    about: FluxTune with and without the original's rule for K, on synthetic data
    task: toy
    clients: 30
    buffer_size: 5
    concurrency: 15
    commit: [{type: variance, threshold: 0.1}, {type: cap, max: 20}]
    delays: {values: [0.1, 0.2, 0.3, 0.5]}
    eval: {rows: 128}
    stop: {cycles: 100}
    baselines: [fluxtune, late_bins]
    seeds: [1, 2, 3]

  dynamic-c:
    about: FluxTune with and without the original's rule for C, while half the clients are offline
    task: toy
    clients: 60
    buffer_size: 5
    concurrency: 10
    availability: {trace: syn_50, time_scale: 1000}
    awareness: oracular
    delays: {values: [0.1, 0.2, 0.3, 0.5]}
    eval: {rows: 128}
    stop: {cycles: 100}
    baselines: [fluxtune, by_online]
    seeds: [1, 2, 3]

  cadence:
    about: FedAvg and flodl's cadence on three unequal devices behind slow links, on skewed digits
    task: "flame.examples.algorithms.handwriting:Digits"
    method: {lr: 0.1, steps: 10}
    partition: {type: dirichlet, alpha: 0.1}
    clients: 3
    clients_per_round: 3
    delays: {values: [0.004, 0.009, 0.01]}
    network: {seconds: 0.2}
    stop: {runtime_s: 30}
    baselines: [fedavg, cadence]
    seeds: [1, 2, 3]

  timed:
    about: FedAvg on digits, with the wall times of its functions
    task: "flame.examples.algorithms.handwriting:Digits"
    method: {lr: 0.2, steps: 10}
    stop: {rounds: 5}
    baselines: [timed]
    seeds: [1]
