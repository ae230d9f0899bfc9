# Label words against a fresh head. These names work in every folder, after `flame data prepare sst2`.

run_sets:
  # Rates and FwdLLM's cap are those with the lowest last validation loss in the sweeps below.
  label-words: &words
    about: FwdLLM, FluxTune and backpropagation tune RoBERTa's rows of two label words on SST-2
    task:
      type: text
      data: sst2
      model: FacebookAI/roberta-base
      padding: minimal
      template: "{text} It was {label}."
      label_words: {negative: terrible, positive: great}
    partition: {type: niid_label, alpha: 1.0}
    method: {max_bins: 3}
    kernels: int16
    clients: 32
    buffer_size: 4
    concurrency: 4
    # The seconds of a pass on each phone that can hold the model: `flame hardware price label-words-phones`.
    delays:
      values: [9.69, 5.22, 3.62, 2.31, 2.43, 1.3, 1.83, 1.09]
      per_pass: {batch_size: 8, backward: 0.001}
    network: {seconds: 0.05, down_mbit: 10, up_mbit: 10}
    eval: {initial: true, rows: 500, batch_size: 125}
    stop: {runtime_s: 14400, rounds: 300, stall: null}
    baselines: [fwdllm_paper, fluxtune, backprop]
    override:
      fwdllm_paper:
        method: &slopes {estimator: from_gradient}
        commit: &capped [{type: variance, threshold: 0.3}, {type: cap, max: 6}]
        server_opt: {lr: 0.003}
      fluxtune: &fluxtune {method: *slopes, concurrency: 12, server_opt: {lr: 0.003}}
      backprop: {server_opt: {lr: 0.01}}
    seeds: [1, 2, 3]

  fresh-head:
    <<: *words
    about: The experiment `label-words` without a prompt, and with a head of zeros
    task: &unprompted {type: text, data: sst2, model: FacebookAI/roberta-base, padding: minimal}
    override:
      fwdllm_paper: {method: *slopes, server_opt: {lr: 0.01}}
      fluxtune: {<<: *fluxtune, server_opt: {lr: 0.01}}
      backprop: {server_opt: {lr: 0.01}}

  label-words-phones:
    <<: *words
    about: The experiment `label-words` with its work counted and priced on phones
    delays: {}
    hardware: phones

  label-words-validated: &validated
    <<: *words
    about: The condition of `label-words` with FwdLLM's own cap, scored on validation rows
    eval: {rows: 8, validation: 0.05, batch_size: 512}
    override: {fwdllm_paper: {method: *slopes}, fluxtune: *fluxtune}
    seeds: [0]

  fresh-head-validated:
    <<: *validated
    about: The condition of `fresh-head` with FwdLLM's own cap, scored on validation rows
    task: *unprompted

sweeps:
  label-words-rates:
    about: Tunes the learning rates of `label-words`
    run_set: label-words-validated
    grid: {server_opt.lr: [0.001, 0.003, 0.01, 0.03]}

  fresh-head-rates:
    about: Tunes the learning rates of `fresh-head`
    run_set: fresh-head-validated
    grid: {server_opt.lr: [0.003, 0.01, 0.03, 0.1, 0.3]}

  # With its own cap of 60 cycles, FwdLLM makes only about twenty commits here.
  label-words-cap:
    about: Tunes FwdLLM with a cap of 6 cycles for `label-words`
    run_set: label-words-validated
    only: [fwdllm_paper]
    grid: {server_opt.lr: [0.0003, 0.001, 0.003, 0.01], commit: [*capped]}

  fresh-head-cap:
    about: Tunes FwdLLM with a cap of 6 cycles for `fresh-head`
    run_set: fresh-head-validated
    only: [fwdllm_paper]
    grid: {server_opt.lr: [0.003, 0.01, 0.03], commit: [*capped]}
