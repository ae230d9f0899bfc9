# The original's R1 to R4: `flame figs studies/original/figs_original_ablation.yaml`.
# It offers to make the runs, which take several CPU hours.

runs: ../../runs
target: 0.75

arms:
  fluxtune_r1: {run_set: original-ablation-small}
  fluxtune_r2: {run_set: original-ablation-small}
  fluxtune_r3: {run_set: original-ablation-small}
  fluxtune: {run_set: original-ablation-small}

looks:
  fluxtune: {name: R4, own: true}

figures:
  ablation-accuracy-time: {family: learning, laps: false}
  ablation-accuracy-commits: {family: learning, x: commits, laps: false}
  ablation-time: {family: ablation, parts: [plateau, grad_aware], measure: time}
  ablation-variance: {family: variance}
  ablation-commit-rules: {family: commit_rules}
