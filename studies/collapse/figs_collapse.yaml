# Accuracy and norm, from the saved curves: `flame figs studies/collapse/figs_collapse.yaml`.
#
#   flame export curve RUNS --out studies/collapse/curves     renews the curves

arms:
  constant: {dirs: ["curves/*_collapse-step_fluxtune_simplified_n100_*"], look: fluxtune, label: constant step}
  falling: {dirs: ["curves/*_collapse-step_fluxtune_annealed_n100_*"], label: falling step}
  iid: {dirs: ["curves/*_collapse-iid_fluxtune_simplified_n100_*"], look: fwdllm_plus, label: IID}
  first-epoch: {dirs: ["curves/*_collapse-first-epoch_fluxtune_simplified_n2_*"], look: fwdllm, label: IID in one lap}
  momentum: {dirs: ["curves/*_collapse-momentum_fluxtune_simplified_n100_*"], look: fedprox, label: momentum}
  sgd: {dirs: ["curves/*_collapse-sgd_fluxtune_n100_*"], look: scaffold, label: SGD at 0.01}

figures:
  sgd: &curves {family: learning, x: commits, below: model_norm, laps: false, marks: false, arms: [sgd]}
  remedy: {<<: *curves, arms: [constant, falling], caption: "The step stays at 0.15 of the norm, or falls exponentially from there"}
  suspects: {<<: *curves, mixed: true, arms: [constant, iid, first-epoch, momentum]}
