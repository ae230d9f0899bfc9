"""Decides which code a worker on another host runs for the user's classes.

It runs its own files, if they equal the run's, and if their classes belong to a shipped baseline or
its owner has allowed them. Only with `--trust-code` does it take the run's copy, which travels
sealed like the initial weights.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from importlib import import_module
from pathlib import Path

from pydantic import TypeAdapter

from flame.config.baselines import shipped_baselines
from flame.errors import ConfigError
from flame.system.quoting import shell_word
from flame.user_code.code_copy import Code, add_to_path, module_of, place_of
from flame.user_code.module_search import Module, read_modules

_PACKED = TypeAdapter(tuple[dict[str, str], dict[str, tuple[str, str]]])
"""The digests of the plug-ins; and path and bytes of each module, one character for a byte."""


def choose_code(
    run: str,
    classes: Sequence[str],
    digests: Mapping[str, str],
    allowed: Collection[str],
    fetch: Callable[[], bytes] | None,
) -> Code:
    """Return the copy to run; an empty one for this host's files. Executes nothing.

    classes, digests: the run's plug-ins, and the digests of its files.
    allowed: classes, or modules with all their classes.
    fetch: returns the run's packed code; None unless the owner trusts it.

    Raises ConfigError.
    """
    if fetch is None:
        _check_allowed(run, classes, {*allowed, *_shipped_methods()})
    import_module("flame.examples")  # in a checkout, only this tells where its modules are
    differences = _differences(classes, digests)
    if not differences:
        return Code()
    if fetch is not None:
        return unpack_code(fetch())
    raise ConfigError(
        f"the code of {', '.join(classes)} isn't the same on both hosts: {'; '.join(differences)}",
        "copy the launcher's files to the worker's folder, or start the worker with `--trust-code`",
    )


def _shipped_methods() -> list[str]:
    """A checkout's registry can be edited, so only classes inside flame's package count."""
    methods = (fields.get("method") for fields in shipped_baselines().values())
    names = (each.get("type") if isinstance(each, dict) else each for each in methods)
    return [name for name in map(str, names) if name.startswith("flame.examples.")]


def _check_allowed(run: str, classes: Sequence[str], allowed: Collection[str]) -> None:
    missing = [name for name in classes if name not in allowed and place_of(name) not in allowed]
    if missing:
        flags = " ".join(f"--allow {shell_word(name)}" for name in missing)
        raise ConfigError(
            f"`{run}` runs code of this host that you haven't allowed: {', '.join(missing)}",
            f"if you trust it, add {flags} to `flame worker`",
        )


def _differences(classes: Sequence[str], theirs: Mapping[str, str]) -> list[str]:
    own: dict[str, str] = {}
    for where in classes:
        add_to_path(where)
        own |= Code(modules=read_modules([module_of(where)], module_of(where))).digests
    differences = []
    for file in sorted(own.keys() | theirs.keys()):
        if file not in own:
            differences.append(f"the worker lacks `{file}`")
        elif file not in theirs:
            differences.append(f"only the worker imports `{file}`")
        elif own[file] != theirs[file]:
            differences.append(f"`{file}` differs")
    return differences


def pack_code(code: Code) -> bytes:
    """Paths become relative to the current folder, so that a module finds the data beside it."""
    modules = {}
    for name, module in code.modules.items():
        path = Path(module.file)
        if module.path.is_relative_to(Path.cwd()):
            path = module.path.relative_to(Path.cwd())
        modules[name] = path.as_posix(), module.source.decode("latin-1")
    return _PACKED.dump_json((dict(code.sources), modules))


def unpack_code(packed: bytes) -> Code:
    sources, modules = _PACKED.validate_json(packed)
    copies = {
        name: Module(name, Path.cwd() / path, text.encode("latin-1"))
        for name, (path, text) in modules.items()
    }
    return Code(sources, copies)
