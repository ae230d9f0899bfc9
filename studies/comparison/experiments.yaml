# FluxTune under two time models. These names work in every folder.

run_sets:
  # The runs of figs.yaml. As in `study`, time follows work. The steps are the better of those in the sweep comparison-rates.
  comparison: &comparison
    about: FwdLLM, FwdLLM++ and FluxTune train a news classifier; figs.yaml draws these runs
    task: {type: text, data: r8, padding: minimal}
    partition: {type: niid_label, alpha: 1.0}
    method: {estimator: from_gradient, perturb: {distribution: gaussian16}, max_bins: 4}
    kernels: bfloat16
    trainers: 100
    goal: 10
    concurrency: 30
    delays: {lognormal: {}, factor: 20, per_pass: {batch_size: 8}}
    wan: {seconds: 0.05, down_mbit: 1, up_mbit: 1}
    eval: {rows: 512, initial: true}
    stop: {runtime_s: 900}
    baselines: [fwdllm, fwdllm_plus, fluxtune]
    override:
      # This head's gradients are short, so at the published threshold the gates would hardly close.
      fwdllm:
        concurrency: 10
        commit: &comparison-gate [{type: variance, threshold: 0.1}, {type: cap, max: 60}]
        server_opt: {lr: 0.3}
      fwdllm_plus: {concurrency: 10, commit: *comparison-gate, server_opt: {lr: 0.1}}
      fluxtune:
        commit: [{type: variance, threshold: 0.1}, {type: plateau, patience: 3, eps: 0.15}, {type: cap, max: 20}]
        server_opt: {lr: 0.3}
    seeds: [1, 2, 3]

  # The rates are the best of the sweep comparison-async-rates.
  comparison-async: &comparison-async
    <<: *comparison
    about: FwdLLM's probes in the asynchronous loops of FedBuff and Felix, on the condition of `comparison`
    baselines: [fedbuff_forward, felix_forward]
    override:
      fedbuff_forward: {commit: *comparison-gate, server_opt: {lr: 0.1}}
      felix_forward: {commit: *comparison-gate, server_opt: {lr: 0.1}}

  # The time model of `original`: an update lasts as long as its client's delay, or its passes if they take longer.
  comparison-delays:
    <<: *comparison
    about: The experiment `comparison` with the original's delays instead of a price for every pass
    delays: &original-delays {lognormal: {}, factor: 2, computing_s: 0.28}
    wan: {}
    # The synchronous systems make about as many cycles in this time as in `comparison`.
    stop: &until-target {target: {at_least: 0.8, window: 1}, stall: null, runtime_s: 5400}

  comparison-async-delays:
    <<: *comparison-async
    about: The experiment `comparison-async` with the original's delays instead of a price for every pass
    delays: *original-delays
    wan: {}
    stop: *until-target

sweeps:
  comparison-rates:
    about: Tunes the server's learning rate for `comparison`
    run_set: comparison
    seeds: [4]
    grid: {server_opt.lr: [0.1, 0.3]}

  comparison-async-rates:
    about: Tunes the server's learning rate for `comparison-async`
    run_set: comparison-async
    seeds: [4]
    grid: {server_opt.lr: [0.1, 0.3]}
