# What made the saved curves. Each curve file also has its settings, its code and its host.
# `flame figs` warns that these differ.

recorded:
  # All their settings say `int16`. That gains nothing on the Xeon, so flame used `plain` there.
  FwdLLM, seed 1: {release: 0.8.0, kernels: int16 on an AMD EPYC}
  FwdLLM, seeds 2 and 3, and both masked curves:
    commit: 82edabbb
    kernels: int16 on the EPYC
    repeated: Release 0.8.0 gives FwdLLM's seed 2 the same loss and norm at commit 10.
  FluxTune: {release: 0.8.0, kernels: "plain on a Xeon until commit 106, then int16 on the EPYC", cpu_hours: 9.5}
  synchronous FluxTune: {release: 0.8.0, kernels: plain on the Xeon}

curves:
  FluxTune: {commit: 2110aa2a, kernels: int16}
  FwdLLM and FwdLLM++:
    release: between 0.4 and 0.5
    kernels: bfloat16 on the EPYC
    repeated: >-
      With `plain` on the Xeon, release 0.8.0 gives FwdLLM the same uploads, time, bytes and accuracy at
      commit 10, and a loss of 1.3868882 for 1.3868876. With `float32` on the Xeon, commit 3e7fd028 gives
      FwdLLM++ the same uploads, time and bytes, an accuracy of 0.392 for 0.391, and a loss of 1.36258 for 1.36264.
    command: >-
      flame run original-cpu --only fwdllm,fwdllm_plus --set stop.commits=10 --set eval.initial=false
      --set method.estimator.compare_every=0

ablation:
  commit: 3e7fd028
  kernels: float32 on the Xeon
  cpu_hours: 1.6
  command: >-
    flame run original-ablation-small --set stop.runtime_s=5600 --set stop.cpu_s=null --set eval.initial=false
