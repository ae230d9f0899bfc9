about: The real server takes 2 s more for each commit.
world: real
wait: true
edits:
  - file: flame/roles/global_model.py
    new: |
      import time

      _commit = GlobalModel.commit
      GlobalModel.commit = lambda *given: time.sleep(2) or _commit(*given)
cause: ["server works .* for each round"]
