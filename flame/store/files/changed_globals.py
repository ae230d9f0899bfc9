"""The user's global variables that the simulation of a pair has changed, `changed.txt`.

A right cache changes too, so only a failing report names them.
"""

from flame.store.rundir import RunDir
from flame.system.durable import write_durably
from flame.user_code.code import script_globals
from flame.user_code.importing import imported_as
from flame.user_code.values import Texts, changed_names, texts_of

CHANGED_GLOBALS = "changed.txt"


def note_changed_globals(run: RunDir, of_script: Texts) -> None:
    """of_script: what `script_globals` has returned before the run."""
    names = changed_names(of_script, script_globals())
    if run.code and run.code.values:
        for name, module in imported_as(run.code.modules).items():
            before = run.code.values.texts.get(name, {})
            names += (f"{name}.{each}" for each in changed_names(before, texts_of(module)))
    if names:
        write_durably(run.path / CHANGED_GLOBALS, "\n".join(names).encode(errors="replace"))


def read_changed_globals(run: RunDir) -> list[str]:
    path = run.path / CHANGED_GLOBALS
    return path.read_text("utf-8", "replace").splitlines() if path.is_file() else []
