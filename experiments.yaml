# What can be run in every folder. `flame run RUN_SET`; `flame run` alone lists the run-sets.
# An experiments.yaml in the current folder adds its own ones.
#
#   defaults < baseline < the run-set's own fields < its `override` for that baseline < flags (--set a.b.c=value)
#
# docs/settings.md has every field, with its meaning and default. Unknown keys are errors.
# "Published" means the original system and FwdLLM's paper, which docs/fluxtune.md cites.
# K `goal`: accepts that close a cycle. C `concurrency`: assignments in flight. N `trainers`.

defaults:
  commit_order: stamp        # exact tier; `arrival` with `pacing: relative` is the fidelity tier
  pacing: absolute

# Policies and their numbers. docs/baselines.md says what each was compared with; the pre-flight shows a `note`.
# Learning rates and epochs suit the toy, and are no paper's.
baselines:
  # FwdLLM (USENIX ATC'24): forward gradients, and a gate that commits when the pooled uploads agree.
  fwdllm:
    note: differs from its authors' code in when it commits, and in its constant learning rate; see docs/baselines.md
    select: {type: random, every: round}
    method: {type: forward_gradient, perturb: guided, estimator: central_difference}
    commit: [{type: variance, threshold: 0.3}, {type: cap, max: 60}]
    server_opt: {type: sgd, lr: 0.01}
    payload: {down: once_per_version}
    staleness: exact

  # The same with a new cohort for each commit, as in its paper; `fwdllm` keeps one for a whole lap.
  fwdllm_paper:
    select: {type: random, every: commit}
    method: {type: forward_gradient, perturb: guided, estimator: central_difference}
    commit: [{type: variance, threshold: 0.3}, {type: cap, max: 60}]
    server_opt: {type: sgd, lr: 0.01}
    payload: {down: once_per_version}
    staleness: exact

  # The honest reference: the same loop with true gradients, every cycle commits (FedSGD).
  backprop:
    select: {type: random, every: cycle}
    method: backprop
    commit: [{type: agg_goal}]
    server_opt: {type: sgd, lr: 0.1}
    payload: {down: always_full}
    staleness: exact

  # The same gradients, activations computed again on the way back: the memory to compare forward gradients with.
  backprop_checkpointed:
    select: {type: random, every: cycle}
    method: {type: backprop, checkpointed: true}
    commit: [{type: agg_goal}]
    server_opt: {type: sgd, lr: 0.1}
    payload: {down: always_full}
    staleness: exact

  # After SPRY (NeurIPS 2024): each trainer perturbs its share of the tensors only.
  spry:
    note: has only the split of tensors from SPRY; clients send one gradient and take no local steps
    select: {type: random, every: cycle}
    method: {type: forward_gradient, perturb: {type: split, shares: 2, of: {type: mean_of, probes: 10}}, up: seeds}
    commit: [{type: agg_goal}]
    server_opt: {type: sgd, lr: 0.01}
    payload: {down: once_per_version}
    staleness: exact

  # Scalars both ways: after the first weights the log of steps goes down, while it is short enough, and slopes come up.
  scalars:
    select: {type: random, every: cycle}
    method: {type: forward_gradient, perturb: {type: mean_of, probes: 10}, up: seeds}
    commit: [{type: agg_goal}]
    server_opt: {type: trust_ratio, rho: 0.02}
    payload: {down: replay}
    staleness: exact

  # Asynchronous: slots are refilled as they come free, every K accepts commit (FedBuff without its staleness weights).
  async_goal:
    loop: async
    select: {type: random, every: cycle}
    method: forward_gradient
    commit: [{type: agg_goal}]
    server_opt: {type: sgd, lr: 0.01}
    payload: {down: once_per_version}
    staleness: accept

  # FwdLLM's probes and gate in FedBuff's loop: what asynchrony alone gives. New clients are drawn for every free slot.
  fedbuff_forward: &fedbuff-forward
    loop: async
    select: {type: random, every: cycle}
    method: {type: forward_gradient, perturb: guided, estimator: central_difference}
    commit: [{type: variance, threshold: 0.3}, {type: cap, max: 60}]
    rate: fedbuff
    server_opt: {type: sgd, lr: 0.01}
    payload: {down: once_per_version}
    staleness: accept

  # The same with one cohort for a whole lap, as in `fwdllm`.
  fedbuff_forward_lap:
    <<: *fedbuff-forward
    select: {type: random, every: round}

  # The same with Felix's choice of clients and its rate: R1 below, but with FwdLLM's probes.
  felix_forward:
    <<: *fedbuff-forward
    select: {type: async_oort}
    rate: felix
    awareness: notified

  # FwdLLM++: a new cohort every cycle, late updates of the open version count, chosen by who is there.
  fwdllm_plus:
    select: {type: random, every: cycle}
    method: {type: forward_gradient, perturb: guided, estimator: central_difference}
    commit: [{type: variance, threshold: 0.3}, {type: cap, max: 60}]
    server_opt: {type: sgd, lr: 0.01}
    payload: {down: once_per_version}
    staleness: same_bin
    awareness: oracular

  # FluxTune as published (R4 of its ablation): asynchronous, plateau in the gate, grad_aware over felix.
  fluxtune:
    loop: async
    select: {type: async_oort}
    method: {type: forward_gradient, perturb: {type: best_of, probes: 10, coin: true}, estimator: central_difference}
    commit: [{type: variance, threshold: 0.3}, {type: plateau, patience: 3, eps: 0.15}, {type: cap, max: 20}]
    rate: {type: grad_aware, base: {type: felix}}
    server_opt: {type: sgd, lr: 0.01}
    payload: {down: once_per_version}
    staleness: accept
    awareness: notified

  # The ablation of the published study: R1 has neither plateau nor grad_aware, R2 plateau, R3 grad_aware, R4 (`fluxtune`) both.
  fluxtune_r1:
    loop: async
    select: {type: async_oort}
    method: {type: forward_gradient, perturb: {type: best_of, probes: 10, coin: true}, estimator: central_difference}
    commit: [{type: variance, threshold: 0.3}, {type: cap, max: 20}]
    rate: {type: felix}
    server_opt: {type: sgd, lr: 0.01}
    payload: {down: once_per_version}
    staleness: accept
    awareness: notified

  fluxtune_r2:
    loop: async
    select: {type: async_oort}
    method: {type: forward_gradient, perturb: {type: best_of, probes: 10, coin: true}, estimator: central_difference}
    commit: [{type: variance, threshold: 0.3}, {type: plateau, patience: 3, eps: 0.15}, {type: cap, max: 20}]
    rate: {type: felix}
    server_opt: {type: sgd, lr: 0.01}
    payload: {down: once_per_version}
    staleness: accept
    awareness: notified

  fluxtune_r3:
    loop: async
    select: {type: async_oort}
    method: {type: forward_gradient, perturb: {type: best_of, probes: 10, coin: true}, estimator: central_difference}
    commit: [{type: variance, threshold: 0.3}, {type: cap, max: 20}]
    rate: {type: grad_aware, base: {type: felix}}
    server_opt: {type: sgd, lr: 0.01}
    payload: {down: once_per_version}
    staleness: accept
    awareness: notified

  # R4 without resend suppression: the weights go down with every assignment.
  fluxtune_resend:
    loop: async
    select: {type: async_oort}
    method: {type: forward_gradient, perturb: {type: best_of, probes: 10, coin: true}, estimator: central_difference}
    commit: [{type: variance, threshold: 0.3}, {type: plateau, patience: 3, eps: 0.15}, {type: cap, max: 20}]
    rate: {type: grad_aware, base: {type: felix}}
    server_opt: {type: sgd, lr: 0.01}
    payload: {down: always_full}
    staleness: accept
    awareness: notified

  # The same gate with exact slopes and a step that knows the size of the model.
  fluxtune_gate:
    loop: async
    select: {type: async_oort}
    method: {type: forward_gradient, perturb: {type: best_of, probes: 10}}
    commit: [{type: variance, threshold: 0.3}, {type: plateau, patience: 3, eps: 0.15}, {type: cap, max: 20}]
    rate: {type: grad_aware, base: {type: felix}}
    server_opt: {type: trust_ratio, rho: 0.02}
    payload: {down: once_per_version}
    staleness: accept
    awareness: notified

  # The original's later, simplified form: the mean of ten probes, fifty uploads of equal weight, a constant relative step.
  fluxtune_simplified:
    loop: async
    select: {type: async_oort}
    method: {type: forward_gradient, perturb: {type: mean_of, probes: 10}, estimator: central_difference}
    commit: [{type: pool_size, n: 50}]
    server_opt: {type: trust_ratio, rho: 0.05}
    payload: {down: once_per_version}
    staleness: accept
    awareness: notified

  # Ours: the mean of ten probes, a pool of twenty uploads, a relative step that decays.
  fluxtune_stable:
    loop: async
    select: {type: async_oort}
    method: {type: forward_gradient, perturb: {type: mean_of, probes: 10}, up: seeds}
    commit: [{type: pool_size, n: 20}, {type: cap, max: 20}]
    rate: {type: grad_aware, base: {type: fedbuff}}
    server_opt: {type: trust_ratio, rho: 0.03, schedule: inverse, cap: 0.4}
    payload: {down: once_per_version}
    staleness: accept
    awareness: notified

  # Its synchronous twin: the same probes and step, no slot is refilled before the cycle closes.
  fluxtune_sync:
    select: {type: random, every: cycle}
    method: {type: forward_gradient, perturb: {type: mean_of, probes: 10}}
    commit: [{type: agg_goal}]
    server_opt: {type: trust_ratio, rho: 0.02}
    payload: {down: once_per_version}
    staleness: exact
    awareness: oracular

  # And with true gradients: what forward gradients cost in passes, and save in memory.
  fluxtune_bp:
    loop: async
    select: {type: async_oort}
    method: backprop
    commit: [{type: agg_goal}]
    rate: {type: grad_aware, base: {type: fedbuff}}
    server_opt: {type: trust_ratio, rho: 0.02}
    payload: {down: once_per_version}
    staleness: accept
    awareness: notified

  # Local training: epochs of SGD on the client's own data, averaged by samples (FedAvg: McMahan et al., AISTATS 2017).
  fedavg:
    method: {type: local_sgd, lr: 0.1, epochs: 2}
    select: {type: random, every: cycle}
    payload: {down: once_per_version}

  # The same, held back towards the model that was sent (Li et al., MLSys 2020).
  fedprox:
    note: "its default `mu` is 0.1, and that of `method: fedprox` without a baseline 0.01"
    method: {type: fedprox, lr: 0.1, epochs: 2, mu: 0.1}
    select: {type: random, every: cycle}
    payload: {down: once_per_version}

  # The same, corrected for the drift of each client, which remembers its control variate (Karimireddy et al., ICML 2020).
  scaffold:
    method: {type: scaffold, lr: 0.1, epochs: 2}
    select: {type: random, every: cycle}
    payload: {down: once_per_version}

  # One gradient over all of a client's samples (McMahan et al., AISTATS 2017).
  fedsgd:
    method: fedsgd
    select: {type: random, every: cycle}
    payload: {down: once_per_version}

  # Each difference divided by how far its client has gone (Wang et al., NeurIPS 2020).
  fednova:
    method: {type: fednova, lr: 0.1, epochs: 2}
    select: {type: random, every: cycle}
    payload: {down: once_per_version}

  # Each client's loss bent until all have their minimum at the same place (Acar et al., ICLR 2021).
  feddyn:
    note: "has one alpha for all clients, by default 0.1 (0.01 without a baseline); the authors' code divides it by each client's relative size"
    method: {type: feddyn, lr: 0.1, epochs: 2, alpha: 0.1}
    select: {type: random, every: cycle}
    payload: {down: once_per_version}

  # Clients are drawn by size, and those with a large loss count for more (Li et al., ICLR 2020).
  qfedavg:
    method: {type: qfedavg, lr: 0.1, epochs: 2, q: 1.0}
    select: {type: random, every: cycle, by: samples}
    payload: {down: once_per_version}

  # FedAvg, and a personal model at each client that is held towards it (Li et al., ICML 2021).
  ditto:
    note: draws clients uniformly and weighs them by size, as fedavg does; the authors' code draws by size and weighs equally
    method: {type: ditto, lr: 0.1, epochs: 2, mu: 1.0}
    select: {type: random, every: cycle}
    payload: {down: once_per_version}

  # A shared representation under a personal head (Collins et al., ICML 2021). Evaluations are of the server's model, whose head is the first one; `eval.held_out` scores those of the clients.
  fedrep:
    method: {type: fedrep, lr: 0.1, head_epochs: 2, shares: uniform}
    select: {type: random, every: cycle}
    payload: {down: once_per_version}

  # Normalisation layers stay with the clients (Li et al., ICLR 2021); without any it is FedAvg.
  fedbn:
    method: {type: fedbn, lr: 0.1, epochs: 2, shares: uniform}
    select: {type: random, every: cycle}
    payload: {down: once_per_version}

  # Two references: one model that is trained on all samples together, and a model for each client without any sharing.
  centralized:
    goal: 1
    method: {type: centralized, lr: 0.1}

  local_only:
    method: {type: local_only, lr: 0.1, epochs: 2}
    select: {type: random, every: cycle}
    payload: {down: once_per_version}

  # Many steps of AdamW, whose state the clients keep, and Nesterov's at the server (Douillard et al. 2023).
  diloco:
    method: diloco
    select: {type: random, every: cycle}
    payload: {down: once_per_version}

  # The model moves towards each client's weights as they come (Xie et al. 2019). Its `goal` wins over a run-set's.
  fedasync:
    loop: async
    refill: at_arrival
    goal: 1
    method: {type: fedasync, lr: 0.1, epochs: 2}
    select: {type: random, every: cycle}
    payload: {down: once_per_version}

  # FedAvg with Adam at the server, without bias correction (Reddi et al., ICLR 2021).
  fedadam:
    method: {type: local_sgd, lr: 0.1, epochs: 2}
    server_opt: {type: adam, lr: 0.1, form: paper}
    select: {type: random, every: cycle}
    payload: {down: once_per_version}

  # The same with Yogi, and with Adagrad.
  fedyogi:
    method: {type: local_sgd, lr: 0.1, epochs: 2}
    server_opt: {type: yogi, lr: 0.1}
    select: {type: random, every: cycle}
    payload: {down: once_per_version}

  fedadagrad:
    method: {type: local_sgd, lr: 0.1, epochs: 2}
    server_opt: {type: adagrad, lr: 0.1, form: paper}
    select: {type: random, every: cycle}
    payload: {down: once_per_version}

  # FedAvg with momentum at the server (Hsu et al. 2019).
  fedavgm:
    method: {type: local_sgd, lr: 0.1, epochs: 2}
    server_opt: {type: momentum, lr: 1.0, beta: 0.9}
    select: {type: random, every: cycle}
    payload: {down: once_per_version}

  # Oort (OSDI'21): by utility and speed. The selector has the defaults of its code.
  oort:
    note: asks 1.3 K clients, as its paper does; the authors' code asks 1.1 K
    select: {type: oort, percentile: 10, epsilon_decay: 0.95}
    over_select: 1.3
    stragglers: drop
    dropouts: drop
    method: {type: local_sgd, lr: 0.1, epochs: 2, shares: uniform}
    payload: {down: once_per_version}
    awareness: oracular

  # The same choice where slots are refilled as they come free; late updates count as all others.
  async_oort:
    loop: async
    select: async_oort
    method: {type: local_sgd, lr: 0.1, epochs: 2}
    payload: {down: once_per_version}
    awareness: notified

  # Felix: the same, and age and utility say what an update weighs.
  felix:
    loop: async
    select: async_oort
    method: {type: local_sgd, lr: 0.1, epochs: 2}
    rate: felix
    payload: {down: once_per_version}
    awareness: notified

  # Felix's loop, which knows what each client's utility is now: a ceiling, not a rival.
  oracle:
    loop: async
    select: oracle
    method: {type: local_sgd, lr: 0.1, epochs: 2}
    rate: felix
    payload: {down: once_per_version}
    awareness: notified

  # Power of choice (AISTATS 2022): of some candidates, those with the greatest losses.
  power_of_choice:
    select: power_of_choice
    method: {type: local_sgd, lr: 0.1, epochs: 2, shares: uniform}
    payload: {down: once_per_version}
    awareness: oracular

  # REFL (EuroSys'23): who will soon be away comes first, and late updates are added to K fresh ones, weighed as in its code.
  refl:
    note: always asks 1.3 K clients, without adapting that number to the expected late updates
    select: refl
    over_select: 1.3
    stragglers: carry
    dropouts: drop
    method: {type: local_sgd, lr: 0.1, epochs: 2, shares: uniform}
    rate: {type: refl, exp_divisor: 10}
    payload: {down: once_per_version}
    awareness: oracular

  # FedDance (2025): who was there, has a high loss and still learns.
  feddance:
    select: feddance
    method: {type: local_sgd, lr: 0.1, epochs: 2}
    payload: {down: once_per_version}
    awareness: oracular

  # FedBuff (AISTATS'22): a buffer of K updates, each weighed by its age.
  fedbuff:
    loop: async
    refill: at_arrival
    select: fedbuff
    method: {type: local_sgd, lr: 0.1, epochs: 2, shares: uniform}
    rate: fedbuff
    payload: {down: once_per_version}

  # The next four are files of examples/algorithms, for tasks with a torch module.
  # FedKSeed (Qin et al., ICML 2024): steps without gradients along K fixed directions; K scalars go down.
  fedkseed:
    note: the time in which a client rebuilds the model from the seeds isn't modelled
    method: {type: "flame.examples.algorithms.fedkseed:FedKSeed", lr: 0.002}
    select: {type: random, every: cycle}

  # DeComFL (Li et al., ICLR 2025): all clients of a round share their directions, so only scalars travel.
  decomfl:
    note: the time in which a client repeats the rounds that it has missed isn't modelled
    method: {type: "flame.examples.algorithms.decomfl:DeComFl", lr: 0.02, shares: uniform}
    select: {type: random, every: cycle}
    staleness: exact

  # FFA-LoRA (Sun et al., ICLR 2024): LoRA's random factor stays frozen, and only the other one travels.
  ffa_lora:
    method: {type: "flame.examples.algorithms.ffa_lora:FfaLora", lr: 0.1, epochs: 2}
    select: {type: random, every: cycle}

  # FlexLoRA (Bai et al., NeurIPS 2024): clients of different ranks; the server factors the mean of their products.
  flexlora:
    note: all ranks have the model's scale alpha / r; the authors' code divides alpha by each client's rank
    method: {type: "flame.examples.algorithms.flexlora:FlexLora", lr: 0.1, epochs: 2}
    select: {type: random, every: cycle}

run_sets:
  toy:
    about: Tests your installation, with FwdLLM and an asynchronous loop on synthetic data
    task: toy
    trainers: 10
    goal: 5
    concurrency: 5
    delays: {values: [0.05, 0.06, 0.08, 0.08, 0.1, 0.12, 0.14, 0.17, 0.2, 0.24]}
    eval: {rows: 256}
    stop: {cycles: 24}
    baselines: [fwdllm, async_goal]
    override:
      fwdllm: {server_opt: {lr: 0.2}}
      async_goal: {concurrency: 8, server_opt: {lr: 0.1}}
    seeds: [1]

  faulty:
    about: Shows that a run survives lost and late messages, a cut connection and two crashes
    task: toy
    trainers: 10
    goal: 5
    concurrency: 8
    delays: {values: [0.1, 0.12, 0.16, 0.2, 0.3]}
    faults:
      lost: 0.03
      doubled: 0.1
      late: 0.1
      late_s: 0.3
      retry_s: 0.5
      partitions: [{who: w0, at_s: 1, for_s: 0.5}]
      crashes: [{who: t3, at_s: 2}, {who: aggregator, at_s: 4}]
    limits: {resend_s: 0.5, heartbeat_s: 0.25}
    eval: {rows: 256}
    stop: {cycles: 24}
    baselines: [async_goal]
    override:
      async_goal: {server_opt: {lr: 0.1}}
    seeds: [1]

  demo:
    about: FwdLLM trains a news classifier on ten modelled Raspberry Pis; `make demo` runs this
    task: {type: text, data: r8, tokens: 32}
    partition: {type: niid_label, alpha: 1.0}
    method: {max_bins: 6}
    trainers: 10
    goal: 10
    concurrency: 10
    hardware: [raspberry_pi_5]
    wan: {seconds: 0.05, down_mbit: 5, up_mbit: 1}
    eval: {rows: 256, initial: true}
    stop: {commits: 40}
    baselines: [fwdllm]
    override:
      # The step and the threshold of `learn`.
      fwdllm:
        server_opt: {lr: 0.1}
        commit: [{type: variance, threshold: 0.1}, {type: cap, max: 60}]
    seeds: [1]

  quick: &quick
    about: FwdLLM tunes two layers of the language model MiniLM on Reuters news, for twelve cycles
    task: {type: text, data: r8, trainable: {type: bitfit, last_layers: 2}}
    partition: {type: niid_label, alpha: 1.0}
    trainers: 10
    goal: 10
    concurrency: 10
    delays: {values: [4, 6, 8, 8, 10, 12, 14, 17, 20, 24], factor: 3}
    eval: {rows: 256}
    stop: {cycles: 12}
    baselines: [fwdllm]
    override:
      # V falls as 1/n over the iterations of a bin: at this threshold a bin takes two to six.
      fwdllm: {commit: [{type: variance, threshold: 0.2}, {type: cap, max: 60}]}
    seeds: [1]

  # Only the head trains, so that a laptop keeps up with the delays. The gates are short, and each rule makes a commit.
  quick-pairs:
    about: Checks FwdLLM, FwdLLM++ and FluxTune on Reuters news; expt_scripts/run_sequential.sh runs this
    task: {type: text, data: r8, tokens: 32}
    partition: {type: niid_label, alpha: 1.0}
    method: {max_bins: 6}
    trainers: 10
    goal: 5
    concurrency: 10
    delays: {values: [0.8, 0.9, 1.0, 1.0, 1.1, 1.2, 1.3, 1.4, 1.6, 1.8]}
    eval: {rows: 128, seconds: 1}
    stop: {commits: 4}
    baselines: [fwdllm, fwdllm_plus, fluxtune]
    override:
      fwdllm: &quick-gate {concurrency: 5, commit: [{type: variance, threshold: 0.4}, {type: cap, max: 3}]}
      fwdllm_plus: *quick-gate
      fluxtune: {commit: [{type: variance, threshold: 1.8}, {type: plateau, patience: 1, eps: 0.2}, {type: cap, max: 3}]}
    seeds: [1]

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

  # FwdLLM and FluxTune have their gates and rates of `comparison`, the others the best rates of the sweep zeroth-order-rates.
  zeroth-order:
    about: Compares FedKSeed and DeComFL with FwdLLM and FluxTune, on the task of `comparison`
    task: {type: text, data: r8, padding: minimal}
    partition: {type: niid_label, alpha: 1.0}
    method: {batch_size: 8}
    kernels: bfloat16
    trainers: 100
    goal: 10
    concurrency: 10
    delays: {lognormal: {}, factor: 20, per_pass: {batch_size: 8}}
    wan: {seconds: 0.05, down_mbit: 1, up_mbit: 1}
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

  adapters:
    about: Three ways to average LoRA adapters, on handwritten digits, with untuned learning rates
    task: {type: "flame.examples.algorithms.handwriting:Digits", lora: true}
    partition: {type: dirichlet, alpha: 1.0}
    trainers: 10
    goal: 5
    concurrency: 5
    delays: {values: [0.003, 0.004, 0.005], per_pass: {batch_size: 10}}
    wan: {down_mbit: 1, up_mbit: 1}
    stop: {rounds: 10}
    baselines: [fedavg, ffa_lora, flexlora]
    seeds: [1]

  learn:
    about: Compares the learning curves of FwdLLM and backpropagation on Reuters news
    task: {type: text, data: r8}
    partition: {type: niid_label, alpha: 1.0}
    method: {max_bins: 16}
    trainers: 10
    goal: 10
    concurrency: 10
    delays: {values: [4, 6, 8, 8, 10, 12, 14, 17, 20, 24], factor: 3}
    eval: {rows: 512}
    stop: {commits: 300}
    baselines: [fwdllm, backprop]
    override:
      # A head alone takes larger steps than the published 0.01; V shrinks with the gradient, and so does the gate.
      fwdllm:
        server_opt: {lr: 0.1}
        commit: [{type: variance, threshold: 0.1}, {type: cap, max: 60}]
      backprop: {server_opt: {lr: 0.5}}
    seeds: [1]

  family:
    about: Compares FwdLLM++, FluxTune and FedBuff on synthetic data, with phones that go offline
    task: toy
    trainers: 10
    goal: 3
    concurrency: 3
    delays: {values: [0.15, 0.2, 0.25, 0.25, 0.3, 0.3, 0.4, 0.5, 0.5, 0.6]}
    availability: {trace: phone_2st, time_scale: 6000, abandon_s: 9000}
    eval: {rows: 256}
    stop: {cycles: 20}
    baselines: [fwdllm_plus, fluxtune, fluxtune_gate, fluxtune_stable, fedbuff]
    override:
      fluxtune: {concurrency: 6}
      fluxtune_gate: {concurrency: 6}
      fluxtune_stable: {concurrency: 6}
      fedbuff: {concurrency: 6, method: backprop, server_opt: {type: sgd, lr: 0.1}}
    seeds: [1, 2, 3]

  references:
    about: Compares FedAvg with centralised training, and with clients that train alone
    task: toy
    trainers: 10
    goal: 10
    concurrency: 10
    eval: {held_out: 0.2}
    stop: {rounds: 10}
    baselines: [fedavg, centralized, local_only]
    override:
      centralized: {goal: 1, concurrency: 1}
    seeds: [1]

  local:
    about: Compares FedAvg with sixteen related algorithms, on synthetic data with skewed labels
    task: toy
    partition: {type: niid_label, alpha: 0.3}
    trainers: 10
    goal: 4
    concurrency: 4
    delays: {values: [0.01, 0.012, 0.016, 0.016, 0.02, 0.024, 0.028, 0.034, 0.04, 0.048]}
    eval: {rows: 256}
    stop: {accepts: 64}  # sixteen rounds, and as many updates for fedasync
    baselines: [fedavg, fedprox, scaffold, fedsgd, fednova, feddyn, qfedavg, ditto, fedrep, fedbn, diloco, fedasync, fedadam, fedyogi, fedadagrad, fedavgm, fedbuff]
    override:
      fedrep: {method: {head: "*bias"}}  # the toy has one layer
      diloco: {method: {lr: 0.02, steps: 12}}
    seeds: [1]

  selectors:
    about: Compares seven ways to select clients, such as Oort and REFL, on phones that go offline
    task: toy
    partition: {type: niid_label, alpha: 0.3}
    trainers: 60
    goal: 4
    concurrency: 5
    delays: {values: [0.01, 0.012, 0.016, 0.016, 0.02, 0.024, 0.028, 0.034, 0.04, 0.048]}
    availability: {trace: phone_2st, time_scale: 20000, abandon_s: 12000}
    eval: {rows: 256}
    stop: {cycles: 16}
    baselines: [felix, oort, async_oort, refl, feddance, power_of_choice, oracle]
    override:
      # Their rounds ask five and take four, as Oort's do.
      feddance: {stragglers: drop}
      power_of_choice: {stragglers: drop}
    seeds: [1]

  full:
    about: Tests FluxTune while clients go offline and its goal and concurrency adapt
    task: toy
    trainers: 10
    goal: 3
    concurrency: 6
    # The published numbers (15 cycles a bin, 6 bins, K 5..15 by 2) are the defaults; a short run needs smaller ones.
    sizes: {type: var_tracking, target: 8, step: 1, window: 1, goal_min: 2, goal_max: 7}
    delays: {values: [0.15, 0.2, 0.25, 0.25, 0.3, 0.3, 0.4, 0.5, 0.5, 0.6], factor: 2}
    availability: {trace: phone_2st, time_scale: 40000, abandon_s: 30000}
    eval: {rows: 256}
    stop: {cycles: 32}
    baselines: [fluxtune, fluxtune_stable]
    override:
      # Its bins are pools of twenty: five cycles of four.
      fluxtune_stable: {sizes: {target: 5}}
    seeds: [1, 2, 3]

  # github.com/dhruvsgarg/flame, pull request 72. docs/original.md lists what differs.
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
    trainers: 100
    goal: 10
    concurrency: 30
    # Twenty passes took 3.6 to 7.6 s there.
    delays: {lognormal: {}, factor: 2, computing_s: 0.28}
    eval: {initial: true}
    stop: {target: {at_least: 0.84, window: 20}, runtime_s: 172800}
    baselines: [fwdllm, fwdllm_plus, fluxtune]
    # A cap comes only with the plateau rule, the gate sees the rates, and a lap has 150 bins.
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
    # Three evaluations span twenty commits, as the original's twenty do. Its longest run took 7.4 hours.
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

  original-short:
    about: A short version of `original-cpu` with two clients per commit, for trying changes to the model
    task: *original-task
    partition: {type: niid_label, alpha: 1.0}
    method: {estimator: {type: from_gradient, compare_every: 0}, perturb: {probes: 50, distribution: gaussian16}}
    kernels: bfloat16
    trainers: 100
    goal: 2
    concurrency: 2
    delays: {lognormal: {}, factor: 2}
    eval: {rows: 400, every: 50, batch_size: 8}
    stop: {commits: 100}
    baselines: [fluxtune_simplified]
    override:
      fluxtune_simplified: {loop: sync, select: {type: random, every: commit}, commit: [{type: pool_size, n: 10}]}
    seeds: [1]

  original-ablation:
    <<: *original
    about: FluxTune in `original`, with and without its plateau rule and its weighting of updates
    baselines: &original-parts [fluxtune_r1, fluxtune_r2, fluxtune_r3, fluxtune]
    override: &original-rules
      fluxtune_r1: {commit: *original-gate}
      fluxtune_r2: *original-fluxtune
      fluxtune_r3: {commit: *original-gate}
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
    trainers: 15
    concurrency: 15
    stop: {stall: null, runtime_s: 7200, cpu_s: 1500}

  # docs/fluxtune.md. The sweeps study-rates and study-ratios try other steps.
  study: &study
    about: FwdLLM and the variants of FluxTune train a classifier on AG News for thirty virtual minutes
    task: {type: text, data: agnews, model: distilbert/distilbert-base-uncased, tokens: 32, padding: minimal}
    method: {estimator: from_gradient, perturb: {distribution: gaussian16}}
    kernels: bfloat16
    partition: {type: niid_label, alpha: 1.0}
    trainers: 100
    goal: 10
    concurrency: 30
    # The twenty passes of a FluxTune update take as long as the unscaled delay, 2 to 56 s.
    delays: {lognormal: {}, factor: 20, per_pass: {batch_size: 8}}
    wan: {seconds: 0.05, down_mbit: 1, up_mbit: 1}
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
    trainers: 100
    goal: 10
    concurrency: 30
    delays: {lognormal: {}, factor: 2}
    eval: {every: 5}
    stop: {target: {at_least: 0.84}, commits: 3000}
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
    trainers: 100
    goal: 10
    concurrency: 30
    delays: {lognormal: {}, factor: 2}
    eval: {every: 5}
    stop: {commits: 600}
    baselines: [fluxtune_r1, fluxtune_r2, fluxtune_r3, fluxtune]
    seeds: [1, 2, 3]

  smoke:
    about: Checks that the forward-gradient and backpropagation baselines run on a language model
    task: {type: text, data: r8, trainable: {type: bitfit, last_layers: 1}}
    partition: {type: niid_label, alpha: 1.0}
    method: {max_bins: 4}
    trainers: 10
    goal: 5
    concurrency: 10
    delays: {lognormal: {}, factor: 10}
    eval: {rows: 64}
    stop: {cycles: 6}
    baselines:
      - fwdllm
      - fwdllm_paper
      - backprop
      - backprop_checkpointed
      - spry
      - scalars
      - async_goal
      - fedbuff_forward
      - fedbuff_forward_lap
      - felix_forward
      - fwdllm_plus
      - fluxtune
      - fluxtune_r1
      - fluxtune_r2
      - fluxtune_r3
      - fluxtune_resend
      - fluxtune_gate
      - fluxtune_stable
      - fluxtune_sync
      - fluxtune_bp
      - fluxtune_simplified
    override:
      # Synchronous loops hold no more than K.
      fwdllm: {concurrency: 5}
      fwdllm_paper: {concurrency: 5}
      backprop: {concurrency: 5}
      backprop_checkpointed: {concurrency: 5}
      spry: {concurrency: 5}
      scalars: {concurrency: 5}
      fwdllm_plus: {concurrency: 5}
      fluxtune_sync: {concurrency: 5}
    seeds: [1]

  pairs-toy:
    about: Checks that FwdLLM and FluxTune agree with their real runs (--mode both), on synthetic data
    task: toy
    trainers: 10
    goal: 3
    concurrency: 6
    delays: {values: [0.15, 0.2, 0.25, 0.25, 0.3, 0.3, 0.4, 0.5, 0.5, 0.6]}
    eval: {rows: 256}
    stop: {cycles: 20}
    baselines: [fwdllm, fwdllm_plus, fluxtune_r1, fluxtune_r2, fluxtune_r3, fluxtune, fluxtune_gate, fluxtune_stable]
    override:
      # A gate for short runs: the published one, with its cap of twenty cycles, would hardly commit.
      fluxtune_r1: {commit: [{type: variance, threshold: 0.8}, {type: cap, max: 6}]}
      fluxtune_r2: {commit: [{type: variance, threshold: 0.8}, {type: plateau, patience: 2, eps: 0.6}, {type: cap, max: 6}]}
      fluxtune_r3: {commit: [{type: variance, threshold: 0.8}, {type: cap, max: 6}]}
      fluxtune: {commit: [{type: variance, threshold: 0.8}, {type: plateau, patience: 2, eps: 0.6}, {type: cap, max: 6}]}
      fluxtune_gate: {commit: [{type: variance, threshold: 0.8}, {type: plateau, patience: 2, eps: 0.6}, {type: cap, max: 6}]}
      fwdllm: {concurrency: 3}
      fwdllm_plus: {concurrency: 3}
    seeds: [1, 2, 3]

  pairs-text:
    about: The check `pairs-toy` on Reuters news
    task: {type: text, data: r8}
    partition: {type: niid_label, alpha: 1.0}
    method: {max_bins: 8}
    trainers: 10
    goal: 5
    concurrency: 8
    delays: {values: [1.0, 1.2, 1.5, 1.5, 1.8, 2.0, 2.4, 3.0, 3.0, 3.6]}
    eval: {rows: 128}
    stop: {cycles: 16}
    baselines: [fwdllm, fwdllm_plus, fluxtune_r1, fluxtune_r2, fluxtune_r3, fluxtune, fluxtune_gate, fluxtune_stable]
    override:
      # A gate for short runs: the published one, with its cap of twenty cycles, would hardly commit.
      fluxtune_r1: {commit: [{type: variance, threshold: 0.8}, {type: cap, max: 6}]}
      fluxtune_r2: {commit: [{type: variance, threshold: 0.8}, {type: plateau, patience: 2, eps: 0.6}, {type: cap, max: 6}]}
      fluxtune_r3: {commit: [{type: variance, threshold: 0.8}, {type: cap, max: 6}]}
      fluxtune: {commit: [{type: variance, threshold: 0.8}, {type: plateau, patience: 2, eps: 0.6}, {type: cap, max: 6}]}
      fluxtune_gate: {commit: [{type: variance, threshold: 0.8}, {type: plateau, patience: 2, eps: 0.6}, {type: cap, max: 6}]}
      fwdllm: {concurrency: 5}
      fwdllm_plus: {concurrency: 5}
    seeds: [1, 2, 3]

  pairs-text-away:
    about: The check `pairs-text` for FwdLLM, FwdLLM++ and FluxTune, with phones that go offline
    task: {type: text, data: r8}
    partition: {type: niid_label, alpha: 1.0}
    method: {max_bins: 8}
    trainers: 10
    goal: 3
    concurrency: 3
    delays: {values: [0.5, 0.6, 0.75, 0.75, 0.9, 1.0, 1.2, 1.5, 1.5, 1.8]}
    availability: {trace: phone_2st, time_scale: 2000, abandon_s: 9000}
    eval: {rows: 128}
    stop: {cycles: 16}
    baselines: [fwdllm, fwdllm_plus, fluxtune]
    override:
      fluxtune:
        concurrency: 6
        commit: [{type: variance, threshold: 0.8}, {type: plateau, patience: 2, eps: 0.6}, {type: cap, max: 6}]
    seeds: [1, 2, 3]

  demo-all:
    about: FwdLLM, FwdLLM++ and stable FluxTune for two minutes each; `make demo-all` runs this
    task: {type: text, data: r8}
    partition: {type: niid_label, alpha: 1.0}
    method: {max_bins: 16}
    trainers: 10
    goal: 5
    concurrency: 5
    delays: {values: [4, 6, 8, 8, 10, 12, 14, 17, 20, 24], factor: 12}
    eval: {rows: 256}
    stop: {runtime_s: 120}
    baselines: [fwdllm, fwdllm_plus, fluxtune_stable]
    override:
      # Half of Reuters is one class, and in two minutes small steps from a head of zeros see only that.
      fwdllm: {server_opt: {lr: 0.3}}
      fwdllm_plus: {server_opt: {lr: 0.3}}
      fluxtune_stable: {concurrency: 10, server_opt: {rho: 0.3, cap: null}}
    seeds: [1]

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

  phones:
    about: FwdLLM++ and two forms of FluxTune on AG News, with 100 phones that go offline
    task: {type: text, data: agnews}
    partition: {type: niid_label, alpha: 1.0}
    trainers: 100
    goal: 10
    concurrency: 30
    delays: {lognormal: {}}
    # A day of a phone in two hours and a half: a run sees many of its sessions.
    availability: {trace: phone_2st, time_scale: 10, abandon_s: 1800}
    eval: {every: 5}
    stop: {commits: 600, wall_s: 14400}
    baselines: [fwdllm_plus, fluxtune, fluxtune_stable]
    override:
      fwdllm_plus: {concurrency: 10}
      fluxtune_stable: {method: {perturb: {probes: 40}}, server_opt: {rho: 0.1, over: 200}}
    seeds: [1, 2, 3]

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

  # The runs of figs_asynchrony.yaml. The sweep asynchrony-rates tries other learning rates.
  asynchrony:
    about: Compares rounds (FedAvg, Oort) with asynchronous training (FedBuff, FedAsync) on devices of unequal speed
    task: "flame.examples.algorithms.handwriting:Digits"
    partition: {type: dirichlet, alpha: 0.5}
    method: {lr: 0.3, steps: 4, epochs: 2, batch_size: 10}
    trainers: 50
    goal: 10
    concurrency: 10
    # The four steps of an update take 2 to 56 s.
    delays: {lognormal: {}, factor: 4}
    stop: {runtime_s: 900}
    baselines: [fedavg, oort, fedbuff, fedasync]
    seeds: [1, 2, 3, 4, 5]

  # Pictures: the networks of examples/async_cifar10, on clients with skewed labels. Delays are of one training step.
  images-smoke:
    about: FedAvg and FedBuff train a small CNN on handwritten digits; needs no download
    task: {type: "examples/async_cifar10/pictures.py:Cnn", data: digits}
    partition: {type: dirichlet, alpha: 1.0}
    trainers: 10
    goal: 5
    concurrency: 5
    delays: {values: [0.03, 0.036, 0.04, 0.048, 0.06]}
    stop: {commits: 12}
    baselines: [fedavg, fedbuff]
    override:
      fedavg: {method: {lr: 0.2, epochs: 2, batch_size: 20}}
      fedbuff: {method: {lr: 0.2, epochs: 2, batch_size: 20}, concurrency: 8}
    seeds: [1]

  # The rates are the best of those that the sweeps images-rates, images-async-rates and images-adamw-rates try, on seed 4.
  images:
    about: FedAvg, Oort, SCAFFOLD and DiLoCo on 100 unequal phones; needs the data set Fashion-MNIST
    task: {type: "examples/async_cifar10/pictures.py:Cnn", data: fashion-mnist}
    partition: {type: dirichlet, alpha: 0.5}
    method: {lr: 0.1, epochs: 2, batch_size: 32}
    trainers: 100
    goal: 20
    concurrency: 20
    delays: {lognormal: {}, factor: 20}
    stop: {accepts: 800}
    baselines: [fedavg, oort, scaffold, diloco]
    override:
      diloco: {method: {lr: 0.001}, server_opt: {lr: 0.3}}
    seeds: [1, 2, 3]

  # `fedbuff` replaces a device as soon as its update has come, `felix` when that is committed.
  images-async:
    about: The experiment `images` with the asynchronous algorithms FedBuff and Felix
    task: {type: "examples/async_cifar10/pictures.py:Cnn", data: fashion-mnist}
    partition: {type: dirichlet, alpha: 0.5}
    method: {lr: 0.1, epochs: 2, batch_size: 32}
    trainers: 100
    goal: 5
    concurrency: 20
    delays: {lognormal: {}, factor: 20}
    eval: {every: 4}
    stop: {accepts: 800}
    baselines: [fedbuff, felix]
    seeds: [1, 2, 3]

  images-pooled:
    about: Centralised training on the data of `images`, as an upper bound for its accuracy
    task: {type: "examples/async_cifar10/pictures.py:Cnn", data: fashion-mnist}
    partition: uniform
    method: {lr: 0.1, steps: 760, batch_size: 32}
    trainers: 1
    goal: 1
    concurrency: 1
    delays: {values: [0.05]}
    stop: {commits: 40}
    baselines: [fedavg]
    seeds: [1, 2, 3]

  niid-bench:
    about: The setting of NIID-Bench on Fashion-MNIST; flame's results weren't compared with the paper's
    task: {type: "examples/async_cifar10/pictures.py:Cnn", data: fashion-mnist}
    partition: {type: dirichlet, alpha: 0.5}
    method: {lr: 0.01, epochs: 10, batch_size: 64, optimizer: {momentum: 0.9, weight_decay: 1.0e-5}}
    trainers: 10
    goal: 10
    concurrency: 10
    delays: {values: [0.01]}
    eval: {every: 5}
    stop: {commits: 25}
    baselines: [fedavg, fedprox, scaffold, fednova]
    override:
      fedprox: {method: {mu: 0.01}}
    seeds: [1]

# A run-set over a grid or a list of points: `flame sweep NAME`. Simulations only; what is there isn't run again.
sweeps:
  toy-rates:
    about: A first sweep to try, over FwdLLM's learning rate and variance threshold on `toy`
    run_set: toy
    only: [fwdllm]
    seeds: [1, 2]
    grid: {server_opt.lr: [0.05, 0.1, 0.2, 0.4], commit.variance.threshold: [0.1, 0.3, 0.9]}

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

  zeroth-order-rates:
    about: Tunes the learning rates of FedKSeed and DeComFL for `zeroth-order`
    run_set: zeroth-order
    only: [fedkseed, decomfl]
    seeds: [4]
    grid: {method.lr: [0.01, 0.03, 0.1, 0.3, 1.0]}

  bins-and-alpha:
    about: Shows how batch size and label skew affect FwdLLM, on `learn`
    run_set: learn
    only: [fwdllm]
    seeds: [1, 2, 3]
    grid: {partition.alpha: [0.1, 1.0, 10.0], method.batch_size: [4, 8, 16]}

  niid-partitions:
    about: Runs `niid-bench` with three partitions of NIID-Bench's table
    run_set: niid-bench
    list:
      - {partition: {type: uniform}, stop: {commits: 10}}
      - {partition: {type: dirichlet, alpha: 0.5}, stop: {commits: 10}}
      - {partition: {type: labels, per_client: 2}, stop: {commits: 25}}

  asynchrony-rates:
    about: Tries three learning rates of the clients for `asynchrony`
    run_set: asynchrony
    seeds: [6]
    grid: {method.lr: [0.1, 0.3, 1.0]}

  images-rates:
    about: Tunes FedAvg's learning rate for `images`
    run_set: images
    only: [fedavg]
    seeds: [4]
    grid: {method.lr: [0.03, 0.1, 0.3]}

  images-async-rates:
    about: Tunes FedBuff's learning rate for `images-async`
    run_set: images-async
    only: [fedbuff]
    seeds: [4]
    grid: {method.lr: [0.03, 0.1, 0.3]}

  images-adamw-rates:
    about: Tunes DiLoCo's learning rates of clients and server for `images`
    run_set: images
    only: [diloco]
    seeds: [4]
    list:
      - {method.lr: 0.001, server_opt.lr: 0.1}
      - {method.lr: 0.001, server_opt.lr: 0.3}
      - {method.lr: 0.0003, server_opt.lr: 0.3}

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
