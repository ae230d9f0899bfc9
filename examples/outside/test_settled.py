"""The gate of settled.py. In this folder: `pytest`."""

from settled import two_closes

from flame.config.experiments import load


def test_the_rule_commits_alike_in_both_worlds(parity_ladder):
    (found,) = load().resolve("settling", only=["settled"], seeds=[1])
    parity_ladder(
        found.condition,
        real={"wait": False, "workers": 1},
        require=["own_rule", "server_settled"],
        rungs=[two_closes],
    )
