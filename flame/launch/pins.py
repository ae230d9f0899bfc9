"""What the fixtures for pytest check besides a pair: pins, and a simulation by itself."""

from math import isclose
from pathlib import Path

import yaml
from pydantic import TypeAdapter, ValidationError

from flame.analysis.pinned_numbers import Numbers
from flame.config.files.yaml_files import read_file
from flame.errors import ConfigError
from flame.policies.server_log import is_logged
from flame.store.rundir import RunDir
from flame.system.durable_files import write_durably
from parity.engine import Options, failing_own_rungs
from parity.explainer.pin_difference import pin_difference
from parity.invariants.laws import LAWS, check_laws
from parity.mechanism_coverage import exercised_by, unmet, without_effect
from parity.pin import RENEW, lines_of, read_pin, shortened, write_pin
from parity.run_pair import BY_RULES, Pair, Run, window_of

MISSING = "`{}` doesn't exist. " + f"{RENEW} writes it; commit it with your test."
AFTER_UPGRADE = "If you have upgraded flame, see the new defaults and corrections in CHANGELOG.md."
IF_MEANT = f"If you meant to change the result, {RENEW} renews the pin."


def why_pin_fails(pin: Path, simulation: Path, rounding: float) -> str | None:
    """Say how a simulation differs from its pin, and what to do; None if the pin holds."""
    if not pin.exists():
        return MISSING.format(pin)
    try:
        run = _opened(simulation)
        found = pin_difference(read_pin(pin), run, rounding)
    except ConfigError as error:
        return f"{error.what}; {error.hint}."
    if found is None:
        return None
    what, *why = found.lines()
    return "\n".join(
        [
            f"The result differs from `{pin}`, first at {run.name_of(found.cycle)}.",
            f"✗ {what}",
            *(f"  {line}" for line in why),
            AFTER_UPGRADE,
            IF_MEANT,
        ]
    )


def renew_pin(pin: Path, simulation: Path) -> None:
    """Write the pin of a simulation."""
    write_pin(pin, lines_of(_opened(simulation)))


def why_numbers_differ(pin: Path, numbers: Numbers, rounding: float) -> str | None:
    """Name the pinned numbers of figures that have changed; None if the pin holds.

    Numbers that the pin doesn't have are left out, since a later flame may derive more.
    """
    if not pin.exists():
        return MISSING.format(pin)
    try:
        pinned = TypeAdapter(Numbers).validate_python(read_file(pin) or None)
    except ConfigError, ValidationError:
        return f"`{pin}` is no pin of measures; restore it, or write it again with {RENEW}."

    def is_same(one: float | None, other: float | None) -> bool:
        if one is None or other is None:
            return one is other
        return isclose(one, other, rel_tol=rounding, abs_tol=1e-12)

    changes = []
    for name, before in pinned.items():
        now = shortened(name, numbers.get(name, []))
        if len(now) != len(before) or not all(map(is_same, before, now, strict=True)):
            changes.append(f"✗ {name}: {shortened(name, before)} in the pin, but now {now}")
    if not changes:
        return None
    return "\n".join([f"The result differs from `{pin}`.", *changes, IF_MEANT])


def renew_numbers(pin: Path, numbers: Numbers) -> None:
    """Write the pin of these numbers, with a line for each name."""
    short = {name: shortened(name, values) for name, values in numbers.items()}
    text = yaml.safe_dump(short, default_flow_style=None, sort_keys=False, width=10_000)
    write_durably(pin, f"# Pinned measures of flame. {RENEW} renews them.\n{text}".encode())


def why_simulation_fails(simulation: Path, options: Options) -> str | None:
    """Apply those checks of a pair that need only one run; None if it passes them."""
    run = _opened(simulation)
    if run.verdict is not None and run.verdict.verdict not in BY_RULES:
        return f"The simulation ended as {run.verdict.verdict}: {run.verdict.reason}"
    if run.rounds.is_empty():
        return "The simulation ended before its first round did, so there is nothing to check."
    if faults := check_laws(run, LAWS).faults:
        return f"The simulation breaks the invariant {faults[0]}\n`flame check` shows all."
    alone = Pair(Run("real", run.dir), run)
    window = window_of(alone)
    lines = [
        f"The simulation fails the check {result.rung.name}: {result.reason}"
        for result in failing_own_rungs(alone, window, options)
    ]
    counts = exercised_by(alone, window)
    idle = without_effect(alone, counts)
    if untested := unmet(options.require, counts, idle):
        lines.append(f"These are required, but never acted (UNTESTED): {', '.join(untested)}.")
    lines += [f"`{name}` has no effect, since {idle[name]}." for name in untested if name in idle]
    for name in (each for each in untested if is_logged(each) and each not in counts):
        logged = ", ".join(filter(is_logged, counts)) or "nothing"
        lines.append(f"`{name}` was never logged, so it may be misspelt. The run logged {logged}.")
    return "\n".join(lines) or None


def _opened(simulation: Path) -> Run:
    return Run("sim", RunDir(simulation))
