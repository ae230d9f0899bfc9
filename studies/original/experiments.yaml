# FluxTune's original experiment. These names work in every folder.

run_sets:
  # github.com/dhruvsgarg/flame, pull request 72. studies/original/README.md lists what differs.
  original: &original
    about: FluxTune's original experiment at full size (AG News, DistilBERT with adapters); needs a GPU
    task: &original-task
      type: text
      data: agnews
      model: distilbert/distilbert-base-uncased
      trainable: {type: adapter, width: 48, activation: relu, reads: layer_norm}
      pooling: first_relu
      init: normal
      tokens: 192
      padding: minimal
    partition: {type: niid_label, alpha: 1.0}
    clients: 100
    buffer_size: 10
    concurrency: 30
    # Twenty passes took 3.6 to 7.6 s on its shared GPUs.
    delays: {lognormal: {}, factor: 2, computing_s: 0.28}
    eval: {initial: true}
    stop: {target: {at_least: 0.84, window: 20}, runtime_s: 172800}
    baselines: [fwdllm, fwdllm_plus, fluxtune]
    # Only FluxTune has a cap, the gate sees the rates, and a lap has 150 bins.
    override:
      fwdllm: {concurrency: 10, select: {every: 150}, commit: &original-gate [{type: variance, threshold: 0.3, weighted: true}]}
      fwdllm_plus: {concurrency: 10, commit: *original-gate}
      fluxtune: &original-fluxtune
        commit: [{type: variance, threshold: 0.3, weighted: true}, {type: plateau, patience: 3, eps: 0.15}, {type: cap, max: 20}]
    seeds: [1]

  # The devices' time, passes and bytes are those of `original`.
  original-cpu: &original-cpu
    <<: *original
    about: The experiment `original` with shortcuts for a CPU, and with FluxTune's simplified form
    method: {estimator: {type: from_gradient, compare_every: 500}, perturb: {distribution: gaussian16}}
    kernels: bfloat16
    eval: {initial: true, rows: 1000, every: 10, batch_size: 8}
    # Three evaluations span twenty commits, as the original's twenty do. Its FwdLLM++ peaked after 7.4 hours.
    stop: {target: {at_least: 0.84, window: 3}, stall: null, runtime_s: 27000, cpu_s: 10800}
    baselines: [fwdllm, fwdllm_plus, fluxtune, fluxtune_simplified]

  # The original's later baselines, whose gate doesn't see the rates.
  original-async-cpu:
    <<: *original-cpu
    about: FwdLLM's probes in the asynchronous loops of FedBuff and Felix, on the condition of `original-cpu`
    baselines: [fedbuff_forward_lap, fedbuff_forward, felix_forward]
    override:
      fedbuff_forward_lap: {select: {every: 150}, commit: [{type: variance, threshold: 0.3}]}
      fedbuff_forward: {commit: [{type: variance, threshold: 0.3}]}
      felix_forward: {commit: [{type: variance, threshold: 0.3}]}

  # The original's records p1_fwdllm and p1_fluxtune, which charge an update by its passes. Nothing is tuned.
  recorded-fwdllm: &recorded-fwdllm
    about: The condition of the original's recorded learning curve of FwdLLM; a seed takes about two CPU hours
    task: {<<: *original-task, padding: attended}
    partition: {type: niid_label, alpha: 1.0}
    method: {estimator: {type: from_gradient, compare_every: 0}, perturb: {distribution: gaussian16}}
    kernels: int16
    clients: 100
    buffer_size: 10
    concurrency: 10
    # Twenty quantiles of the delays of its hundred clients, from 2.5 to 97.5 %.
    delays: &recorded-delays {values: [2, 3, 4, 5, 5, 7, 7, 8, 10, 10, 12, 13, 14, 15, 16, 18, 21, 22, 27, 36], floor: 4, factor: 4.78}
    eval: {rows: 500, every: 10, batch_size: 8}
    stop: {rounds: 250, runtime_s: 172800}
    baselines: [fwdllm_paper]
    override:
      fwdllm_paper: {commit: [{type: variance, threshold: 0.3}]}
    seeds: [1, 2, 3]

  recorded-fluxtune: &recorded-fluxtune
    <<: *recorded-fwdllm
    about: The condition of the original's recorded learning curve of FluxTune; it takes eight to fourteen CPU hours
    concurrency: 30
    delays: {<<: *recorded-delays, factor: 0.478}
    network: {seconds: 0.06}
    stop: {rounds: 300}
    baselines: [fluxtune_annealed]
    override: {}
    seeds: [2]

  # The record a10. A commit has one model and ten clients, so it costs a quarter of the gradients.
  recorded-fluxtune-sync:
    <<: *recorded-fwdllm
    about: The condition of the original's recorded learning curve of synchronous FluxTune; a seed takes about four CPU hours
    delays: {<<: *recorded-delays, factor: 0.478}
    stop: {rounds: 250}
    baselines: [fluxtune_sync]
    override:
      fluxtune_sync:
        select: {every: commit}
        commit: [{type: pool_size, n: 50}]
        server_opt: {rho: 0.07, schedule: exponential, over: 283}
    seeds: [2, 3]

  recorded-fwdllm-masked:
    <<: *recorded-fwdllm
    about: The experiment `recorded-fwdllm` with masked padding, until an accuracy of 0.8
    task: *original-task
    stop: &until-learned {target: {at_least: 0.8, window: 1}, stall: null, rounds: 300, runtime_s: 172800}
    seeds: [2]

  recorded-fluxtune-masked:
    <<: *recorded-fluxtune
    about: The experiment `recorded-fluxtune` with masked padding, until an accuracy of 0.8
    task: *original-task
    stop: *until-learned

  original-short:
    about: A short version of `original-cpu` with two clients per commit, for trying changes to the model
    task: *original-task
    partition: {type: niid_label, alpha: 1.0}
    method: {estimator: {type: from_gradient, compare_every: 0}, perturb: {probes: 50, distribution: gaussian16}}
    kernels: bfloat16
    clients: 100
    buffer_size: 2
    concurrency: 2
    delays: {lognormal: {}, factor: 2}
    eval: {rows: 400, every: 50, batch_size: 8}
    stop: {rounds: 100}
    baselines: [fluxtune_simplified]
    override:
      fluxtune_simplified: {loop: sync, select: {type: random, every: commit}, commit: [{type: pool_size, n: 10}]}
    seeds: [1]

  original-ablation:
    <<: *original
    about: FluxTune in `original`, with and without its plateau rule and its weighting of updates
    baselines: &original-parts [fluxtune_r1, fluxtune_r2, fluxtune_r3, fluxtune]
    override: &original-rules
      fluxtune_r1: &original-capped {commit: [{type: variance, threshold: 0.3, weighted: true}, {type: cap, max: 20}]}
      fluxtune_r2: *original-fluxtune
      fluxtune_r3: *original-capped
      fluxtune: *original-fluxtune

  original-ablation-cpu: &original-ablation-cpu
    <<: *original-cpu
    about: The experiment `original-ablation` with the shortcuts of `original-cpu`
    baselines: *original-parts
    override: *original-rules

  # A commit costs one gradient for each client that takes part.
  original-ablation-small:
    <<: *original-ablation-cpu
    about: The experiment `original-ablation-cpu` with 15 clients and 32 tokens, for two virtual hours
    task: {<<: *original-task, tokens: 32}
    clients: 15
    concurrency: 15
    stop: {stall: null, runtime_s: 7200, cpu_s: 1500}
