about: A real client's random numbers depend on how much it has computed before.
world: real
edits:
  - file: flame/roles/client.py
    old: "Key(config.seed, node,"
    new: "Key(config.seed + self._passes, node,"
cause: ["`request.seed`"]
