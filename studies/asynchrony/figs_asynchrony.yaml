# Rounds against asynchrony, in docs/validation.md: `flame figs studies/asynchrony/figs_asynchrony.yaml --yes`.

runs: ../../runs
target: 0.85

arms:  # the noisiest curve comes first, so that it lies beneath the others
  fedasync: {run_set: asynchrony}
  fedbuff: {run_set: asynchrony}
  oort: {run_set: asynchrony}
  fedavg: {run_set: asynchrony}

looks:
  fedasync: {name: FedAsync, colour: "#56B4E9", line: "-", marker: o}

figures:
  asynchrony-time: {family: learning, x: time, mixed: true}
  asynchrony-uploads: {family: learning, x: uploads, mixed: true}
