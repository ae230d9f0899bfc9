"""Settings under which updates arrive in another order if their sizes change."""

UNEVEN = {
    "task": {"type": "toy", "features": 4, "samples": 24},
    "baseline": "fedavg",
    "clients": 20,
    "buffer_size": 4,
    "concurrency": 4,
    "stop": {"cycles": 8},
    "eval": {"every": 0},
    "delays": {"values": [1, 5, 2, 3]},
    "network": {"down_mbit": 20, "up_mbit": [0.0001, 0.0003, 5, 0.0002, 20]},
}
