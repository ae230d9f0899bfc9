# The original's five experiments, from the saved curves of `original-cpu`: `flame figs studies/original/figs_original.yaml`.
#
#   flame export curve RUNS --out studies/original/curves     renews the curves, also of runs that go on
#
# The published peaks are of single runs, and their times are wall time on GPUs with modelled delays.
# studies/original/README.md has their source.

target: 0.84

arms:
  fwdllm:
    dirs: ["curves/*_original-cpu_fwdllm_n100_*"]
    published_peak: 0.303
  fwdllm_plus:
    dirs: ["curves/*_original-cpu_fwdllm_plus_n100_*"]
    published_peak: 0.809
    published_peak_s: 26640
  fluxtune:
    dirs: ["curves/*_original-cpu_fluxtune_n100_*"]
    published_peak: 0.841
    published_peak_s: 14040
  fedbuff_forward_lap:
    dirs: ["curves/*_original-async-cpu_fedbuff_forward_lap_n100_*"]
    optional: true
  fedbuff_forward:
    dirs: ["curves/*_original-async-cpu_fedbuff_forward_n100_*"]
    optional: true
  felix_forward:
    dirs: ["curves/*_original-async-cpu_felix_forward_n100_*"]
    optional: true

looks:
  fluxtune: {own: true}

figures:
  e1-accuracy-time: {family: learning, laps: false, caption: &time-model Time follows the original's delays}
  e1-accuracy-commits: {family: learning, x: commits, laps: false}
  e1-loss-time: {family: learning, y: loss, laps: false, caption: *time-model}
  e1-time-to-target: {family: bars, cost: time, caption: *time-model}
  e2-busy: {family: busy}
  e2-utilisation: {family: utilisation}
  e3-accuracy-passes: {family: learning, x: passes, log_x: true, laps: false}
  e3-loss-drop-per-pass: {family: productivity, per: passes}
  e4-accuracy-bytes: {family: learning, x: bytes, laps: false}
  e4-bytes: {family: bytes}
  e5-engagements: {family: engagements}
  variance: {family: variance}
  commit-rules: {family: commit_rules}
