about: Simulated uploads travel at the bandwidth of downloads.
world: sim
edits:
  - file: flame/roles/timing/job_times.py
    old: "else network.up(size))"
    new: "else network.down(size))"
cause: ["up_mbit|upload|uplink", "link|bandwidth|\\bnetwork\\b|transfer"]
condition:
  network: {down_mbit: 0.2, up_mbit: 0.02}
