# flame's saved curves with the points that the original has recorded: `flame figs studies/original/figs_recorded.yaml`.
#
#   flame export curve RUNS --out studies/original/recorded     renews the curves
#
# The points are from github.com/dhruvsgarg/flame (Apache-2.0); README.md names their files.

target: 0.8

arms:
  fwdllm-attended: {dirs: ["recorded/*_recorded-fwdllm_fwdllm_paper_n100_*"], look: fwdllm_paper, label: FwdLLM}
  fwdllm-masked:
    dirs: ["recorded/*_recorded-fwdllm-masked_fwdllm_paper_n100_*"]
    look: fwdllm_plus
    label: FwdLLM, masked
  fluxtune-masked:
    dirs: ["recorded/*_recorded-fluxtune-masked_fluxtune_annealed_n100_*"]
    look: fluxtune_simplified
    label: FluxTune, masked

figures:
  recorded-time: &curves
    family: learning
    mixed: true
    laps: false
    marks: false
    published:
      FwdLLM as recorded: {file: recorded/fwdllm.csv, y: score}
      FluxTune as recorded: {file: recorded/fluxtune.csv, y: score}
  recorded-commits: {<<: *curves, x: commits}
