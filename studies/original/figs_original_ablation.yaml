# The original's R1 to R4, from the saved curves of `original-ablation-small`: `flame figs studies/original/figs_original_ablation.yaml`.
#
#   flame export curve RUNS --out studies/original/ablation     renews the curves, also of runs that go on

target: 0.75

arms:
  fluxtune_r1:
    dirs: ["ablation/*_original-ablation-small_fluxtune_r1_n15_*"]
  fluxtune_r2:
    dirs: ["ablation/*_original-ablation-small_fluxtune_r2_n15_*"]
  fluxtune_r3:
    dirs: ["ablation/*_original-ablation-small_fluxtune_r3_n15_*"]
  fluxtune:
    dirs: ["ablation/*_original-ablation-small_fluxtune_n15_*"]

looks:
  fluxtune: {name: R4, own: true}

figures:
  ablation-accuracy-time: {family: learning, laps: false}
  ablation-accuracy-commits: {family: learning, x: commits, laps: false}
  ablation-time: {family: ablation, parts: [plateau, grad_aware], measure: time}
  ablation-variance: {family: variance}
  ablation-commit-rules: {family: commit_rules}
