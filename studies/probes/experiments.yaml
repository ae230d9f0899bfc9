# FwdLLM's bins, probes and steps. These names work in every folder.

run_sets:
  learn:
    about: Compares the learning curves of FwdLLM and backpropagation on Reuters news
    task: {type: text, data: r8}
    partition: {type: niid_label, alpha: 1.0}
    method: {max_bins: 16}
    clients: 10
    buffer_size: 10
    concurrency: 10
    delays: {values: [4, 6, 8, 8, 10, 12, 14, 17, 20, 24], factor: 3}
    eval: {rows: 512}
    stop: {rounds: 300}
    baselines: [fwdllm, backprop]
    override:
      # A head alone takes larger steps than the published 0.01; V shrinks with the gradient, and so does the gate.
      fwdllm:
        server_opt: {lr: 0.1}
        commit: [{type: variance, threshold: 0.1}, {type: cap, max: 60}]
      backprop: {server_opt: {lr: 0.5}}
    seeds: [1]

sweeps:
  bins-and-alpha:
    about: Shows how batch size and label skew affect FwdLLM, on `learn`
    run_set: learn
    only: [fwdllm]
    seeds: [1, 2, 3]
    grid: {partition.alpha: [0.1, 1.0, 10.0], method.batch_size: [4, 8, 16]}

  # Rates chosen with three probes on seed 4, which the sweep doesn't run.
  steps-and-probes:
    about: Shows how the server's optimizer and the number of probes affect FwdLLM, on `learn`
    run_set: learn
    only: [fwdllm]
    seeds: [1, 2, 3]
    list:
      - {method.perturb: {type: mean_of, probes: 1}, server_opt: {type: sgd, lr: 0.1}}
      - {method.perturb: {type: mean_of, probes: 3}, server_opt: {type: sgd, lr: 0.1}}
      - {method.perturb: {type: mean_of, probes: 10}, server_opt: {type: sgd, lr: 0.1}}
      - {method.perturb: {type: mean_of, probes: 1}, server_opt: {type: momentum, lr: 0.01}}
      - {method.perturb: {type: mean_of, probes: 3}, server_opt: {type: momentum, lr: 0.01}}
      - {method.perturb: {type: mean_of, probes: 10}, server_opt: {type: momentum, lr: 0.01}}
      - {method.perturb: {type: mean_of, probes: 1}, server_opt: {type: adam, lr: 0.03}}
      - {method.perturb: {type: mean_of, probes: 3}, server_opt: {type: adam, lr: 0.03}}
      - {method.perturb: {type: mean_of, probes: 10}, server_opt: {type: adam, lr: 0.03}}
      - {method.perturb: {type: mean_of, probes: 1}, server_opt: {type: trust_ratio, rho: 0.3, schedule: inverse, over: 100}}
      - {method.perturb: {type: mean_of, probes: 3}, server_opt: {type: trust_ratio, rho: 0.3, schedule: inverse, over: 100}}
      - {method.perturb: {type: mean_of, probes: 10}, server_opt: {type: trust_ratio, rho: 0.3, schedule: inverse, over: 100}}
