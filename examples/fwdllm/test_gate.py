"""A gate for FwdLLM, FwdLLM++ and FluxTune. Copy it, and add a row for your own variant.

Each system runs simulated and for real. Its test fails if the runs differ, if something that is
switched on never acted, or if the result isn't that of its pin, such as fluxtune.pin. After a
change that you meant, `pytest --parity-pin` renews the pins. The fixture `parity_ladder` comes with
flame.
"""

from pathlib import Path

import pytest

SHARED = {
    "task": "toy",
    "trainers": 8,
    "goal": 3,
    "delays": {"values": [1, 2, 3, 5]},
    "stop": {"commits": 5},
}
# The published rules take up to sixty cycles for a commit. With these, each rule soon makes one.
SYNCHRONOUS = {
    "concurrency": 3,
    "commit": [{"type": "variance", "threshold": 0.6}, {"type": "cap", "max": 2}],
}
ASYNCHRONOUS = {
    "concurrency": 6,
    "stop": {"commits": 7},
    "commit": [
        {"type": "variance", "threshold": 1.05},
        {"type": "plateau", "patience": 1, "eps": 0.25},
        {"type": "cap", "max": 3},
    ],
}
# A mechanism that is named also fails the test if somebody switches it off.
SYSTEMS = {
    "fwdllm": (SYNCHRONOUS, ["all"]),
    "fwdllm_plus": (SYNCHRONOUS, ["all"]),
    "fluxtune": (ASYNCHRONOUS, ["all", "suppressed_resends", "plateau", "grad_aware"]),
}


@pytest.mark.parametrize("baseline", SYSTEMS)
def test_both_worlds_agree(parity_ladder, baseline):
    settings, required = SYSTEMS[baseline]
    condition = {"baseline": baseline, **SHARED, **settings}
    # Without waits for the modelled delays, no machine is too slow.
    real = {"wait": False, "workers": 1}
    pin = Path(__file__).with_name(f"{baseline}.pin")
    parity_ladder(condition, real=real, require=required, pinned=pin)
