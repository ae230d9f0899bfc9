# Whether accuracy collapses late in a run. These names work in every folder.

run_sets:
  collapse-head:
    about: Tests whether accuracy collapses in 600 commits of forward gradients; trains a head on AG News
    task: {type: text, data: agnews}
    partition: {type: niid_label, alpha: 1.0}
    trainers: 100
    goal: 10
    concurrency: 30
    delays: {lognormal: {}}
    eval: {every: 5}
    stop: {commits: 600, wall_s: 14400}
    baselines: [fluxtune_stable, fluxtune_gate, fluxtune, fluxtune_r1, fluxtune_r2, fluxtune_r3, fwdllm, fwdllm_plus, fluxtune_sync, fluxtune_bp]
    override:
      # Probes and steps chosen on rows set apart, the gate's threshold not: 800 directions a pool.
      fluxtune_stable: {method: {perturb: {probes: 40}}, server_opt: {rho: 0.1, over: 200}}
      fluxtune_gate:
        commit: [{type: variance, threshold: 0.15}, {type: plateau, patience: 3, eps: 0.15}, {type: cap, max: 20}]
        server_opt: {rho: 0.1, schedule: inverse, over: 200}
      fwdllm: {concurrency: 10}
      fwdllm_plus: {concurrency: 10}
      fluxtune_sync: {concurrency: 10}
    seeds: [1]

  collapse-adapter:
    about: The test `collapse-head` with an adapter in the last layer
    task: {type: text, data: agnews, trainable: {type: adapter, last_layers: 1}}
    partition: {type: niid_label, alpha: 1.0}
    trainers: 100
    goal: 10
    concurrency: 30
    delays: {lognormal: {}}
    eval: {every: 10}
    stop: {commits: 600, wall_s: 14400}
    baselines: [fluxtune_stable, fluxtune_gate, fluxtune, fluxtune_r1, fluxtune_r2, fluxtune_r3, fwdllm, fwdllm_plus, fluxtune_sync, fluxtune_bp]
    override:
      # Probes and steps chosen on rows set apart, the gate's threshold not: 800 directions a pool.
      fluxtune_stable: {method: {perturb: {probes: 40}}, server_opt: {rho: 0.1, over: 200}}
      fluxtune_gate:
        commit: [{type: variance, threshold: 0.1}, {type: plateau, patience: 3, eps: 0.15}, {type: cap, max: 20}]
        server_opt: {rho: 0.1, schedule: inverse, over: 200}
      fwdllm: {concurrency: 10}
      fwdllm_plus: {concurrency: 10}
      fluxtune_sync: {concurrency: 10}
    seeds: [1]

  collapse-control:
    about: The control for `collapse-adapter`, with settings that should make the accuracy collapse
    task: {type: text, data: agnews, trainable: {type: adapter, last_layers: 1}}
    partition: {type: niid_label, alpha: 1.0}
    trainers: 100
    goal: 10
    concurrency: 30
    delays: {lognormal: {}}
    eval: {every: 10}
    stop: {commits: 600, wall_s: 14400}
    baselines: [fluxtune]
    override:
      fluxtune:
        method: {perturb: {type: best_of, probes: 10}, estimator: forward_ad}
        commit: [{type: agg_goal}]
        server_opt: {type: sgd, lr: 0.03}
    seeds: [1]

  tune-head:
    about: A shorter `collapse-head` on validation data, for choosing learning rates
    task: {type: text, data: agnews-val}
    partition: {type: niid_label, alpha: 1.0}
    trainers: 100
    goal: 10
    concurrency: 30
    delays: {lognormal: {}}
    eval: {every: 5}
    stop: {commits: 300, wall_s: 14400}
    baselines: [fluxtune_stable, fluxtune_gate, fluxtune, fluxtune_r1, fluxtune_r2, fluxtune_r3, fwdllm, fwdllm_plus, fluxtune_sync, fluxtune_bp]
    override:
      fwdllm: {concurrency: 10}
      fwdllm_plus: {concurrency: 10}
      fluxtune_sync: {concurrency: 10}
    seeds: [1]

  tune-adapter:
    about: A shorter `collapse-adapter` on validation data, for choosing learning rates
    task: {type: text, data: agnews-val, trainable: {type: adapter, last_layers: 1}}
    partition: {type: niid_label, alpha: 1.0}
    trainers: 100
    goal: 10
    concurrency: 30
    delays: {lognormal: {}}
    eval: {every: 10}
    stop: {commits: 300, wall_s: 14400}
    baselines: [fluxtune_stable, fluxtune_gate, fluxtune, fluxtune_r1, fluxtune_r2, fluxtune_r3, fwdllm, fwdllm_plus, fluxtune_sync, fluxtune_bp]
    override:
      fwdllm: {concurrency: 10}
      fwdllm_plus: {concurrency: 10}
      fluxtune_sync: {concurrency: 10}
    seeds: [1]
