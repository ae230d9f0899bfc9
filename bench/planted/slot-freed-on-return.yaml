about: The simulation frees a slot when its update returns, and not when the cycle closes.
world: sim
edits:
  - file: flame/roles/server.py
    new: "frees_slot_at_arrival = lambda condition: True"
  - file: flame/roles/server_parts.py
    new: "frees_slot_at_arrival = lambda condition: True"
  - file: flame/roles/recorder.py
    new: "frees_slot_at_arrival = lambda condition: True"
cause: [slot, refill]
condition: {refill: at_close}  # FluxTune frees slots at arrival anyway
