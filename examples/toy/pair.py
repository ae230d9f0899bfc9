"""One condition, for real and simulated, and the proof that both agree.

python pair.py
"""

import flame

condition = flame.Condition(
    task="toy",
    method=flame.LocalSgd(lr=0.1, epochs=2),
    clients=10,
    buffer_size=4,
    concurrency=8,
    loop="async",
    delays={"values": [0.03, 0.05, 0.07, 0.09]},  # seconds of a training step
    stop={"cycles": 20},
)

pair = flame.pair(condition)
print("both agree" if pair.passed else f"failed: {pair.failed}")
print(pair.explain())
print(pair.sim.curve().select("commits", "time_s", "loss", "score"))
