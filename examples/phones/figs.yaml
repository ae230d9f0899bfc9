# The energy of the study in README.md, from runs that were made at the root of a clone.

runs: ../../runs
target: 0.8

arms:
  fedavg_head: {run_set: little-memory}
  fedavg_lora: {run_set: little-memory}
  fedavg_adapter: {run_set: little-memory}
  fedavg_lora_32: {run_set: little-memory}
  fwdllm_8x: {run_set: little-memory}
  fwdllm: {run_set: little-memory}
  scalars: {run_set: little-memory}
  scalars_8x: {run_set: little-memory}

looks:
  fedavg_head: {name: only the head, colour: "#000000", line: "-.", marker: v}
  fedavg_lora: {name: LoRA, colour: "#0072B2", line: "-", marker: o}
  fedavg_adapter: {name: adapters, colour: "#009E73", line: "--", marker: s}
  fedavg_lora_32: {name: "LoRA, batch 32", colour: "#56B4E9", line: ":", marker: D}
  scalars: {name: "slopes only"}
  fwdllm_8x: {name: "FwdLLM, 8x", colour: "#E69F00", line: "--", marker: P}
  scalars_8x: {name: "slopes only, 8x", colour: "#999999", line: ":", marker: X}

figures:
  energy: {family: bars, cost: joules, mixed: true}
