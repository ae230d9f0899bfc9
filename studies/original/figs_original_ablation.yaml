# The original's R1 to R4, from saved curves: `flame figs studies/original/figs_original_ablation.yaml`.
# studies/optimizations/README.md has the result, and made_by.yaml the command that made the curves.

target: 0.7

arms:
  fluxtune_r1: {dirs: ["ablation/*_original-ablation-small_fluxtune_r1_n15_*"]}
  fluxtune_r2: {dirs: ["ablation/*_original-ablation-small_fluxtune_r2_n15_*"]}
  fluxtune_r3: {dirs: ["ablation/*_original-ablation-small_fluxtune_r3_n15_*"]}
  fluxtune: {dirs: ["ablation/*_original-ablation-small_fluxtune_n15_*"]}

looks:
  fluxtune: {name: R4, own: true}

figures:
  ablation-accuracy-time: {family: learning, laps: false}
  ablation-accuracy-commits: {family: learning, x: commits, laps: false}
  ablation-time: {family: ablation, parts: [plateau, grad_aware], measure: time}
  ablation-variance: {family: variance}
  ablation-commit-rules: {family: commit_rules}
