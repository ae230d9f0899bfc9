"""Custom rungs: `flame parity --rung my_rungs:fairness` adds a user's own check to the ladder.

A custom rung is declared like any other. It runs last, so it can depend on every built-in rung and
on the custom rungs before it.
"""

from collections.abc import Sequence

from flame.errors import ConfigError, nearest
from flame.policies.plugins import import_from
from flame.policies.setting_aliases import original_hint
from parity.ladder import Ladder
from parity.rung import Rung

ALIASES = {"residence": ["single_assignment"], "clock-rate": ["throughput", "sim_rate"]}
"""The names that the original FluxTune has for some rungs."""


class CustomRungError(Exception):
    """A rung can't be loaded. str() gives the reason and the remedy."""


def with_custom_rungs(ladder: Ladder, named: Sequence[str]) -> Ladder:
    """Return `ladder` with the custom rungs among `named` appended.

    named: names or codes of built-in rungs, and `module:name` of custom ones.

    Raises CustomRungError for an unknown name, and for a custom rung that can't be loaded.
    """
    custom = [_import_rung(name) for name in named if ":" in name]
    for name in named:
        if ":" not in name and ladder.find(name) is None:
            known = [*ALIASES, *(rung.name for rung in ladder.rungs)]
            hint = original_hint("rung", name) or (
                f"{nearest(name, known)}docs/reference/rungs.md lists the rungs; write one of your"
                " own as MODULE:NAME, such as `my_rungs:fairness`"
            )
            raise CustomRungError(f"--rung: unknown rung `{name}`\nhint: {hint}")
    if not custom:
        return ladder
    try:
        return Ladder([*ladder.rungs, *custom])
    except ValueError as error:
        raise CustomRungError(
            f"--rung {' '.join(named)}: {error}\nhint: docs/reference/rungs.md lists the rungs,"
            " with their ids"
        ) from None


def with_rungs(ladder: Ladder, rungs: Sequence[Rung]) -> Ladder:
    """Return `ladder` with those of the argument `rungs` appended. Raises ConfigError."""
    if not isinstance(rungs, Sequence) or not all(isinstance(each, Rung) for each in rungs):
        remedy = "decorate each function with `parity.rung.rung`, and write `rungs=[my_check]`"
        raise ConfigError("`rungs` isn't a list of rungs", remedy)
    try:
        return Ladder([*ladder.rungs, *rungs]) if rungs else ladder
    except ValueError as error:
        raise ConfigError(f"`rungs`: {error}", "docs/reference/rungs.md lists flame's") from None


def _import_rung(where: str) -> Rung:
    if not all(where.rpartition(":")):
        raise CustomRungError(
            f"--rung: `{where}` is incomplete\nhint: write it as MODULE:NAME, such as"
            " `my_rungs:fairness`"
        )
    try:
        module, name = import_from(where)
    except ValueError as error:
        raise CustomRungError(f"--rung {error}") from None
    found = getattr(module, name, None)
    if isinstance(found, Rung):
        return found
    known = [each for each, value in vars(module).items() if isinstance(value, Rung)]
    what = "isn't a rung" if found is not None else "doesn't exist"
    raise CustomRungError(
        f"--rung `{where}` {what}\nhint: {nearest(name, known)}decorate the function with"
        " `parity.rung.rung`"
    )
