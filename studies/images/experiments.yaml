# A CNN on Fashion-MNIST. These names work in every folder.

run_sets:
  # The rates are the best of those that the sweeps images-rates, images-async-rates and images-adamw-rates try, on seed 4.
  images:
    about: FedAvg, Oort, SCAFFOLD and DiLoCo on 100 unequal phones; needs the data set Fashion-MNIST
    task: {type: "examples/async_cifar10/pictures.py:Cnn", data: fashion-mnist}
    partition: {type: dirichlet, alpha: 0.5}
    method: {lr: 0.1, epochs: 2, batch_size: 32}
    clients: 100
    buffer_size: 20
    concurrency: 20
    delays: {lognormal: {}, factor: 20}
    stop: {accepts: 800}
    baselines: [fedavg, oort, scaffold, diloco]
    override:
      diloco: {method: {lr: 0.001}, server_opt: {lr: 0.3}}
    seeds: [1, 2, 3]

  # `fedbuff` replaces a device as soon as its update has come, `felix` when that is committed.
  images-async:
    about: The experiment `images` with the asynchronous algorithms FedBuff and Felix
    task: {type: "examples/async_cifar10/pictures.py:Cnn", data: fashion-mnist}
    partition: {type: dirichlet, alpha: 0.5}
    method: {lr: 0.1, epochs: 2, batch_size: 32}
    clients: 100
    buffer_size: 5
    concurrency: 20
    delays: {lognormal: {}, factor: 20}
    eval: {every: 4}
    stop: {accepts: 800}
    baselines: [fedbuff, felix]
    seeds: [1, 2, 3]

  images-pooled:
    about: Centralised training on the data of `images`, as an upper bound for its accuracy
    task: {type: "examples/async_cifar10/pictures.py:Cnn", data: fashion-mnist}
    partition: uniform
    method: {lr: 0.1, steps: 760, batch_size: 32}
    clients: 1
    buffer_size: 1
    concurrency: 1
    delays: {values: [0.05]}
    stop: {rounds: 40}
    baselines: [fedavg]
    seeds: [1, 2, 3]

  niid-bench:
    about: The setting of NIID-Bench on Fashion-MNIST; flame's results weren't compared with the paper's
    task: {type: "examples/async_cifar10/pictures.py:Cnn", data: fashion-mnist}
    partition: {type: dirichlet, alpha: 0.5}
    method: {lr: 0.01, epochs: 10, batch_size: 64, optimizer: {momentum: 0.9, weight_decay: 1.0e-5}}
    clients: 10
    buffer_size: 10
    concurrency: 10
    delays: {values: [0.01]}
    eval: {every: 5}
    stop: {rounds: 25}
    baselines: [fedavg, fedprox, scaffold, fednova]
    override:
      fedprox: {method: {mu: 0.01}}
    seeds: [1]

sweeps:
  images-rates:
    about: Tunes FedAvg's learning rate for `images`
    run_set: images
    only: [fedavg]
    seeds: [4]
    grid: {method.lr: [0.03, 0.1, 0.3]}

  images-async-rates:
    about: Tunes FedBuff's learning rate for `images-async`
    run_set: images-async
    only: [fedbuff]
    seeds: [4]
    grid: {method.lr: [0.03, 0.1, 0.3]}

  images-adamw-rates:
    about: Tunes DiLoCo's learning rates of clients and server for `images`
    run_set: images
    only: [diloco]
    seeds: [4]
    list:
      - {method.lr: 0.001, server_opt.lr: 0.1}
      - {method.lr: 0.001, server_opt.lr: 0.3}
      - {method.lr: 0.0003, server_opt.lr: 0.3}

  niid-partitions:
    about: Runs `niid-bench` with three partitions of NIID-Bench's table
    run_set: niid-bench
    list:
      - {partition: {type: uniform}, stop: {rounds: 10}}
      - {partition: {type: dirichlet, alpha: 0.5}, stop: {rounds: 10}}
      - {partition: {type: labels, per_client: 2}, stop: {rounds: 25}}
