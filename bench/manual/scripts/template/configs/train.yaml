defaults: [{model: dense}, _self_]
seed: 1
world: sim
width: 16
output: ${hydra:runtime.output_dir}
runs: ${hydra:runtime.cwd}/runs/${world}
data: {_target_: lab.data.Digits}
flame:
  seed: ${seed}
  method: {type: fedavg, lr: 0.01, optimizer: {type: Adam, betas: [0.8, 0.9]}}
  clients: 4
  buffer_size: 2
  concurrency: 2
  stop: {rounds: 2}
hydra: {job: {chdir: true}}
