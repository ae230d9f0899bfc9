# FluxTune's variants, real against simulated. These names work in every folder.

run_sets:
  smoke:
    about: Checks that the forward-gradient and backpropagation baselines run on a language model
    task: {type: text, data: r8, trainable: {type: bitfit, last_layers: 1}}
    partition: {type: niid_label, alpha: 1.0}
    method: {max_bins: 4}
    clients: 10
    buffer_size: 5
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
    clients: 10
    buffer_size: 3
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
    clients: 10
    buffer_size: 5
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
    clients: 10
    buffer_size: 3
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
