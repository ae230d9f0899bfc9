about: The real server keeps its cached payloads after a commit, so clients get old weights.
world: real
edits:
  - file: flame/roles/global_model.py
    old: "at.model_version + 1\n        self._made.clear()"
    new: "at.model_version + 1"
cause: ["weights|model|payload", "\\bold|stale|earlier|previous|outdated|version 0"]
condition:
  baseline: fedavg
  concurrency: 3
  availability: {}
  commit: [{type: agg_goal}]
  method: {type: local_sgd, steps: 1}
  payload: {down: always_full}
