"""The files of devices, weights and secrets that random conditions name."""

import json
from pathlib import Path
from random import Random

import numpy as np
from safetensors.numpy import save_file

DEVICES = 9
LAP_S = 20_000


def write_files(folder: Path) -> Path:
    """Write the same files every time. Returns their folder."""
    rng, numbers = Random("files"), [str(number) for number in range(1, DEVICES + 1)]
    contents = {
        "capacities.json": {
            name: {"computation": rng.randint(1, 8), "communication": rng.randint(20, 200)}
            for name in numbers
        },
        "few-delays.json": [0.1, 0.25, 0.15],
        "scores.json": [
            {"CPU_F_AI_Score": str(score), "other": str(4000 - score)}
            for score in (500, 1000, 1500, 3000)
        ],
        "intervals.json": {name: _intervals(rng) for name in numbers},
        "phones.json": {"clients": {name: _phone(rng) for name in numbers[:4]}},
        "slow.yaml": {"like": "raspberry_pi_5", "devices": [{"speed": 0.005}, {"speed": 0.02}]},
        "secret": "a secret that is long enough for the noise of any run",
    }
    traces = {
        "rates.txt": "0 0.05\n0.2 0\n0.3 0.01\n0.55 0.2\n",
        "packets.txt": "0\n40\n40\n130\n300\n",
        "links/1.txt": "0 0.02\n0.4 0.1\n",
        "links/2.txt": "20\n90\n",
    }
    (folder / "links").mkdir(parents=True, exist_ok=True)
    for name, text in traces.items():
        (folder / name).write_text(text)
    for name, content in contents.items():
        (folder / name).write_text(json.dumps(content))
    weight = np.linspace(-0.5, 0.5, 12).reshape(3, 4)
    save_file({"weight": weight, "bias": np.zeros(3)}, folder / "start.safetensors")
    return folder


def _changes(rng: Random) -> list[int]:
    return sorted(rng.sample(range(400, LAP_S, 50), 16))


def _intervals(rng: Random) -> dict:
    times = [0, *_changes(rng)[1:]]
    return {"active": times[::2], "inactive": times[1::2], "finish_time": LAP_S}


def _phone(rng: Random) -> dict:
    def events(away: list[int]) -> list[list[int]]:
        times = enumerate([0, *_changes(rng)])
        return [[time, rng.choice(away) if turn % 2 else 2] for turn, time in times]

    return {"2st": events([0]), "3st_50": events([0, 1]), "3st_75": events([0, 1, 1])}
