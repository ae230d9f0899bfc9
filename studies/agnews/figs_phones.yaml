# The five experiments on AG News under a phone trace: `flame run phones --mode sim`.

runs: ../../runs
target: 0.84

arms:
  fwdllm_plus: {run_set: phones}
  fluxtune: {run_set: phones}
  fluxtune_stable: {run_set: phones}

figures:
  accuracy-time: {family: learning, x: time, laps: false}
  loss-time: {family: learning, x: time, y: loss, laps: false}
  time-to-target: {family: bars, cost: time}
  utilisation: {family: utilisation}
  busy: {family: busy}
  loss-drop-per-pass: {family: productivity, per: passes}
  loss-drop-per-gb: {family: productivity, per: gb}
  loss-drop-per-hour: {family: productivity, per: compute_h}
  bytes: {family: bytes}
  engagements: {family: engagements}
  sessions: {family: sessions, arms: [fluxtune_stable]}
  uploads-per-session: {family: sessions, of: uploads}
  variance: {family: variance, least: 2}
