# Four ways to train without backpropagation: `flame run zeroth-order`, then `flame figs studies/zeroth-order/figs_zeroth_order.yaml`.

runs: ../../runs

arms:
  fwdllm: {run_set: zeroth-order}
  fluxtune: {run_set: zeroth-order}
  fedkseed: {run_set: zeroth-order}
  decomfl: {run_set: zeroth-order}

figures:
  accuracy-bytes: {family: learning, x: bytes, log_x: true, laps: false, marks: false}
  accuracy-time: {family: learning, x: time, laps: false, marks: false}
