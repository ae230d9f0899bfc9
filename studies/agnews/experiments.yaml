# FluxTune and its parts on AG News. These names work in every folder.

run_sets:
  # studies/agnews. The sweeps study-rates and study-ratios try other steps.
  study: &study
    about: FwdLLM and the variants of FluxTune train a classifier on AG News for thirty virtual minutes
    task: {type: text, data: agnews, model: distilbert/distilbert-base-uncased, tokens: 32, padding: minimal}
    method: {estimator: from_gradient, perturb: {distribution: gaussian16}}
    kernels: bfloat16
    partition: {type: niid_label, alpha: 1.0}
    clients: 100
    buffer_size: 10
    concurrency: 30
    # The twenty passes of a FluxTune update take as long as the unscaled delay, 2 to 56 s.
    delays: {lognormal: {}, factor: 20, per_pass: {batch_size: 8}}
    network: {seconds: 0.05, down_mbit: 1, up_mbit: 1}
    eval: {rows: 2000, batch_size: 250}
    stop: {runtime_s: 1800}
    baselines: [fwdllm, fwdllm_paper, fwdllm_plus, fluxtune_r1, fluxtune_r2, fluxtune_r3, fluxtune, fluxtune_resend, fluxtune_stable]
    override:
      fwdllm: {concurrency: 10, server_opt: {lr: 0.03}}
      fwdllm_paper: {concurrency: 10, server_opt: {lr: 0.1}}
      fwdllm_plus: {concurrency: 10, server_opt: {lr: 0.03}}
      fluxtune_r1: {server_opt: {lr: 0.03}}
      fluxtune_r2: {server_opt: {lr: 0.03}}
      fluxtune_r3: {server_opt: {lr: 0.03}}
      fluxtune: {server_opt: {lr: 0.03}}
      fluxtune_resend: {server_opt: {lr: 0.03}}
      fluxtune_stable: {server_opt: {rho: 0.1}}
    seeds: [1, 2, 3]

  study-parts: &study-parts
    <<: *study
    about: The first half of `study`, with and without FluxTune's plateau rule and weighting of updates
    stop: {runtime_s: 900}
    baselines: [fluxtune_r1, fluxtune_r2, fluxtune_r3, fluxtune]
    override:
      fluxtune_r1: {server_opt: {lr: 0.03}}
      fluxtune_r2: {server_opt: {lr: 0.03}}
      fluxtune_r3: {server_opt: {lr: 0.03}}
      fluxtune: {server_opt: {lr: 0.03}}

  study-literal:
    <<: *study-parts
    about: Repeats FluxTune of `study-parts` without the simulator's shortcut, to check that shortcut
    method: {estimator: central_difference, perturb: {distribution: gaussian16}}
    baselines: [fluxtune]
    override:
      fluxtune: {server_opt: {lr: 0.03}}

  main:
    about: A small version of `original` on MiniLM, which runs until the accuracy is 0.84
    task: {type: text, data: agnews, trainable: {type: adapter, last_layers: 1}}
    partition: {type: niid_label, alpha: 1.0}
    clients: 100
    buffer_size: 10
    concurrency: 30
    delays: {lognormal: {}, factor: 2}
    eval: {every: 5}
    stop: {target: {at_least: 0.84}, rounds: 3000}
    baselines: [fwdllm, fwdllm_plus, fluxtune, fluxtune_gate, fluxtune_stable]
    override:
      fwdllm: {concurrency: 10}
      fwdllm_plus: {concurrency: 10}
      fluxtune_gate: {server_opt: {rho: 0.1, schedule: inverse, over: 200}}
      fluxtune_stable: {method: {perturb: {probes: 40}}, server_opt: {rho: 0.1, over: 200}}
    seeds: [1, 2, 3]

  ablation:
    about: FluxTune with and without its plateau rule and its weighting of updates, on MiniLM
    task: {type: text, data: agnews}
    partition: {type: niid_label, alpha: 1.0}
    clients: 100
    buffer_size: 10
    concurrency: 30
    delays: {lognormal: {}, factor: 2}
    eval: {every: 5}
    stop: {rounds: 600}
    baselines: [fluxtune_r1, fluxtune_r2, fluxtune_r3, fluxtune]
    seeds: [1, 2, 3]

  phones:
    about: FwdLLM++ and two forms of FluxTune on AG News, with 100 phones that go offline
    task: {type: text, data: agnews}
    partition: {type: niid_label, alpha: 1.0}
    clients: 100
    buffer_size: 10
    concurrency: 30
    delays: {lognormal: {}}
    # A day of a phone in two hours and a half: a run sees many of its sessions.
    availability: {trace: phone_2st, time_scale: 10, abandon_s: 1800}
    eval: {every: 5}
    stop: {rounds: 600, wall_s: 14400}
    baselines: [fwdllm_plus, fluxtune, fluxtune_stable]
    override:
      fwdllm_plus: {concurrency: 10}
      fluxtune_stable: {method: {perturb: {probes: 40}}, server_opt: {rho: 0.1, over: 200}}
    seeds: [1, 2, 3]

sweeps:
  study-rates:
    about: Tunes the server's learning rate for `study`
    run_set: study
    only: [fwdllm, fwdllm_paper, fwdllm_plus, fluxtune]
    seeds: [4]
    grid: {server_opt.lr: [0.01, 0.03, 0.1]}

  study-ratios:
    about: Tunes the step size of `fluxtune_stable` for `study`
    run_set: study
    only: [fluxtune_stable]
    seeds: [4]
    grid: {server_opt.rho: [0.03, 0.1, 0.3]}
