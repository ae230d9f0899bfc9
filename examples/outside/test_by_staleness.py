"""The gate of by_staleness.py. In this folder: `pytest`."""

from flame.config.experiments import load


def test_the_concurrency_moves_alike_in_both_worlds(parity_ladder):
    (found,) = load().resolve("dynamic-c")
    report = parity_ladder(found.condition, real={"wait": False, "workers": 1})
    # Two runs also agree if the rule never acts.
    for run in report.pair.runs:
        changes = run.frame("agg_round").sort("cycle")["concurrency"].diff()
        assert changes.min() < 0 < changes.max()
