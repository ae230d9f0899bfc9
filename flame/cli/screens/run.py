"""`flame run`, step by step: resolve the conditions, check them, ask, and run."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from rich.text import Text

from flame.cli import consoles
from flame.cli.consoles import REFUSED
from flame.cli.fluxtune_flags import baseline_named
from flame.cli.screens import after_run_hooks
from flame.config.experiments import load, parse_seeds, shipped
from flame.config.files.sweeps import Point
from flame.config.layers import NOTHING, Patch
from flame.config.world import World
from flame.errors import ConfigError
from flame.launch.preflight import run_flags
from flame.launch.preflight.no_wait_runs import paced
from flame.launch.preflight.run_plan import RunPlan

AS_GIVEN = ("dry_run", "yes", "force", "clean", "lenient", "verbose", "rerun_outdated")
"""The flags that `MakingFlags` has under their own names."""


def from_flags(given: Mapping[str, Any], typed: Collection[str], going_on: str = "") -> int:
    """Run `flame run` with its flags. Returns the exit code.

    given: all flags with their values.
    typed: the flags that were given explicitly.
    going_on: the command that continues after an interruption.

    Raises ConfigError.
    """
    if not (given["run_set"] or given["named"]):
        return list_run_sets(given["experiments"], verbose=given["verbose"])
    fields, carrying = (
        {name: given[name] for name in names} for names in (run_flags.FIELDS, run_flags.CARRYING)
    )
    mode = "real" if given["free"] and "mode" not in typed else given["mode"]
    hooks = after_run_hooks.parse_hooks(given["after"], mode) - (
        set() if given["parity"] else {"parity"}
    )
    planned = partial(
        plan,
        run_flags.one_name(given["run_set"], given["named"]),
        given["experiments"],
        run_flags.names(given["only"]),
        given["seeds"],
        worlds=run_flags.worlds(mode, carrying, typed),
        runs=given["runs"],
    )
    patches = run_flags.patches(fields, given["sets"] or [])
    made = paced(planned, patches, given, typed)

    from flame.cli.screens.confirmation import MakingFlags
    from flame.cli.screens.study import make_runs

    asked = MakingFlags(
        **{name: given[name] for name in AS_GIVEN},
        after=hooks,
        require=_required(given["require"], is_compared=mode == "both" and "parity" in hooks),
        going_on=going_on,
    )
    registry = load(given["experiments"])
    if registry.run_set(made.run_set).tune is None:
        return make_runs([replace(made, resume=given["resume"])], asked, consoles.out()).exit_code

    from flame.cli.screens.tuning import run_tuned

    def at_winners(tuned: Mapping[str, Point]) -> RunPlan:
        return paced(partial(planned, tuned=tuned), patches, given, typed)

    return run_tuned(registry, made, patches, at_winners, asked).exit_code


def _required(names: Sequence[str] | None, *, is_compared: bool) -> Sequence[str]:
    """Check `--require` before anything runs."""
    if not names:
        return ()
    if not is_compared:
        raise ConfigError(
            "`--require` has no effect, since no pair is compared",
            "use `--mode both`, and leave its comparison on",
        )
    from parity.mechanism_coverage import parse_required

    return parse_required(names)


def plan(
    run_set: str,
    experiments: Path | None,
    only: Sequence[str] | None,
    seeds: str | None,
    patches: Sequence[Patch],
    worlds: Sequence[World],
    runs: Path,
    tuned: Mapping[str, Point] = NOTHING,
) -> RunPlan:
    """Resolve what to run, without starting it. Raises ConfigError."""
    wanted = parse_seeds(seeds) if seeds is not None else None
    registry = load(experiments)
    only = only and [baseline_named(name, registry.baselines) for name in only]
    return RunPlan(
        run_set,
        registry.resolve(run_set, only=only, seeds=wanted, patches=patches, tuned=tuned),
        worlds,
        runs,
    )


# ---- `flame run` without a name: lists the experiments and the sweeps.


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
