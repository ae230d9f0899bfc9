"""Finds the user's modules that a run uses without having a copy of them.

A library may import one by its name, which no `import` of the user's code shows. An edit of such a
module would change the results, but not the fingerprint. It isn't found if its name is computed,
and only the script, a pool or the processes of a real run import it.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from typing import Any

from flame.user_code.code import running_code
from flame.user_code.importing import imported_beside
from flame.user_code.modules import file_of, is_users, read_modules

_DOTTED = re.compile(r"([A-Za-z_][\w.]*?)[.:](\w+)", re.ASCII)


def uncopied_modules(settings: Iterable[Any], apart: Iterable[str]) -> list[str]:
    """Return those that were imported while the code ran, or that a setting names.

    The settings count because the script may have imported the module before, and because the
    processes of a pool or of a real run import on their own.

    apart: modules that don't affect the results, such as that of a callback.
    """
    copies = running_code().modules
    imported = imported_beside(running_code().sources)
    found = {*imported, *_named_in([*settings])} - copies.keys() - read_modules(apart).keys()
    # A library imports hundreds of its modules late, so each package is looked for only once.
    packages = {name.partition(".")[0] for name in found}
    libraries = {package for package in packages - {"flame"} if not is_users(package)}
    found = {name for name in found if name.partition(".")[0] not in libraries}
    return sorted(name for name in found if is_users(name) and file_of(name) is not None)


def _named_in(value: Any) -> Iterator[str]:
    if isinstance(value, Mapping | list):
        for part in value.values() if isinstance(value, Mapping) else value:
            yield from _named_in(part)
    elif isinstance(value, str) and (match := _DOTTED.fullmatch(value)) and is_users(match[1]):
        module, name = match.groups()
        with suppress(OSError):
            file = file_of(module)
            if file and re.search(rf"^(def|class) {name}\b".encode(), file.read_bytes(), re.M):
                yield module
        yield f"{module}.{name}"
