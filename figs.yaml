# FwdLLM, FwdLLM++ and FluxTune on Reuters news: `expt_scripts/make_paper_figs.py figs.yaml`, or `flame figs`.
# Time has a price for every pass; studies/comparison/README.md also has the original's delays.
# It offers to make the runs that are missing. Every key: docs/reference/settings.md#figsyaml.

runs: runs
target: 0.8
window: 2

arms:
  fwdllm: {run_set: comparison}
  fwdllm_plus: {run_set: comparison}
  fluxtune: {run_set: comparison}
  # FluxTune's optimizations, under a stricter gate: studies/optimizations/README.md.
  fluxtune_r1: {run_set: optimizations}
  fluxtune_r2: {run_set: optimizations}
  fluxtune_r3: {run_set: optimizations}
  fluxtune_r4: {run_set: optimizations, baseline: fluxtune, look: fluxtune, label: R4}
  fluxtune_resend: {run_set: optimizations, label: R4 with resends}

looks:
  fluxtune: {own: true}

figures:
  main: {family: row, panels: [accuracy-time, loss-time, time-to-target]}
  accuracy-time: {family: learning, arms: &systems [fwdllm, fwdllm_plus, fluxtune], x: time, laps: false, caption: &time-model Time has a price for every pass}
  accuracy-passes: {family: learning, arms: *systems, x: passes, log_x: true, laps: false}
  loss-time: {family: learning, arms: *systems, x: time, y: loss, laps: false, caption: *time-model}
  time-to-target: {family: bars, arms: *systems, cost: time, versus: fwdllm, caption: *time-model}
  passes-to-target: {family: bars, arms: *systems, cost: passes, versus: fwdllm}
  bytes-to-target: {family: bars, arms: *systems, cost: bytes, versus: fwdllm}
  utilisation: {family: utilisation, arms: *systems}
  busy: {family: busy, arms: *systems}
  bytes: {family: bytes, arms: *systems}
  engagements: {family: engagements, arms: *systems}
  participation: {family: participation, arms: *systems}
  variance: {family: variance, arms: *systems}
  commit-rules: {family: commit_rules, arms: *systems}

  optimizations-time:
    family: ablation
    arms: &r1-to-r4 [fluxtune_r1, fluxtune_r2, fluxtune_r3, fluxtune_r4]
    parts: [plateau, grad_aware]
    measure: time
    target: &late-target 0.87
    caption: All have the cap. Time has a price for every pass
  optimizations-bytes:
    family: bars
    arms: [fluxtune_r1, fluxtune_r2, fluxtune_r3, fluxtune_r4, fluxtune_resend]
    cost: bytes
    target: *late-target
    versus: fluxtune_resend
    caption: All but the last suppress resends
  optimizations-commit-rules: {family: commit_rules, arms: *r1-to-r4}
