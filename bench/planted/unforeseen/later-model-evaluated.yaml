about: The simulator evaluates the model that it has when the evaluation ends, which is a later one.
world: sim
in_replay: true
edits:
  - file: flame/runtime/simulation.py
    old: "        job.ticket = job.ticket or"
    new: |2-
              if type(job.task).__name__ == "Evaluate":
                  weights = dict(self._server.model.weights)
                  job = Computation(job.number, replace(job.task, weights=weights), None)
              job.ticket = job.ticket or
cause: ["evaluat", "later|newer|weights|other (model|version)"]
condition:
  eval: {rows: 128, seconds: 2.0}
