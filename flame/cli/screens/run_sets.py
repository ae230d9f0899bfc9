"""`flame run` without a name: lists the experiments and the sweeps."""

from pathlib import Path

from rich.text import Text

from flame.cli import consoles
from flame.cli.consoles import REFUSED
from flame.config.experiments import load, shipped

FIRST = ("toy", "local", "images-smoke", "fashion-mnist", "demo")
"""The experiments of flame that a newcomer needs."""


def list_run_sets(experiments: Path | None, *, verbose: bool) -> int:
    """Print the user's experiments and sweeps, and a few of flame's, or with `verbose` all.

    Nothing is run, so the exit code says "refused".
    """
    registry, err = load(experiments), consoles.err()
    known = registry.run_sets
    own = [name for name, each in known.items() if each is not shipped().run_sets.get(name)]
    first = [name for name in FIRST if name not in own]
    others = [name for name in known if name not in (*own, *first)]

    def described(names: list[str]) -> dict[str, str]:
        return {name: known[name].about or ", ".join(known[name].baselines) for name in names}

    groups = {
        "Your own": described(own),
        "To begin with": described(first),
        "Studies and checks": described(others) if verbose else {},
        "For `flame sweep`": {
            name: sweep.about or f"{', '.join(sweep.fields)} on `{sweep.run_set}`"
            for name, sweep in registry.sweeps.items()
            if verbose or sweep is not shipped().sweeps.get(name)
        },
    }
    rows: list[list[Text | str]] = []
    for title, abouts in groups.items():
        if abouts:
            rows.append([Text(f"\n{title}" if rows else title, "bold"), ""])
            rows += [[f"  {name}", about] for name, about in abouts.items()]
    table = consoles.table(err, ("experiment", "about"), rows, (), folded="about")
    table.show_header = False
    err.print(table)
    rest = f"`flame run --verbose` lists {len(others)} more, and flame's sweeps"
    further = "`flame conditions` lists baselines" if verbose else rest
    err.print(f"hint: flame run {(own or first)[0]} --mode both; {further}")
    return REFUSED
