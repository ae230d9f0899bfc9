about: The real server forgets which weights a client holds, and sends them before every job.
world: real
edits:
  - file: flame/real/transport/session.py
    old: "self._holds[node] = assign.version"
    new: "self._holds[node] = None"
cause: ["weights or jobs were sent again"]
