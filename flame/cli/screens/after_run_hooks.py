"""`--after parity,sanity,plot`: what to do with finished runs.

    parity    compare each pair as soon as both runs have ended
    sanity    check each run for consistency, as `flame check` does
    plot      draw accuracy and loss, in a folder next to the runs

If one of these fails, the others still run, but the exit code is 1.
"""

import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

from rich.console import Console
from rich.text import Text

from flame.cli.consoles import err
from flame.errors import ConfigError, unknown
from flame.store.rundir import RunName

HOOKS = ("parity", "sanity", "plot")


def parse_hooks(text: str | None, mode: str) -> frozenset[str]:
    """Parse `--after`; the default is parity.

    Raises ConfigError for an unknown hook, and for one that can't be used.
    """
    if text is None:
        return frozenset({"parity"})
    names = [part.strip() for part in text.split(",")]
    for name in names:
        if name not in HOOKS:
            raise unknown("hook", name, HOOKS, f" in `--after {text}`")
    if "parity" in names and mode != "both":
        raise ConfigError(
            f"`--after {text}`: parity needs pairs, but `--mode {mode}` doesn't create any",
            "use `--mode both`, or remove `parity`",
        )
    return frozenset(names)


def carry_out(hooks: frozenset[str], ended: Sequence[Path], out: Console) -> bool:
    """Run the hooks that need all runs. Returns whether they found no problem."""
    well = True
    if "sanity" in hooks and ended:
        well &= _sane(ended)
    if "plot" in hooks and ended:
        well &= _plot(ended, out)
    return well


def _sane(ended: Sequence[Path]) -> bool:
    from flame.cli.screens.parity import validate

    try:
        return validate(ended) == 0
    except Exception as error:  # an error in a check must not hide the closing table
        err().print(Text(f"not checked: {type(error).__name__}: {error}", "bold red"))
        return False


def _plot(ended: Sequence[Path], out: Console) -> bool:
    """Draw all runs in a separate process, as drawing needs large libraries."""
    newest = ended[-1]
    folder = newest.parent / f"{newest.name.partition('_')[0]}_curves"
    named = (f"{_label(path)}={path}" for path in ended)
    command = [sys.executable, "-m", "flame.cli", "plot", "--out", str(folder), *named]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    (out if done.returncode == 0 else err()).print(
        done.stdout + done.stderr, soft_wrap=True, end=""
    )
    return done.returncode == 0


def _label(path: Path) -> str:
    name = RunName.parse(path.name)
    return f"{name.baseline} s{name.seed} {name.world}" if name else path.name
