about: The simulation can select a client whose update still waits for its cycle to close.
world: sim
edits:
  - file: flame/roles/roster.py
    old: 'self._note("take", row.node)'
    new: 'self._note("take", row.node); member.row = None; self.free.add(row.node)'
  - file: flame/roles/roster.py
    old: 'self._release(self.taken.pop(row_id), "close")'
    new: 'row = self.taken.pop(row_id); self.in_flight -= not row.owed; self._note("close", row.node)'
cause: ["busy|while id \\d+ .* was open"]
