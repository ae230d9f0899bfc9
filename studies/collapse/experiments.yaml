# Why accuracy collapses late in a run. These names work in every folder.

run_sets:
  # A commit averages 100 perturbations, as ten clients with ten each would. Two clients with fifty cost the simulator half as much.
  collapse-step: &collapse-step
    about: A constant relative step lets the norm grow and accuracy collapse; a falling one doesn't
    task: &small-adapter {type: text, data: agnews, tokens: 32, padding: minimal, trainable: {type: adapter, last_layers: 1}}
    partition: {type: niid_label, alpha: 1.0}
    method: {estimator: &shortcut {type: from_gradient, compare_every: 0}, perturb: {probes: 50, distribution: gaussian16}}
    clients: 100
    buffer_size: 2
    concurrency: 6
    delays: {lognormal: {}}
    commit: [agg_goal]
    server_opt: {rho: 0.15}
    eval: {rows: 400, every: 20, initial: true}
    stop: {rounds: 300}
    baselines: [fluxtune_simplified, fluxtune_annealed]
    override:
      # Random steps then let the norm grow by exp(rho^2 over / 2) = 3.1 at most.
      fluxtune_annealed: {server_opt: {over: 100}}
    seeds: [1, 2, 3]

  collapse-iid: &collapse-iid
    <<: *collapse-step
    about: The constant step of `collapse-step`, without skewed labels
    partition: {type: uniform}
    baselines: [fluxtune_simplified]
    override: {}

  # Two clients have 500 bins each.
  collapse-first-epoch:
    <<: *collapse-iid
    about: The experiment `collapse-iid` with so many bins that no lap ends
    clients: 2
    loop: sync
    concurrency: 2

  # Momentum makes steps add up: these let the norm grow almost as fast as those of 0.035 sqrt(1.9 / 0.1) = 0.15.
  collapse-momentum:
    <<: *collapse-step
    about: The constant step of `collapse-step`, damped by momentum and a quarter as long
    server_opt: {rho: 0.035, momentum: 0.9}
    baselines: [fluxtune_simplified]
    override: {}

  collapse-sgd:
    about: FluxTune's own SGD, at its own learning rate, for 1500 commits of ten uploads
    task: *small-adapter
    partition: {type: niid_label, alpha: 1.0}
    method: {estimator: *shortcut, perturb: {distribution: gaussian16}}
    clients: 100
    buffer_size: 10
    concurrency: 30
    delays: {lognormal: {}}
    commit: [agg_goal]
    eval: {rows: 400, every: 50, initial: true}
    stop: {rounds: 1500}
    baselines: [fluxtune]
    seeds: [1, 2, 3]

  # The rest compute every pass of the devices.
  collapse-head:
    about: Tests whether accuracy collapses in 600 commits of forward gradients; trains a head on AG News
    task: {type: text, data: agnews}
    partition: {type: niid_label, alpha: 1.0}
    clients: 100
    buffer_size: 10
    concurrency: 30
    delays: {lognormal: {}}
    eval: {every: 5}
    stop: {rounds: 600, wall_s: 14400}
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
    clients: 100
    buffer_size: 10
    concurrency: 30
    delays: {lognormal: {}}
    eval: {every: 10}
    stop: {rounds: 600, wall_s: 14400}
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
    clients: 100
    buffer_size: 10
    concurrency: 30
    delays: {lognormal: {}}
    eval: {every: 10}
    stop: {rounds: 600, wall_s: 14400}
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
    clients: 100
    buffer_size: 10
    concurrency: 30
    delays: {lognormal: {}}
    eval: {every: 5}
    stop: {rounds: 300, wall_s: 14400}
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
    clients: 100
    buffer_size: 10
    concurrency: 30
    delays: {lognormal: {}}
    eval: {every: 10}
    stop: {rounds: 300, wall_s: 14400}
    baselines: [fluxtune_stable, fluxtune_gate, fluxtune, fluxtune_r1, fluxtune_r2, fluxtune_r3, fwdllm, fwdllm_plus, fluxtune_sync, fluxtune_bp]
    override:
      fwdllm: {concurrency: 10}
      fwdllm_plus: {concurrency: 10}
      fluxtune_sync: {concurrency: 10}
    seeds: [1]
