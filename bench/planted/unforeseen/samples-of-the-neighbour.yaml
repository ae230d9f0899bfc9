about: A real worker gives each of its clients the samples of the next one.
world: real
in_replay: true
edits:
  - file: flame/real/processes/entry_points.py
    old: "        stop = serve(spec, name, life, nodes, learner,"
    new: |2-
              shards = [learner.task.rows(node) for node in nodes]
              learner.task._parts = dict(zip(nodes, shards[1:] + shards[:1]))
              stop = serve(spec, name, life, nodes, learner,
cause: ["\\bdata\\b|samples|shard|partition"]
