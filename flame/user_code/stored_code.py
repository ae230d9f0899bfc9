"""The copy of the user's code in a run's folder, and whether the user trusts it.

    code/code.json       the plug-ins with their digests, and where each module was
    code/models.py       the modules, as in the tree of imports, without keys (`secrets_in_source`)
    code/values.json     the values in the modules, with pickles of the small ones
    code/cells.pickle    classes of a notebook or a script; cells.txt shows their text

The data among all these values are outside of the run (`data_pickles`), and so is a large pickle.

Reading the copy executes nothing. It is run only if its digest is in `$XDG_STATE_HOME/flame/
trusted`, where it gets when this user starts a run with it, or asks for it with `--trust-code`.

`flame check` and `flame parity` run the copy only if the current folder or Python's path has the
same code, and otherwise skip the replay. In Python, `RunDir(path).trust_code()` allows it.

If the run was moved, paths that are relative to a module's `__file__` start in the current folder.
"""

import os
from contextlib import suppress
from dataclasses import replace
from hashlib import blake2b
from pathlib import Path
from typing import Any

import orjson
from pydantic import TypeAdapter

from flame.errors import Misfit
from flame.folders import state_folder
from flame.system.durable_files import write_durably
from flame.user_code.code_copy import Code
from flame.user_code.data_store import locate, mapped, store_if_large
from flame.user_code.module_search import Module
from flame.user_code.module_values import ModuleValues
from flame.user_code.script_classes import PickledClasses
from flame.user_code.secrets_in_source import with_keys, without_keys

FOLDER, INDEX, CELLS, VALUES = "code", "code.json", "cells.pickle", "values.json"

_VALUES = TypeAdapter(ModuleValues)
_TRUSTED: set[str] = set()
"""For users whose state folder can't be written."""


def write_code(run: Path, code: Code) -> None:
    """Copy code that this user runs into a run's folder. Raises OSError."""
    if not code.sources:
        return
    folder = run / FOLDER
    copies = {name: _without_keys(module) for name, module in code.modules.items()}
    for module in copies.values():
        write_durably(folder / module.file, module.source)
    index: dict[str, Any] = {
        "sources": code.sources,
        "run": str(run.resolve()),
        "project": Path.cwd().as_posix(),
        "modules": {
            name: {"path": module.path.as_posix(), "digest": module.digest}
            for name, module in code.modules.items()
        },
    }
    for name, copy in copies.items():
        if copy != code.modules[name]:
            index["modules"][name]["copy"] = copy.digest
    if (cells := code.cells) is not None:
        write_durably(folder / "cells.txt", "\n\n".join(cells.texts.values()).encode())
        index["cells"] = {"digest": cells.digest, "python": cells.python, "texts": cells.texts}
        if cells.folder is not None:
            index["cells"]["folder"] = cells.folder.as_posix()
        if cells.data:
            index["cells"]["data"] = cells.data
        if cells.arrays:
            index["cells"]["arrays"] = [*map(Path.as_posix, cells.arrays)]
        if (outside := store_if_large(memoryview(cells.pickled))) is not None:
            index["cells"]["pickle"] = outside.as_posix()
        else:
            write_durably(folder / CELLS, cells.pickled)
    if values := _values_as_json(code):
        write_durably(folder / VALUES, values)
    write_durably(folder / INDEX, orjson.dumps(index, option=orjson.OPT_INDENT_2))
    trust(code)
    trust(replace(code, modules=copies))


def _without_keys(module: Module) -> Module:
    source = without_keys(module.source.decode("latin-1")).encode("latin-1")
    return module if source == module.source else Module(module.name, module.path, source)


def adopt(code: Code) -> None:
    """Keep what `write_code` leaves outside of a run, for one that another host will write."""
    if code.cells is not None:
        store_if_large(memoryview(code.cells.pickled))
    trust(code)


def read_code(run: Path) -> Code | None:
    """Return the code of a run; None if it has kept none. Raises ValueError if it was changed."""
    folder = run / FOLDER
    if not (folder / INDEX).exists():
        return None
    try:
        index = orjson.loads((folder / INDEX).read_bytes())
        modules = {name: _read_module(run, name, index) for name in index["modules"]}
        cells = _read_cells(folder, index["cells"], index["project"]) if "cells" in index else None
        return Code(dict(index["sources"]), modules, cells, values=_read_values(folder / VALUES))
    except OSError as error:
        what = f"`{error.filename}` can't be read: {error.strerror}"
    except orjson.JSONDecodeError, LookupError, TypeError, AttributeError:
        what = f"`{folder / INDEX}` was changed"
    raise Misfit(what, "use a good copy of the run")


def seen_from_runs(file: str, run: Path) -> str:
    """Return the way to a file from where a run was made, which a move of the project keeps."""
    with suppress(OSError, ValueError, LookupError, TypeError):  # as when it is on another drive
        return os.path.relpath(file, orjson.loads((run / FOLDER / INDEX).read_bytes())["run"])
    return file


def made_with(run: Path) -> tuple[str, str | None] | None:
    """Return the Python and the folder of a run's script; None if it has no classes of one."""
    with suppress(OSError, ValueError, LookupError, TypeError):
        cells = orjson.loads((run / FOLDER / INDEX).read_bytes())["cells"]
        return cells["python"], cells.get("folder")
    return None


def _read_module(run: Path, name: str, index: dict[str, Any]) -> Module:
    if Path(name).name != name or not all(name.split(".")):
        raise KeyError(name)
    entry = index["modules"][name]
    path = Path(entry["path"])
    if index["run"] != str(run.resolve()) and path.is_relative_to(index["project"]):
        path = Path.cwd() / path.relative_to(index["project"])  # the run is in another project
    copy = run / FOLDER / Module(name, path, b"").file
    module = Module(name, path, copy.read_bytes())
    if module.digest != entry.get("copy", entry["digest"]):
        raise Misfit(f"`{copy}` was edited", "use a good copy of the run")
    return _with_keys(module, entry["digest"]) if "copy" in entry else module


def _with_keys(copy: Module, digest: str) -> Module:
    """Take the keys from the user's file. Without them, the copy still stands for the original."""
    with suppress(OSError):
        original = copy.path.read_bytes() if copy.path.is_file() else b""
        source = with_keys(copy.source.decode("latin-1"), original.decode("latin-1"))
        if (whole := replace(copy, source=source.encode("latin-1"))).digest == digest:
            return whole
    return replace(copy, whole_digest=digest)


def _read_cells(folder: Path, entry: dict[str, Any], project: str) -> PickledClasses:
    pickled = (
        mapped(locate(entry["pickle"])) if "pickle" in entry else (folder / CELLS).read_bytes()
    )
    arrays = tuple(map(locate, entry.get("arrays", ())))
    home = Path(entry["folder"]) if "folder" in entry else None
    if home and not os.path.exists(home) and home.is_relative_to(project):
        home = Path.cwd() / home.relative_to(project)  # the project was renamed
    cells = PickledClasses(
        bytes(pickled),
        dict(entry["texts"]),
        entry["python"],
        arrays,
        folder=home,
        data=(*entry.get("data", ()),),
    )
    if cells.digest != entry["digest"]:
        raise Misfit(f"`{folder / CELLS}` was changed", "use a good copy of the run")
    return cells


def _values_as_json(code: Code) -> bytes:
    if not (code.values and (code.values.texts or code.values.counted)):
        return b""
    unstored = {"secrets", "process", "held"}
    return _VALUES.dump_json(code.values, exclude=unstored, exclude_defaults=True)


def _read_values(file: Path) -> ModuleValues | None:
    try:
        return _VALUES.validate_json(file.read_bytes()) if file.exists() else None
    except ValueError:
        raise Misfit(f"`{file}` was changed", "use a good copy of the run") from None


def _identity(code: Code) -> str:
    """Unlike a fingerprint, it is long enough to withstand somebody who wants to deceive."""
    modules = {name: blake2b(module.source).hexdigest() for name, module in code.modules.items()}
    cells = blake2b(code.cells.pickled + code.cells.array_names).hexdigest() if code.cells else None
    plain = orjson.dumps([code.sources, modules, cells], option=orjson.OPT_SORT_KEYS)
    return blake2b(plain + _values_as_json(code), digest_size=32).hexdigest()


def trust(code: Code) -> None:
    """Allow this code to be run, from now on."""
    _TRUSTED.add(identity := _identity(code))
    with suppress(OSError, RuntimeError):  # the latter if the user has no home
        write_durably(state_folder() / "trusted" / identity, b"")


def is_trusted(code: Code) -> bool:
    identity = _identity(code)
    with suppress(OSError, RuntimeError):
        return identity in _TRUSTED or (state_folder() / "trusted" / identity).exists()
    return False
