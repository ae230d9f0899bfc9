# FedAvg against others on Fashion-MNIST: `flame run images --mode sim`, `images-async`, `images-pooled`.

runs: ../../runs
target: 0.8

arms:
  fedavg: {run_set: images}
  oort: {run_set: images}
  diloco: {run_set: images}
  fedbuff: {run_set: images-async}
  pooled: {run_set: images-pooled, baseline: fedavg, look: pooled}

looks:
  pooled: {name: one machine, colour: "#7f7f7f", line: ":", marker: x}

figures:
  accuracy-time: {family: learning, x: time, arms: [fedavg, oort, diloco, fedbuff], mixed: true, laps: false}
  accuracy-uploads: {family: learning, x: uploads, arms: [fedavg, oort, diloco, fedbuff], mixed: true, laps: false}
  time-to-target: {family: bars, cost: time, arms: [fedavg, oort, diloco, fedbuff], mixed: true}
