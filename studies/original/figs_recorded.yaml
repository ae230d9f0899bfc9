# flame's saved curves with the points that the original has recorded: `flame figs studies/original/figs_recorded.yaml`.
#
#   flame export curve RUNS --out studies/original/recorded     renews the curves
#
# The points are from github.com/dhruvsgarg/flame (Apache-2.0); README.md names their files.

target: 0.8

arms:
  fwdllm-attended: {dirs: ["recorded/*_recorded-fwdllm_fwdllm_paper_n100_*"], look: fwdllm-attended}
  fwdllm-masked: {dirs: ["recorded/*_recorded-fwdllm-masked_fwdllm_paper_n100_*"], look: fwdllm-masked}
  fluxtune-attended: {dirs: ["recorded/*_recorded-fluxtune_fluxtune_annealed_n100_*"], look: fluxtune-attended}
  fluxtune-masked: {dirs: ["recorded/*_recorded-fluxtune-masked_fluxtune_annealed_n100_*"], look: fluxtune-masked}
  sync-seed-2: {dirs: ["recorded/*_recorded-fluxtune-sync_fluxtune_sync_n100_s2_*"], look: sync-seed-2}
  sync-seed-3: {dirs: ["recorded/*_recorded-fluxtune-sync_fluxtune_sync_n100_s3_*"], look: sync-seed-3}

looks:
  fwdllm-attended: {name: FwdLLM, colour: "#0072B2", line: "-", marker: .}
  fwdllm-masked: {name: "FwdLLM, masked", colour: "#56B4E9", line: ":", marker: .}
  fluxtune-attended: {name: FluxTune, colour: "#D55E00", line: "-", marker: .}
  fluxtune-masked: {name: "FluxTune, masked", colour: "#E69F00", line: ":", marker: .}
  sync-seed-2: {name: "synchronous FluxTune, seed 2", colour: "#CC79A7", line: "--", marker: .}
  sync-seed-3: {name: "synchronous FluxTune, seed 3", colour: "#009E73", line: "-", marker: .}

figures:
  recorded-time: &curves
    family: learning
    arms: [fwdllm-attended, fluxtune-attended]
    mixed: true
    log_x: true
    laps: false
    marks: false
    published:
      FwdLLM, original (n=1): {file: recorded/fwdllm.csv, y: score}
      FluxTune, original (n=1): {file: recorded/fluxtune.csv, y: score}
  recorded-commits:
    <<: *curves
    arms: [fwdllm-attended, fwdllm-masked, fluxtune-attended, fluxtune-masked]
    x: commits
    log_x: false
  recorded-sync:
    <<: *curves
    arms: [sync-seed-2, sync-seed-3]
    log_x: false
    published:
      as recorded: {file: recorded/fluxtune-sync.csv, y: score}
