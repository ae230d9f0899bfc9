# FwdLLM, FwdLLM++ and FluxTune on Reuters news: `expt_scripts/make_paper_figs.py figs.yaml`, or `flame figs`.
# Time has a price for every pass; docs/fluxtune.md#two-time-models also has the original's delays.
# It offers to make the runs that are missing. Every key: docs/reference/settings.md#figsyaml.

runs: runs
target: 0.8

arms:
  fwdllm: {run_set: comparison}
  fwdllm_plus: {run_set: comparison}
  fluxtune: {run_set: comparison}

looks:
  fluxtune: {own: true}

figures:
  accuracy-time: {family: learning, x: time, laps: false, caption: &time-model Time has a price for every pass}
  accuracy-passes: {family: learning, x: passes, log_x: true, laps: false}
  loss-time: {family: learning, x: time, y: loss, laps: false, caption: *time-model}
  time-to-target: {family: bars, cost: time, caption: *time-model}
  passes-to-target: {family: bars, cost: passes}
  bytes-to-target: {family: bars, cost: bytes}
  utilisation: {family: utilisation}
  busy: {family: busy}
  loss-drop-per-pass: {family: productivity, per: passes}
  loss-drop-per-gb: {family: productivity, per: gb}
  bytes: {family: bytes}
  engagements: {family: engagements}
  variance: {family: variance}
  commit-rules: {family: commit_rules}
