about: The real server takes 0.4 s more for each commit.
world: real
wait: true
edits:
  - file: flame/roles/global_model.py
    new: |
      import time

      _commit = GlobalModel.commit
      GlobalModel.commit = lambda *given: time.sleep(0.4) or _commit(*given)
cause: ["server works .* for each round"]
condition:
  baseline: fwdllm
  concurrency: 3
  delays: {values: [0.3]}
  commit: [{type: cap, max: 1}]
  availability: {}
  stop: {runtime_s: 63}
