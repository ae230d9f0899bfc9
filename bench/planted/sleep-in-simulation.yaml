about: The simulation sleeps for 0.05 s whenever its clock moves.
world: sim
wait: true
edits:
  - file: flame/runtime/simulation.py
    old: "self._now, _, _, node, entry = heappop(self._heap)"
    new: "__import__('time').sleep(0.05); self._now, _, _, node, entry = heappop(self._heap)"
cause: [simulation slept]
