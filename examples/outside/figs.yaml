# `flame figs figs.yaml --yes` in this folder

target: 0.4
arms:
  fluxtune_r2: {run_set: settling}
  fluxtune: {run_set: settling}
  settled_r2: {run_set: settling}
  settled: {run_set: settling}
figures:
  settling:
    family: ablation
    arms: [fluxtune_r2, fluxtune, settled_r2, settled]  # neither, first, second, both
    parts: [grad_aware, settled]
    measure: time
  cosine:
    family: learning
    arms: [settled_r2, settled]
    x: commits
    y: server_cos  # from `flame.log(cos=...)`
    y_label: cosine between two closes
    below: server_cycles
