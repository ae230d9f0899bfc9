# Four ways to train without backpropagation. These names work in every folder.

run_sets:
  # FwdLLM and FluxTune have their gates and rates of `comparison`, the others the best rates of the sweep zeroth-order-rates.
  zeroth-order:
    about: Compares FedKSeed and DeComFL with FwdLLM and FluxTune, on the task of `comparison`
    task: {type: text, data: r8, padding: minimal}
    partition: {type: niid_label, alpha: 1.0}
    method: {batch_size: 8}
    kernels: bfloat16
    clients: 100
    buffer_size: 10
    concurrency: 10
    delays: {lognormal: {}, factor: 20, per_pass: {batch_size: 8}}
    network: {seconds: 0.05, down_mbit: 1, up_mbit: 1}
    eval: {rows: 512}
    stop: {runtime_s: 900}
    baselines: [fwdllm, fluxtune, fedkseed, decomfl]
    override:
      fwdllm:
        method: {estimator: from_gradient, perturb: {distribution: gaussian16}, max_bins: 4}
        commit: [{type: variance, threshold: 0.1}, {type: cap, max: 60}]
        server_opt: {lr: 0.3}
      fluxtune:
        method: {estimator: from_gradient, perturb: {distribution: gaussian16}, max_bins: 4}
        commit: [{type: variance, threshold: 0.1}, {type: plateau, patience: 3, eps: 0.15}, {type: cap, max: 20}]
        server_opt: {lr: 0.3}
        concurrency: 30
      fedkseed: {method: {type: "flame.examples.algorithms.fedkseed:FedKSeed", lr: 0.1, seeds: 1024, steps: 10}}
      decomfl: {method: {lr: 0.3}}
    seeds: [1, 2, 3]

sweeps:
  zeroth-order-rates:
    about: Tunes the learning rates of FedKSeed and DeComFL for `zeroth-order`
    run_set: zeroth-order
    only: [fedkseed, decomfl]
    seeds: [4]
    grid: {method.lr: [0.01, 0.03, 0.1, 0.3, 1.0]}
