# What each of FluxTune's optimizations gains. These names work in every folder.

x-rules:
  - &strict {type: variance, threshold: 0.05}
  - &easy {type: variance, threshold: 0.15}
  - &plateau {type: plateau, patience: 3, eps: 0.15}
  - &cap {type: cap, max: 20}

run_sets:
  # FluxTune's condition and rate in `comparison`, with half the uploads in a cycle.
  optimizations: &optimizations
    about: FluxTune with and without each optimization, under a strict gate; figs.yaml draws these runs
    task: {type: text, data: r8, padding: minimal}
    partition: {type: niid_label, alpha: 1.0}
    method: {estimator: from_gradient, perturb: {distribution: gaussian16}, max_bins: 4}
    kernels: bfloat16
    clients: 100
    buffer_size: 5
    concurrency: 30
    delays: {lognormal: {}, factor: 20, per_pass: {batch_size: 8}}
    network: {seconds: 0.05, down_mbit: 1, up_mbit: 1}
    server_opt: {lr: 0.3}
    commit: [*strict, *plateau, *cap]
    eval: {rows: 512, initial: true}
    stop: {rounds: 32, runtime_s: 3600}
    baselines: [fluxtune_r1, fluxtune_r2, fluxtune_r3, fluxtune, fluxtune_resend]
    override:
      fluxtune_r1: {commit: [*strict, *cap]}
      fluxtune_r3: {commit: [*strict, *cap]}
    seeds: [1, 2, 3]

  optimizations-uncapped:
    <<: *optimizations
    about: R1 and R3 of the experiment `optimizations` without their cap
    commit: [*strict]
    baselines: [fluxtune_r1, fluxtune_r3]
    override: {}

  optimizations-apart:
    <<: *optimizations
    about: The experiment `optimizations` with only the cap in R1, and only the plateau rule in R2
    baselines: [fluxtune_r1, fluxtune_r2]
    override:
      fluxtune_r1: {commit: [*strict, *cap]}
      fluxtune_r2: {commit: [*strict, *plateau]}

  optimizations-easy:
    <<: *optimizations
    about: The experiment `optimizations` under an easier gate
    commit: [*easy, *plateau, *cap]
    stop: {rounds: 64, runtime_s: 3600}
    override:
      fluxtune_r1: {commit: [*easy, *cap]}
      fluxtune_r3: {commit: [*easy, *cap]}
