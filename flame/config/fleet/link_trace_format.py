"""What a link's trace doesn't say about itself, and what the titles of its columns do say."""

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Literal, NamedTuple

from pydantic import PositiveInt

from flame.config.fleet.faults import LONGEST_S
from flame.data.csv_rows import some_of
from flame.data.text_files import plain_name
from flame.data.xy_columns import Points
from flame.errors import ConfigError
from flame.policies.policy import Frozen


class TraceFormat(Frozen):
    """The columns and units of a link's traces. What is None is taken from each file's header.

    Times without a unit are seconds. Rates without one are Mbit/s only in a file without a header.

    time: the column of times, by its title, or by its number from 1 on. Dates aren't read.
    rate: the column of bandwidths, likewise.
    time_unit: such as `s`, `ms` or `us`.
    rate_unit: such as `Mbit/s`, `kbps` or `kB/s`.
    decimal: the decimal sign, for a file that doesn't show what `1,210` or `1.210` means.
    """

    time: PositiveInt | str | None = None
    rate: PositiveInt | str | None = None
    time_unit: str | None = None
    rate_unit: str | None = None
    decimal: Literal[".", ","] | None = None


BREAK = re.compile(r"(?<=[a-z]{2})(?=[A-Z])|[^\w/]+|_")
"""Between the words of `throughputKbps`, `time_us` or `rate (kB/s)`."""
PREFIXES = {"k|kilo": 1e-3, "m|mega": 1.0, "g|giga": 1e3}
PREFIXES |= {"ki|kibi": 2**10 / 1e6, "mi|mebi": 2**20 / 1e6, "gi|gibi": 2**30 / 1e6, "": 1e-6}
"""The empty one comes last, since `BREAK` parts `kiB/s` and `MegaBytes/s`."""
PER_SECOND = "(/|p| per | )s(ec(ond)?)?"
MBIT: Mapping[str, float] = {
    f"({prefix}) ?({unit}){PER_SECOND}": factor * bits
    for prefix, factor in PREFIXES.items()
    for unit, bits in (("bits?|(?-i:b|B(?=PS))", 1), ("bytes?|(?-i:B)", 8))
} | {"mbits?|(?-i:[Mm]b)": 1.0}
SECONDS: Mapping[str, float] = {
    r"ms|msecs?|milli ?s\w*": 1e-3,
    r"[uµμ]s|[uµμ]secs?|micro ?sec\w*|micros": 1e-6,
    r"ns|nsecs?|nano ?sec\w*|nanos": 1e-9,
    "mins?|minutes?": 60.0,
    "h|hrs?|hours?": 3600.0,
    "days": 86400.0,
    "s|secs?|seconds?": 1.0,
}
"""The size of each unit, by its pattern."""
ONLY_UNIT = re.compile(rf"(?i)\W*({'|'.join(SECONDS)})\W*")
CLOCK = {r"t|ts|time\w*|elapsed": 1.0}
RATES = {**MBIT, r"\w*rate|throughput|bandwidth|bw|speed": 1.0}
BANDWIDTH = {**MBIT, "throughput|goodput|bandwidth|bw|(bit|data) ?rate": 1.0}
"""What chooses one of several columns. A `rate` may be one of losses, and a `speed` a car's."""
BY_ITSELF = re.compile(r"rate|((down|up)(link|load)?|[du]l)(rate|speed)?|link(rate|speed)")
OTHER_MEASURE = re.compile(
    r"(?i)\b(loss(es)?|errors?|drops?|percent|[kmg]?hz|km/h|kmh|[km]ph|m/s|rtt|latency|delay"
    r"|jitter|ping|std|stddev|var|variance|ratio|util\w*|dbm?|rssi|snr|fps|frames?|video|audio)\b"
)
"""In the title of what is neither a link's bandwidth nor its clock."""
AMOUNT = r"([kmg]i?|kilo|mega|giga)(b|bits?|bytes?)|bits?|bytes?"
"""Without `/s`, this may be per line as well as per second."""
FACTOR = re.compile(r"\d(\^|e|\*\*)[-+]?\d|10[⁰¹²³⁴-⁹⁻]|\b10+ ?(?=[a-zA-Zµμ)\]])|(\bx|\*) ?\d")
"""In the title of a column, as in `10^6 bit/s`."""
PART_OF_UNIT = re.compile(r"[a-zA-Z][kmg]i?B(its?|ytes?)?[/pP]|(?i:mb(its?)?(/| per )(?!s))")
"""Where only a part of the unit would be read, as in `rxkB/s` or `Mbit/min`."""
USUAL_UNITS = "Mbit/s", "kbit/s", "bit/s", "MB/s", "kB/s", "B/s"
FINER = "ms", "us", "ns"
LATEST_START_S = 1e11
"""Seconds since 1970 stay below this for 3000 years, and milliseconds have passed it in 1973."""


class TraceDoubt(NamedTuple):
    """What a file leaves open, the field of `TraceFormat` that settles it, and its choices."""

    what: str
    field: str
    choices: Sequence[int | str]


def columns_of(
    table: Points, given: TraceFormat, setting: str
) -> tuple[tuple[int, int], float, float]:
    """Return the places of time and rate, and their units in s and Mbit/s. Raises ConfigError.

    A stored run goes on with this reading. A new one needs a file without `questions`.
    setting: the name of `given`, for messages.
    """
    time, rate = _given_place(table, given.time, setting), _given_place(table, given.rate, setting)
    is_given = time is not None or rate is not None
    choose = f"name the columns by title or number, as in `{setting}: {{time: 1, rate: 2}}`"
    rate = _rate_place(table) if rate is None else rate
    time = _time_place(table) if time is None else time
    # One title alone may be a part of a heading, so it swaps no columns.
    is_named = is_given or (time is not None and rate is not None)
    if time is not None and time == rate:
        raise ConfigError(f"its column `{table.title(time)}` would be both time and rate", choose)
    try:
        time, rate = table.pair(time, rate) if is_named or table.width > 2 else (0, 1)
    except ConfigError as error:
        raise ConfigError(error.what, choose) from None
    hint = f"give the unit of its times as `{setting}.time_unit`, such as s, ms or us"
    seconds = _unit(SECONDS, given.time_unit, table.title(time), hint)
    hint = f"give the unit of its rates as `{setting}.rate_unit`, such as {', '.join(USUAL_UNITS)}"
    return (time, rate), seconds, _unit(MBIT, given.rate_unit, table.title(rate), hint)


def questions(table: Points, given: TraceFormat) -> Iterator[TraceDoubt]:
    """Yield what neither the header nor the format says. An answer may change the later ones."""
    try:
        (time, rate), unit_s, _ = columns_of(table, given, "")
    except ConfigError:
        if not given.time and _time_place(table) is None:
            yield TraceDoubt("no single column is titled as the time", "time", _clocks(table))
        elif not given.rate:
            rates = _names(table, bandwidth_places(table) or range(table.width))
            yield TraceDoubt("no single column is titled as the bandwidth", "rate", rates)
        return
    try:
        decimal = given.decimal or table.decimal_sign((time, rate))
    except ConfigError as error:
        yield TraceDoubt(error.what, "decimal", ".,")
        return
    of_time, of_rate = table.title(time), table.title(rate)
    is_heading = table.is_commented and not (_names_time(of_time) or names_rate(of_rate))
    has_header = any(map(str.isalpha, of_time + of_rate)) and not is_heading
    start_s = (table.read(time, decimal=decimal)[1][0][0] or 0) * unit_s
    # A title with a unit may also be that of durations, but these are neither 0 nor years.
    is_clock = _names_time(of_time) and (_named(CLOCK, of_time) or not 0 < start_s <= LONGEST_S)
    is_clock = is_clock or any(ONLY_UNIT.fullmatch(header[time]) for header in table.headers)
    is_settled = given.time or (given.time_unit and not names_rate(of_time))
    if has_header and not (is_clock or is_settled):
        what = f"`{of_time}` isn't titled as the time at which each rate begins"
        yield TraceDoubt(what, "time", _clocks(table))
    # Prose may be about anything, so a unit in it is only a reason to ask.
    prose = f"{table.prose} {of_time} {'' if has_header else of_rate}"
    if not given.time_unit:
        if start_s > LATEST_START_S:
            yield TraceDoubt(
                "its first time is too late for seconds since 1970", "time_unit", FINER
            )
        elif len(_named(SECONDS, of_time)) != 1 and (units := _others(SECONDS, prose)):
            yield TraceDoubt(f"its text has the unit `{units[0]}`", "time_unit", ["s", *units])
    if not given.rate_unit:
        if has_header and (len(_named(MBIT, of_rate)) != 1 or PART_OF_UNIT.search(of_rate)):
            yield TraceDoubt(f"`{of_rate}` has no known unit", "rate_unit", USUAL_UNITS)
        elif not has_header and (units := _others({**MBIT, AMOUNT: 0.0}, prose)):
            yield TraceDoubt(f"its text has the unit `{units[0]}`", "rate_unit", USUAL_UNITS)


def _clocks(table: Points) -> list[int | str]:
    return _names(table, [at for at in range(table.width) if not names_rate(table.title(at))])


def _names(table: Points, places: Sequence[int]) -> list[int | str]:
    """Return what a format calls these columns."""
    titles = table.titles[0]
    are_usable = len(table.headers) == 1 and len({*map(plain_name, titles)}) == len(titles)
    return [(are_usable and titles[at]) or at + 1 for at in places]


def _others(sizes: Mapping[str, float], text: str) -> list[str]:
    """Return the units in a text that aren't the default."""
    return [unit for size, unit in _named(sizes, text).items() if size != 1]


def bandwidth_places(table: Points) -> list[int]:
    """Return the columns whose titles name a bandwidth."""
    titles = ((at, table.title(at)) for at in range(table.width))
    return [
        at
        for at, title in titles
        if (_named(BANDWIDTH, title) or BY_ITSELF.fullmatch(plain_name(title)))
        and not is_no_bandwidth(title)
    ]


def has_no_bandwidth(table: Points, place: int) -> bool:
    """Without a rival, `Mbit/s at 5 GHz` is one. And `# HSDPA video` is no header."""
    title = table.title(place)
    is_titled = names_rate(title) or _time_place(table) is not None
    return is_no_bandwidth(title) and (table.width > 2 or (is_titled and not _named(MBIT, title)))


def is_no_bandwidth(title: str) -> bool:
    return bool(OTHER_MEASURE.search(BREAK.sub(" ", title.replace("%", " percent "))))


def _rate_place(table: Points) -> int | None:
    if len(found := bandwidth_places(table)) == 1:
        return found[0]
    return table.place(names_rate) if table.width == 2 else None


def _time_place(table: Points) -> int | None:
    if (time := table.place(_names_time)) is None:  # `duration_ms` has a unit of time too
        return table.place(lambda title: _named(CLOCK, title) and _names_time(title))
    return time


def _given_place(table: Points, column: int | str | None, setting: str) -> int | None:
    if column is None:
        return None
    if isinstance(column, int):
        place = column - 1 if column <= len(table.titles[0]) else None
    else:
        place = table.place(lambda title: plain_name(title) == plain_name(column))
    if place is None:
        hint = f"give `{setting}` a number from 1 on, or one of {some_of(table.titles[0])}"
        raise ConfigError(f"it has no single column `{column}`", hint)
    return place


def _unit(sizes: Mapping[str, float], given: str | None, title: str, hint: str) -> float:
    """Return the size of the given unit, or else of the only one in a column's title."""
    if given is None:
        if FACTOR.search(title):
            raise ConfigError(f"the title `{title}` has a factor", f"convert it, and {hint}")
        return min(own) if len(own := _named(sizes, title)) == 1 else 1.0
    for pattern, size in sizes.items():
        if re.fullmatch(pattern, BREAK.sub(" ", given).strip(), re.IGNORECASE):
            return size
    raise ConfigError(f"the unit `{given}` is unknown", hint)


def check_milliseconds(table: Points) -> None:
    """Raises ConfigError if the title of the only column is one word for something else."""
    if names_rate(rate := table.title(0).partition("\t")[2]):
        raise ConfigError(f"its column `{rate}` is empty", "")
    title = BREAK.sub(" ", table.title(0)).lower().removeprefix("time").strip()
    for pattern, size in {**SECONDS, **RATES}.items():
        if re.fullmatch(pattern, title) and (pattern in RATES or size != 1e-3):
            raise ConfigError(f"its only column is `{title}`", "")


def names_rate(title: str) -> bool:
    return bool(_named(RATES, title))


def _names_time(title: str) -> bool:
    is_other = names_rate(title) or is_no_bandwidth(title)
    return bool(_named({**SECONDS, **CLOCK}, title)) and not is_other


def _named(sizes: Mapping[str, float], text: str) -> dict[float, str]:
    """Return the units that a text names, by their sizes. No word counts for two."""
    words, found = BREAK.sub(" ", text), {}
    for pattern, size in sizes.items():
        form = re.compile(rf"\b({pattern})\b", re.IGNORECASE)
        if unit := form.search(words):
            words, found[size] = form.sub("", words), unit[0]
    return found
