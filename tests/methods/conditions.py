"""Settings that the tests of several methods use."""

UNRELIABLE = {
    "clients": 8,
    "buffer_size": 2,
    "concurrency": 6,
    "loop": "async",
    "select": "fedbuff",
    "staleness": "exact",
    "delays": {"values": [1, 2, 3, 5, 8, 13, 21, 34]},
    "population": {"joins": {"t6": 100}, "leaves": {"t5": 300}},
    "availability": {"trace": "phone_2st", "time_scale": 6000, "abandon_s": 60_000},
}
"""Updates are refused, late, given up and lost."""
