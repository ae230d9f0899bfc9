# One figure of each family on the toy, in seconds: `flame figs studies/toy/figs_toy.yaml --yes`.

runs: ../../runs
target: 0.6

arms:
  fwdllm_plus: {run_set: family}
  fluxtune: {run_set: family}
  fluxtune_stable: {run_set: family}
  fedbuff: {run_set: family}

figures:
  accuracy-time: {family: learning, x: time}
  accuracy-passes: {family: learning, x: passes}
  loss-time: {family: learning, x: time, y: loss}
  time-to-target: {family: bars, cost: time}
  passes-to-target: {family: bars, cost: passes}
  bytes-to-target: {family: bars, cost: bytes}
  utilisation: {family: utilisation}
  busy: {family: busy}
  loss-drop-per-pass: {family: productivity, per: passes}
  loss-drop-per-gb: {family: productivity, per: gb}
  loss-drop-per-hour: {family: productivity, per: compute_h}
  bytes: {family: bytes}
  engagements: {family: engagements}
  commit-rules: {family: commit_rules}
  sessions: {family: sessions, arms: [fluxtune_stable]}
  uploads-per-session: {family: sessions, of: uploads}
  variance: {family: variance, least: 2, arms: [fwdllm_plus, fluxtune, fluxtune_stable]}
