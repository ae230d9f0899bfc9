"""What a user's code takes from outside its modules: arguments, libraries' settings and packages.

Only the arguments and settings that a run's code names count (`counted_code.reached_code`), so a
flag for the plots costs no run. All count if the text doesn't show which it reads.
"""

import re
import sys
from collections import defaultdict
from collections.abc import Collection, Mapping
from contextlib import ExitStack, suppress
from functools import cache
from importlib import import_module, metadata
from typing import Any

from flame.user_code.digest_exclusions import TOOLS
from flame.user_code.module_search import SCRIPTS, is_users, short_digest

ARGV = "sys.argv"
_PARSES = re.compile(
    r"\b(argv|from_cli|tyro\.cli|docopt|get_current_context|parse_(known_)?(intermixed_)?args)"
)
_READS_ALL = re.compile(
    r"\b(vars|getattr|__dict__|argv|dest|add_subparsers|parse_known\w+|fromfile_prefix_chars)\b"
    r"|add_argument\('(?!-)"
)
"""It also finds parsers that take other words than flags, since any flag may precede these."""
_SETS_OTHERS = r".*\b(dest=|action=(?!'))"
_DEFERS = re.compile(r"\b(def|lambda)\b|\.parse_\w*args(?!\()")
_FLAME = re.compile(r"(^|[/\\])flame(\.exe|[/\\]__main__\.py)?$")
"""This program accepts only its own flags, such as `--resume`."""
_KEY = r"\b(?!=)(?:(?:\.|\['(?=\w+'\]))(\w+))?"
_SETTINGS = {
    "wandb.config": re.compile(rf"\b[cC]onfig{_KEY}"),
    "absl.FLAGS": re.compile(rf"\b(?:FLAGS|FlagValues|FlagHolder){_KEY}"),
}
"""Each finds the key that a text reads, such as `mu` in `wandb.run.config.mu`."""
_USUAL_NAME = re.compile(r"(?m)^ *(config|FLAGS) = [\w.]+$")


def named_arguments(statements: Collection[str], late: Collection[str]) -> dict[str, str] | None:
    """Return the words after each flag that the code may read; None if it parses no arguments.

    late: the statements of modules that only a run imports. What others parse is among the values.
    """
    in_run = (it for it in statements if it in late or _DEFERS.search(it))
    if not any(map(_PARSES.search, in_run)):
        return None
    flag, given, text = "", defaultdict[str, list[str]](list), "\n".join(statements)
    for word in () if _FLAME.search(sys.argv[0]) else sys.argv[1:]:
        is_flag = re.match(r"--?[^\W\d]", word)
        flag, _, value = word.partition("=") if is_flag else (flag, "", word)
        given[flag].append(value)
    if "_ih" in vars(sys.modules["__main__"]):  # it names the file of a notebook's kernel
        given.pop("-f", None)

    def counts(flag: str, key: str) -> bool:
        """Only a flag that the code declares by itself is known to be unread."""
        is_declared = re.search(rf"add_argument\('{re.escape(flag)}'(?!, ['*]|.*\*\*)", text)
        is_named = re.search(rf"(?<!'--)\b{re.escape(key)}\b", text) or _READS_ALL.search(text)
        return bool(is_named or not (is_declared and flag.startswith("--")))

    keys = {flag: flag.lstrip("-").replace("-", "_") for flag in given}
    counted = [flag for flag in given if counts(flag, keys[flag])]
    flags = {f"{ARGV}.{keys[it]}".rstrip("."): " ".join(given[it]).strip() for it in counted}
    may_override = any(re.search(f"'{re.escape(it)}'{_SETS_OTHERS}", text) for it in counted if it)
    return flags | ({f"{ARGV}.<order>": " ".join(counted)} if may_override else {})


def named_settings(statements: Collection[str], imports: Collection[str]) -> dict[str, Any]:
    """Return the settings of libraries that the code may read."""
    text, found = "\n".join(statements), dict[str, Any]()
    for library, pattern in _SETTINGS.items():
        if re.search(rf"\b{library.partition('.')[0]}\b", " ".join([text, *imports])):
            keys, settings = {*pattern.findall(_USUAL_NAME.sub("", text))}, _settings_of(library)
            read = sorted(keys if keys <= settings.keys() else settings)
            found |= {f"{library}.{key}": settings[key] for key in read}
    return found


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
        return _version(package)
    return " ".join(sorted({*map(_version, _distributions().get(package, ()))}))


def _version(name: str) -> str:
    """A package from a folder or a repository may keep its number, so its sources count too."""
    files = ((found := metadata.distribution(name)).origin and found.files) or ()
    hashes = sorted(it.hash.value for it in files if it.hash and it.suffix == ".py")
    return found.version + (f"+{short_digest(ascii(hashes).encode())}" if hashes else "")


_distributions = cache(metadata.packages_distributions)
