"""Text and JSON of users' files, however they are compressed and encoded and their lines end."""

import bz2
import gzip
import json
import lzma
import re
import zlib
from collections import Counter
from collections.abc import Callable, Iterator
from functools import partial, wraps
from io import BytesIO, TextIOWrapper
from pathlib import Path
from typing import IO, Any, cast

import psutil

from flame.core.input_limits import MAX_LINE_LETTERS
from flame.errors import ConfigError
from flame.system.machine import changed_ns
from flame.system.warning import Doubt, warn_user

Say = Callable[[str | Doubt], object]
"""Takes a line for the user: progress, or what was left out."""
PACKED = {b"\x1f\x8b": gzip, b"\xfd7zXZ": lzma} | {b"BZh%d" % level: bz2 for level in range(1, 10)}
"""The first bytes of compressed files, with the module that unpacks them."""
ZSTANDARD = re.compile(rb"\x28\xb5\x2f\xfd|[\x50-\x5f]\x2a\x4d\x18")
"""The start of a frame, or of a skippable one, with which `pzstd` begins."""
WRITTEN_BYTES, MEASURED_BYTES = 64 << 20, 1 << 30
"""Far more than any file of settings or of a curve has, and than any trace of devices."""
SMALLER = "check that it is the file that you mean, or give a part of it"
FENCED = "remove the lines with three backticks, which belong to Markdown"
GAP = re.compile(r"[\s\ufeff]*")


def saying_text(say: Callable[[str], object]) -> Say:
    """Return a `Say` for a function that takes only texts."""
    return lambda line: say(str(line))


def silent(line: str | Doubt) -> None:
    """The `Say` of callers that want no lines."""


def as_warning(line: str | Doubt) -> None:
    """The `Say` of the readers that users call, so that no row is left out or filled unnoticed."""
    warn_user(line.removeprefix("warning: ") if isinstance(line, str) else line)


def read_once[Reader: Callable[..., Any]](reader: Reader) -> Reader:
    """Keep the last result for each file, the first argument, until it or the others change."""
    kept: dict[Path, tuple[object, object]] = {}

    @wraps(reader)
    def read(path: Path | str, *others: object) -> object:
        if not (file := Path(path).absolute()).is_file():
            return reader(path, *others)  # which says what is wrong
        now = file.stat()
        key = now.st_ino, changed_ns(now), now.st_size, others
        if file not in kept or kept[file][0] != key:
            kept[file] = key, reader(path, *others)
        return kept[file][1]

    return cast(Reader, read)


def read_bytes(path: Path, limit: int | None = None, *, has_lines: bool = False) -> bytes:
    """Return the content of a file, unpacked if it is compressed. Raises ConfigError.

    limit: the most bytes that its purpose can need; None for half of this machine's memory.
    has_lines: stop at a line that is too long in any encoding, and don't read the rest.
    """
    limit = limit or psutil.virtual_memory().total // 2
    try:
        if path.stat().st_size > limit:
            raise _too_large(path, limit)
        with path.open("rb") as file:
            raw = _read_within(file, path, limit, has_lines)
    except OSError as error:
        raise ConfigError(
            f"`{path}` can't be read: {error.strerror}", "check its path and its permissions"
        ) from None
    unpack = next((module.open for start, module in PACKED.items() if raw.startswith(start)), None)
    damage: tuple[type[Exception], ...] = OSError, EOFError, ValueError, zlib.error, lzma.LZMAError
    if ZSTANDARD.match(raw):
        from compression import zstd  # some builds of Python lack it

        window = zstd.DecompressionParameter.window_log_max  # `zstd --long` exceeds its default
        unpack = partial(zstd.open, options={window: window.bounds()[1]})
        damage += (zstd.ZstdError,)
    if unpack is None:
        return raw
    try:
        with unpack(BytesIO(raw)) as file:
            return _read_within(file, path, limit, has_lines)
    except damage as error:
        what = f"`{path}` can't be unpacked: {error}"
        raise ConfigError(what, "copy or download it again") from None


def _read_within(file: IO[bytes], path: Path, limit: int, has_lines: bool) -> bytes:
    """A pipe and a compressed file don't say how much they hold."""
    content, unbroken = BytesIO(), 0
    try:
        while content.write(part := file.read(1 << 20)):
            unbroken = 0 if b"\n" in part or b"\r" in part else unbroken + len(part)
            if has_lines and unbroken > 4 * MAX_LINE_LETTERS:
                what = f"`{path}` passes the limit of {MAX_LINE_LETTERS:,} letters in a line"
                raise ConfigError(what, SMALLER)
            if content.tell() > limit:
                raise _too_large(path, limit)
    except MemoryError:
        raise ConfigError(f"`{path}` doesn't fit into memory", SMALLER) from None
    return content.getvalue()


def _too_large(path: Path, limit: int) -> ConfigError:
    return ConfigError(f"`{path}` is too large: it holds more than {limit >> 20} MiB", SMALLER)


def decode_text(raw: bytes, path: Path | str, encoding: str | None = None) -> str:
    """Return text with Unix line ends. Raises ConfigError.

    Code pages can't be told apart by their bytes, so none is guessed.
    """
    if raw.startswith((b"PK\x03\x04", b"\xd0\xcf\x11\xe0")):
        raise ConfigError(
            f"`{path}` is a workbook or a zip archive", "save it as `CSV UTF-8`, or unpack it"
        )
    found = json.detect_encoding(raw)  # UTF-8, -16 or -32, with or without a mark
    encoding = encoding if encoding and found == "utf-8" else found.removesuffix("-sig")
    try:
        text = TextIOWrapper(BytesIO(raw), encoding).read()
    except MemoryError:
        raise ConfigError(f"`{path}` doesn't fit into memory", SMALLER) from None
    except LookupError:
        raise ConfigError(f"unknown encoding `{encoding}`", "give one such as cp1252") from None
    except UnicodeDecodeError as error:
        line = len(raw[: error.start + 1].splitlines())
        raise ConfigError(
            f"`{path}` isn't in {encoding.upper()}: line {line} has the byte"
            f" {raw[error.start]:#04x} of another encoding",
            "save it as UTF-8; for a table of data, `--encoding cp1252` or `encoding=` also does",
        ) from None
    return text.lstrip("\ufeff").removesuffix("\x1a")


def json_values(text: str, path: Path | str) -> Iterator[tuple[int, Any]]:
    """Yield each JSON value of a text, with the line in which it begins. Raises ConfigError."""
    decoder, line, start, end = json.JSONDecoder(object_pairs_hook=_without_repeats), 1, 0, 0
    while (gap := GAP.match(text, end)) and gap.end() < len(text):
        line, start = line + text.count("\n", start, gap.end()), gap.end()
        try:
            value, end = decoder.raw_decode(text, start)
        except (ValueError, RecursionError) as error:
            why = "it is nested too deeply" if isinstance(error, RecursionError) else error
            place = "" if isinstance(error, json.JSONDecodeError) else f", from line {line} on"
            rules = "JSON has double quotes, and neither comments nor a comma after the last entry"
            hint = FENCED if text.startswith("```", start) else f"correct it there: {rules}"
            raise ConfigError(f"`{path}` can't be read as JSON: {why}{place}", hint) from None
        yield line, value


def plain_name(name: str) -> str:
    """Return the form in which names of columns are compared: `Label ID` is `label_id`."""
    return re.sub(r"[\s_\-\ufeff\u200b]+", "", name).casefold()


def _without_repeats(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    found = dict(pairs)
    if len(found) < len(pairs):
        key = Counter(key for key, _ in pairs).most_common(1)[0][0]
        raise ValueError(f"an object has the key `{key}` twice")
    return found
