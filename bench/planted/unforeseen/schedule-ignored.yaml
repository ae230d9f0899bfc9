about: A real worker ignores the schedule of the learning rate.
world: real
in_replay: true
edits:
  - file: flame/real/processes/entry_points.py
    old: "        stop = serve(spec, name, life, nodes, learner,"
    new: |2-
              constant = spec.condition.method.model_copy(update={"lr_schedule": None})
              learner = learner.with_method(constant)
              stop = serve(spec, name, life, nodes, learner,
cause: ["\\blr\\b|lr_schedule|learning rate"]
condition:
  baseline: fedavg
  concurrency: 3
  availability: {}
  commit: [{type: agg_goal}]
  method: {type: local_sgd, steps: 1, lr_schedule: {type: cosine, rounds: 14}}
