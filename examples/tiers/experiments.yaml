# The examples of this folder on handwritten digits. The rates aren't tuned.
baselines:
  hierfavg:
    method: {type: "flame.examples.tiers.hierarchy:Hierarchy", edges: 3, edge_rounds: 4}
  hifl: {extends: hierfavg, method: {cloud_waits: false}}
  fedavg_ckks: {extends: fedavg}
  d_psgd:
    method: {type: "flame.examples.tiers.peers:Ring"}
  split_learning:
    method: {type: "flame.examples.tiers.split_learning:SplitLearning", exchanges: 5}

run_sets:
  edges:
    about: Trains under three edges with slow links to the cloud, which waits for them or doesn't
    task: "flame.examples.algorithms.handwriting:Digits"
    method: {lr: 0.2, steps: 5, cloud_mbit: [1, 0.5, 0.2]}
    clients: 12
    clients_per_round: 6
    delays: {values: [0.01, 0.02, 0.03, 0.04]}
    network: {seconds: 0.005, down_mbit: 20, up_mbit: 10}
    stop: {runtime_s: 20}
    baselines: [hierfavg, hifl]
    seeds: [1]
  encrypted:
    about: Counts what CKKS would cost FedAvg and FedBuff
    task: "flame.examples.algorithms.handwriting:Digits"
    system_model: "flame.examples.tiers.encryption:Ckks"
    method: {lr: 0.2, steps: 5}
    clients: 20
    delays: {values: [0.01, 0.02, 0.03, 0.04]}
    network: {seconds: 0.02, down_mbit: 20, up_mbit: 10}
    stop: {rounds: 10}
    baselines: [fedavg, fedbuff]
    seeds: [1]
  plain-and-encrypted:
    about: Compares FedAvg with and without CKKS, on the same clients
    task: "flame.examples.algorithms.handwriting:Digits"
    method: {lr: 0.2, steps: 5}
    clients: 20
    same_clients: true
    delays: {values: [0.01, 0.02, 0.03, 0.04]}
    network: {seconds: 0.02, down_mbit: 20, up_mbit: 10}
    stop: {rounds: 10}
    baselines: [fedavg, fedavg_ckks]
    override:
      fedavg_ckks: {system_model: "flame.examples.tiers.encryption:Ckks"}
    seeds: [1]
  peers:
    about: Trains six peers on a ring, without a server
    task: "flame.examples.algorithms.handwriting:Digits"
    system_model: "flame.examples.tiers.peers:DirectLinks"
    method: {lr: 0.2, steps: 5}
    clients: 6
    delays: {values: [0.01, 0.02, 0.03]}
    stop: {rounds: 5}
    baselines: [d_psgd]
    seeds: [1]
  split:
    about: Runs three rounds of split learning on phones
    task: "flame.examples.algorithms.handwriting:Digits"
    method: {lr: 0.2}
    clients: 4
    hardware: phones
    network: {seconds: 0.02, down_mbit: 20, up_mbit: 10}
    stop: {rounds: 3}
    baselines: [split_learning]
    seeds: [1]
