"""What a user's code takes from outside its modules: arguments, libraries' settings and packages.

Only what the counted code names counts (`counted_code`), so a flag for the plots costs no run.
"""

import re
import sys
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping
from contextlib import ExitStack, suppress
from functools import cache
from importlib import import_module, metadata
from typing import Any

from flame.user_code.digest_exclusions import TOOLS
from flame.user_code.module_search import SCRIPTS, is_users

ARGV = "sys.argv"
PARSES, ANY_WORD = "<parses>", "<any word>"
"""The names of a function that parses arguments, and of code that may read any word of them."""
_READING_ALL = {"vars", "getattr", "__dict__"}
WITH_SETTINGS = ("wandb.", "absl.")
_SETTINGS = {
    "wandb.config": re.compile(r"wandb\b.*?\.[cC]onfig\b\.?([^.]*)"),
    "absl.FLAGS": re.compile(r"absl\b.*?\.(?:FLAGS|FlagValues)\b\.?([^.]*)"),
}
"""Each finds the key that a name reads, such as `mu` in `wandb.run.config.mu`."""


def named_arguments(words: set[str], parsed: Collection[str]) -> dict[str, str] | None:
    """Return the words after each flag that the code may read; None if it parses no arguments.

    words: they have `--rate` for a flag that is read as `rate`, and `-r!` for any other.
    parsed: the names of the values, if a module holds parsed arguments. Those count as values.
    """
    if PARSES not in words:
        return None
    flag, given = "", defaultdict[str, list[str]](list)
    for word in sys.argv[1:]:
        is_flag = re.match(r"--?[^\W\d]", word)
        flag, _, value = word.partition("=") if is_flag else (flag, "", word)
        given[flag].append(value)
    declared = [word.rstrip("!") for word in words if word.startswith("-")]

    def counts(flag: str, key: str) -> bool:
        if flag in words:
            is_read = key in words or words & {ANY_WORD, *_READING_ALL}
            return bool(is_read) and key not in parsed
        # argparse takes `--rat` for `--rate`, `-r3` for `-r 3`, and may take `--no-rate`.
        is_alike = flag and any(
            it.startswith(flag) or flag.replace("--no-", "--").startswith(it) for it in declared
        )
        return not parsed and bool(is_alike or ANY_WORD in words or not declared)

    keys = {flag: flag.lstrip("-").replace("-", "_") for flag in given}
    counted = (flag for flag in given if counts(flag, keys[flag]))
    return {f"{ARGV}.{keys[it]}".rstrip("."): " ".join(given[it]).strip() for it in counted}


def named_settings(names: Collection[str]) -> Iterator[tuple[str, Any]]:
    """Yield the settings that these whole names read. All count if a name isn't of just one."""
    for library, pattern in _SETTINGS.items():
        if keys := {found[1] for name in names if (found := pattern.match(name))}:
            settings, keys = _settings_of(library), keys - {"="}
            read = sorted(keys if keys and keys <= settings.keys() else settings)
            yield from ((f"{library}.{key}", settings[key]) for key in read)


def _settings_of(library: str) -> Mapping[str, Any]:
    with suppress(KeyError):
        if library == "absl.FLAGS":
            return dict(sys.modules["absl.flags"].FLAGS.flag_values_dict())
        wandb = sys.modules["wandb"]
        return dict(wandb.config.items()) if isinstance(wandb.config, wandb.Config) else {}
    return {}


def use_setting(name: str, value: Any, undo: ExitStack) -> None:
    """Give a library's setting the value of a run. Raises KeyError if absl lacks the flag."""
    library, _, key = name.split(".", 2)
    if library == "absl":
        flags = import_module("absl.flags").FLAGS
        undo.callback(setattr, flags[key], "value", flags[key].value)
        flags[key].value = value
        flags.mark_as_parsed()
        return
    wandb: Any = import_module("wandb")
    # A new object leaves the settings of the user's tracked run as they are.
    (config := wandb.Config()).update({**_settings_of("wandb.config"), key: value})
    undo.callback(setattr, wandb, "config", wandb.config)
    wandb.config = config


def named_packages(names: Collection[str]) -> list[str]:
    """Return those whose versions count. flame's own change only the last bits."""
    tops = {name.partition(".")[0] for name in names} - {"", "flame", *SCRIPTS}
    others = [top for top in tops - sys.stdlib_module_names if not f"{top}.".startswith(TOOLS)]
    return sorted(top for top in others if top not in _required() and not is_users(top))


@cache
def _required() -> set[str]:
    lines = (line for line in metadata.requires("flame-fl") or () if "extra ==" not in line)
    names = {re.split(r"[^\w-]", line)[0].replace("-", "_") for line in lines}
    return names | {"parity", "sklearn", "PIL", "yaml", "pydantic_core"}


@cache
def version_of(package: str) -> str:
    """A process keeps the version that it has imported, also through an upgrade."""
    with suppress(metadata.PackageNotFoundError):
        return metadata.version(package)
    return " ".join(sorted({*map(metadata.version, _distributions().get(package, ()))}))


_distributions = cache(metadata.packages_distributions)
