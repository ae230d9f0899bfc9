# FluxTune under two time models. These names work in every folder.

run_sets:
  # The runs of figs.yaml. As in `study`, time follows work. The rates are the winners of `comparison-tuned`.
  comparison: &comparison
    about: FwdLLM, FwdLLM++ and FluxTune train a news classifier; figs.yaml draws these runs
    task: {type: text, data: r8, padding: minimal}
    partition: {type: niid_label, alpha: 1.0}
    method: {estimator: from_gradient, perturb: {distribution: gaussian16}, max_bins: 4}
    kernels: bfloat16
    clients: 100
    buffer_size: 10
    concurrency: 30
    delays: {lognormal: {}, factor: 20, per_pass: {batch_size: 8}}
    network: {seconds: 0.05, down_mbit: 1, up_mbit: 1}
    eval: {rows: 512, initial: true}
    stop: {runtime_s: 900}
    baselines: [fwdllm, fwdllm_plus, fluxtune]
    override:
      # This head's gradients are short, so at the published threshold the gates would hardly close.
      fwdllm: &comparison-fwdllm
        concurrency: 10
        commit: &comparison-gate [{type: variance, threshold: 0.1}, {type: cap, max: 60}]
        server_opt: {lr: 0.3}
      fwdllm_plus: &comparison-plus {concurrency: 10, commit: *comparison-gate, server_opt: {lr: 0.3}}
      fluxtune: &comparison-fluxtune
        commit: [{type: variance, threshold: 0.1}, {type: plateau, patience: 3, eps: 0.15}, {type: cap, max: 20}]
        server_opt: {lr: 0.3}
    seeds: [1, 2, 3]

  # The rates are the winners of `comparison-async-tuned`.
  comparison-async: &comparison-async
    <<: *comparison
    about: FwdLLM's probes in the asynchronous loops of FedBuff and Felix, on the condition of `comparison`
    baselines: [fedbuff_forward, felix_forward]
    override:
      fedbuff_forward: {commit: *comparison-gate, server_opt: {lr: 0.3}}
      felix_forward: {commit: *comparison-gate, server_opt: {lr: 0.1}}

  # The time model of `original`: an update lasts as long as its client's delay, or its passes if they take longer.
  comparison-delays: &comparison-delays
    <<: *comparison
    about: The experiment `comparison` with the original's delays instead of a price for every pass
    delays: &original-delays {lognormal: {}, factor: 2, computing_s: 0.28}
    network: {}
    # The synchronous systems make about as many cycles in this time as in `comparison`.
    stop: &until-target {target: {at_least: 0.8, window: 2}, stall: null, runtime_s: 5400}
    # The winners of `comparison-delays-tuned`.
    override:
      fwdllm: *comparison-fwdllm
      fwdllm_plus: {<<: *comparison-plus, server_opt: {lr: 0.1}}
      fluxtune: *comparison-fluxtune

  comparison-async-delays: &comparison-async-delays
    <<: *comparison-async
    about: The experiment `comparison-async` with the original's delays instead of a price for every pass
    delays: *original-delays
    network: {}
    stop: {<<: *until-target, target: {at_least: 0.8, window: 1}}
    # The winners of `comparison-async-delays-tuned`.
    override:
      fedbuff_forward: {commit: *comparison-gate, server_opt: {lr: 1.0}}
      felix_forward: {commit: *comparison-gate, server_opt: {lr: 0.3}}

  # Each minute, every client is offline with a chance of a half.
  # The timeout is the 300 s of the original's FwdLLM, which `time_scale` makes 30 s.
  comparison-absences: &comparison-absences
    <<: *comparison
    about: Ten minutes of `comparison`, with clients that go offline
    availability: {trace: syn_50, time_scale: 10, abandon_s: 300}
    stop: {runtime_s: 600}

  # No client of the synchronous systems needs more than six seconds.
  comparison-timeout: &comparison-timeout
    <<: *comparison-absences
    about: The synchronous systems in `comparison-absences`, with a timeout of six seconds
    availability: {trace: syn_50, time_scale: 10, abandon_s: 60}
    baselines: [fwdllm, fwdllm_plus]
    override: {fwdllm: *comparison-fwdllm, fwdllm_plus: *comparison-plus}

  comparison-freed: &comparison-freed
    <<: *comparison-absences
    about: FluxTune in `comparison-absences` without the timeout, since it frees an absent client's place at once
    availability: {trace: syn_50, time_scale: 10}
    dropouts: free
    baselines: [fluxtune]
    override: {fluxtune: *comparison-fluxtune}

  # The last two on phones, of which a sixth can train, and another third can only evaluate.
  comparison-phones:
    <<: *comparison-timeout
    about: The experiment `comparison-timeout` on phones that take part only while they can train
    availability: {trace: phone_3st_50, time_scale: 10, abandon_s: 60}

  comparison-phones-freed:
    <<: *comparison-freed
    about: The experiment `comparison-freed` on phones that take part only while they can train
    availability: {trace: phone_3st_50, time_scale: 10}

  comparison-eval-only:
    <<: *comparison-timeout
    about: The experiment `comparison-phones`, also with the phones that can only evaluate
    availability: {trace: phone_3st_50, time_scale: 10, abandon_s: 60, eval_only: online}

  comparison-eval-only-freed:
    <<: *comparison-freed
    about: The experiment `comparison-phones-freed`, also with the phones that can only evaluate
    availability: {trace: phone_3st_50, time_scale: 10, eval_only: online}

  # Copies that choose the rates above, on a tenth of each client's rows. A run ends when it has reached their target.
  # That is 0.75, because FwdLLM and FwdLLM++ hover near 0.8 there, so that luck would decide.
  comparison-tuned:
    <<: *comparison
    about: Tunes the learning rates of `comparison` on validation rows
    eval: &validating {rows: 64, validation: 0.1, batch_size: 512}
    stop: &until-validated {target: {metric: validation_score, at_least: 0.75, window: 2}, stall: null, runtime_s: 900}
    tune: &rates {grid: {server_opt.lr: [0.03, 0.1, 0.3, 1.0]}, seeds: [0], by: time, target: 0.75, window: 2}
    seeds: [4]

  comparison-delays-tuned:
    <<: *comparison-delays
    about: Tunes the learning rates of `comparison-delays` on validation rows
    eval: *validating
    stop: {<<: *until-validated, runtime_s: 5400}
    tune: {<<: *rates, override: {fluxtune: {server_opt.lr: [0.03, 0.1, 0.3, 1.0, 3.0]}}}
    seeds: [4]

  comparison-async-tuned:
    <<: *comparison-async
    about: Tunes the learning rates of `comparison-async` on validation rows
    eval: *validating
    stop: {<<: *until-validated, runtime_s: 240}
    tune: *rates
    seeds: [4]

  comparison-async-delays-tuned:
    <<: *comparison-async-delays
    about: Tunes the learning rates of `comparison-async-delays` on validation rows
    eval: *validating
    stop: *until-validated
    tune: *rates
    seeds: [4]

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
