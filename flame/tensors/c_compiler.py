"""Compiles a C file with `cc` or $CC at its first use, into `compiled` in flame's state folder."""

import ctypes
import logging
import os
import shlex
import subprocess
from collections.abc import Mapping, Sequence
from contextlib import suppress
from hashlib import blake2b
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from flame.folders import state_folder
from flame.system.durable_files import sync
from flame.system.machine import check_compiler, native_target

FLAGS = ("-std=c99", "-O3", "-march=native", "-shared", "-fPIC")
COMPILE_S = 60.0


def compiled_library(source: Path, signatures: Mapping[str, Sequence[Any]]) -> ctypes.CDLL | None:
    """Return the library of a C file; None if it can't be compiled."""
    try:
        compiled = _load(source)
        for name, (result, *arguments) in signatures.items():
            function = getattr(compiled, name)
            function.restype, function.argtypes = result, arguments
    except (AttributeError, OSError, ValueError, subprocess.SubprocessError) as error:
        logging.getLogger(__name__).info("`%s` isn't used: %s", source.name, error)
        return None
    return compiled


def _load(source: Path) -> ctypes.CDLL:
    command = [*shlex.split(os.environ.get("CC") or "cc"), *FLAGS]
    check_compiler(command[0])
    recipe = repr((command, native_target(), source.read_bytes()))
    name = f"{source.stem}-{blake2b(recipe.encode(), digest_size=8).hexdigest()}.so"
    with suppress(OSError, RuntimeError):  # the folder can't be written, or there is no home
        kept = state_folder() / "compiled" / name
        with suppress(OSError):
            return ctypes.CDLL(str(kept))
        kept.parent.mkdir(parents=True, exist_ok=True)
        with TemporaryDirectory(dir=kept.parent) as aside:
            _compile(command, source, Path(aside, name)).replace(kept)
        return ctypes.CDLL(str(kept))
    with TemporaryDirectory() as aside:
        return ctypes.CDLL(str(_compile(command, source, Path(aside, name))))


def _compile(command: list[str], source: Path, target: Path) -> Path:
    subprocess.run(
        [*command, str(source), "-o", str(target)],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        timeout=COMPILE_S,
        check=True,
    )
    sync(target)  # loading a library that a crash has cut short kills a process
    return target
