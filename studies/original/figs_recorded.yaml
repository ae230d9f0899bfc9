# flame's saved curves with the points that the original has recorded: `flame figs studies/original/figs_recorded.yaml`.
#
#   flame export curve RUNS --out studies/original/recorded     renews the curves
#
# The points are from github.com/dhruvsgarg/flame (Apache-2.0); README.md names their files.

target: 0.8

arms:
  fwdllm: {dirs: ["recorded/*_recorded-fwdllm_fwdllm_paper_*"], label: FwdLLM}

figures:
  recorded-time: &curves
    family: learning
    laps: false
    marks: false
    published:
      FwdLLM as recorded: {file: recorded/fwdllm.csv, y: score}
  recorded-commits: {<<: *curves, x: commits}
