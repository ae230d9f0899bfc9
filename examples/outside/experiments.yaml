# `flame run turns --mode both` in this folder

baselines:
  turns:
    method: forward_gradient
    loop: async
    select: taking_turns:TakingTurns
    rate: {type: "taking_turns:HalfLife", half_life: 3.0}
    commit: [agg_goal]
    server_opt: {type: sgd, lr: 0.1}

  settled:
    extends: fluxtune
    commit:
      - {type: variance, threshold: 0.3}
      - {type: "settled:Settled"}
      - {type: plateau, patience: 3, eps: 0.15}
      - {type: cap, max: 20}

  settled_r2: {extends: settled, rate: felix}

  settled_off:
    extends: fluxtune
    commit:
      - {type: variance, threshold: 0.3}
      - {type: "settled:Settled", enabled: false}
      - {type: plateau, patience: 3, eps: 0.15}
      - {type: cap, max: 20}

run_sets:
  turns:
    about: Tries a client selector and a weighting of updates from taking_turns.py, on synthetic data
    task: toy
    clients: 6
    buffer_size: 2
    concurrency: 4
    delays: {values: [0.05, 0.06, 0.08, 0.1, 0.12, 0.15]}
    eval: {rows: 128}
    stop: {cycles: 12}
    baselines: [turns]
    seeds: [1]

  dynamic-c:
    about: FluxTune with the concurrency of by_staleness.py, on synthetic data
    task: toy
    clients: 10
    buffer_size: 2
    concurrency: 8
    sizes: {type: "by_staleness:ByStaleness", low: 0.5, high: 1.0}
    commit: [{type: cap, max: 2}]
    delays: {values: [0.2, 0.3, 0.5, 0.9]}
    eval: {rows: 128}
    stop: {cycles: 20}
    baselines: [fluxtune]
    seeds: [1]

  settling: &settling
    about: FluxTune with and without settled.py and grad-aware weights, on synthetic data
    task: toy
    clients: 8
    buffer_size: 3
    concurrency: 6
    delays: {values: [1, 2, 3, 5]}
    eval: {rows: 128}
    stop: {cycles: 60}
    baselines: [fluxtune_r2, fluxtune, settled_r2, settled]
    seeds: [1, 2, 3]

  flag-off:
    <<: *settling
    about: FluxTune, and FluxTune with the flag of settled.py off, which must be the same
    baselines: [fluxtune, settled_off]
    seeds: [1]
