# The figures of studies/agnews: `expt_scripts/make_paper_figs.py studies/agnews/figs_study.yaml`. They need AG News.

runs: ../../runs
target: 0.75

arms:
  fwdllm: {run_set: study}
  fwdllm_plus: {run_set: study}
  fluxtune: {run_set: study}
  fluxtune_stable: {run_set: study}
  fluxtune_r1: {run_set: study-parts}
  fluxtune_r2: {run_set: study-parts}
  fluxtune_r3: {run_set: study-parts}
  r4: {run_set: study-parts, baseline: fluxtune, look: fluxtune}
  literal: {run_set: study-literal, baseline: fluxtune}

looks:
  literal: {name: central differences, colour: "#000000", line: ":", marker: x}

figures:
  fluxtune-accuracy: {family: learning, laps: false, marks: false, arms: [fwdllm, fwdllm_plus, fluxtune, fluxtune_stable]}
  fluxtune-time: {family: bars, cost: time, arms: [fwdllm, fwdllm_plus, fluxtune, fluxtune_stable]}
  fluxtune-ablation: {family: ablation, parts: [plateau, grad_aware], measure: time, arms: [fluxtune_r1, fluxtune_r2, fluxtune_r3, r4]}
  fluxtune-shortcut: {family: learning, laps: false, marks: false, arms: [r4, literal]}
