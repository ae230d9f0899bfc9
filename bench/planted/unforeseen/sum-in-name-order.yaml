about: The real server adds updates up in the order of their clients' names, which changes last bits.
world: real
edits:
  - file: flame/roles/global_model.py
    old: "method.merge(pool, self.memory, server)"
    new: "method.merge(sorted(pool, key=lambda each: each.row.node), self.memory, server)"
cause: ["rounding|last (bit|digit)|order", "\\bsum|\\bmean\\b|merg|aggregat(e|ion)"]
condition:
  baseline: fedavg
  concurrency: 3
  availability: {}
  commit: [{type: agg_goal}]
  method: {type: local_sgd, steps: 1}
  # With rising delays, updates would arrive in the order of names anyway.
  delays: {values: [1.8, 1.5, 1.5, 1.2, 0.9, 0.9, 0.75, 0.75, 0.6, 0.45]}
