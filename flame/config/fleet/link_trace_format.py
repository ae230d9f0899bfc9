"""What a link's trace doesn't say about itself, and what the titles of its columns do say."""

import re
from collections.abc import Mapping
from typing import Literal

from pydantic import PositiveInt

from flame.core.link_trace import LinkTrace
from flame.core.time import SECOND
from flame.data.csv_rows import some_of
from flame.data.text_files import plain_name
from flame.data.xy_columns import Points
from flame.errors import ConfigError
from flame.policies.policy import Frozen
from flame.system.warning import Refusal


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


# ---- The columns of a link's trace by their titles, and the units that these name.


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
NO_UNIT = re.compile(r"(?i)\d[- ]?[a-z]+|(?<!in )\b([un]s|h|min|minute|hour|days)\b(?![)\]])")
"""In the prose of a title: `20 minutes on a bus`, or `rush hour`."""
PART_OF_UNIT = re.compile(r"[a-zA-Z][kmg]i?B(its?|ytes?)?[/pP]|(?i:mb(its?)?(/| per )(?!s))")
"""Where only a part of the unit would be read, as in `rxkB/s` or `Mbit/min`."""
USUAL_UNITS = "bit/s", "kbit/s", "Mbit/s", "B/s", "kB/s", "MB/s"


def columns_of(
    table: Points, given: TraceFormat, setting: str
) -> tuple[tuple[int, int], float, float]:
    """Return the places of time and rate, and their units in s and Mbit/s. Raises ConfigError.

    One title alone may be a part of a heading, so it neither swaps two columns nor gives a unit.
    setting: the name of `given`, for messages.
    """
    time, rate = _given_place(table, given.time, setting), _given_place(table, given.rate, setting)
    is_given = time is not None or rate is not None
    choose = f"name the columns by title or number, as in `{setting}: {{time: 1, rate: 2}}`"
    rate = _rate_place(table, setting) if rate is None else rate
    time = _time_place(table) if time is None else time
    is_named = is_given or (time is not None and rate is not None)
    if time is not None and time == rate:
        raise ConfigError(f"its column `{table.title(time)}` would be both time and rate", choose)
    try:
        time, rate = table.pair(time, rate) if is_named or table.width > 2 else (0, 1)
    except ConfigError as error:
        raise ConfigError(error.what, choose) from None
    of_time, of_rate = table.title(time), table.title(rate)
    if given.rate is None and has_no_bandwidth(table, rate):
        raise ConfigError(f"its column `{of_rate}` doesn't look like a bandwidth", choose)
    prose = table.prose if is_named else f"{table.prose} {of_time} {of_rate}"
    hint = f"give the unit of its times as `{setting}.time_unit`, such as s, ms or us"
    seconds = _given_unit(SECONDS, given.time_unit, hint) or _unit(
        SECONDS, of_time if is_named else "", f"{of_time} {NO_UNIT.sub(' ', prose)}", hint
    )
    hint = f"give the unit of its rates as `{setting}.rate_unit`, such as {', '.join(USUAL_UNITS)}"
    mbit = _given_unit(MBIT, given.rate_unit, hint) or _unit(
        {**MBIT, AMOUNT: 0.0}, of_rate if is_named else "", f"{of_rate} {prose}", hint
    )
    return (time, rate), seconds, mbit


def doubt_on_titles(
    table: Points, given: TraceFormat, setting: str, places: tuple[int, int], trace: LinkTrace
) -> Refusal | None:
    """Ask for the format, unless it or the header says which are the times and the rates' unit.

    trace: what these columns give with `columns_of`.
    """
    of_time, of_rate = map(table.title, places)
    has_titles = any(map(str.isalpha, of_time + of_rate))
    if not has_titles or (table.is_commented and not (_names_time(of_time) or names_rate(of_rate))):
        return None
    doubts, remedies = [], []
    is_unit = any(ONLY_UNIT.fullmatch(header[places[0]]) for header in table.headers)
    is_clock = is_unit or (_named(CLOCK, of_time) and _names_time(of_time))
    if not (is_clock or given.time or (given.time_unit and not names_rate(of_time))):
        doubts.append(f"`{of_time}` isn't titled as a time")
        remedies.append(
            f"`time: {places[0] + 1}` if `{of_time}` says when each rate begins (the trace then"
            f" lasts {trace.period / SECOND:g} s, unless you add another `time_unit`)"
        )
    units = _named(MBIT, of_rate)
    if not given.rate_unit and (len(units) != 1 or PART_OF_UNIT.search(of_rate)):
        mean = trace.mean_mbit / next(iter(units), 1)
        sizes = {unit: _given_unit(MBIT, unit, "") or 1 for unit in USUAL_UNITS}
        choices = (f"`rate_unit: {unit}` ({mean * size:.4g})" for unit, size in sizes.items())
        doubts.append(f"`{of_rate}` has no known unit")
        remedies.append(f"one of these, each with its mean in Mbit/s: {', '.join(choices)}")
    remedy = f"give `{setting}` {', and '.join(remedies)}"
    return Refusal(f"in its header, {', and '.join(doubts)}", remedy) if doubts else None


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


def _rate_place(table: Points, setting: str) -> int | None:
    if len(found := bandwidth_places(table)) == 1:
        return found[0]
    if table.width == 2:
        return table.place(names_rate)
    if found:
        rivals = ", ".join(f"`{table.title(at)}`" for at in found[:10])
        hint = f"give the title of the right one as `{setting}.rate`"
        raise ConfigError(f"several of its columns may be the bandwidth: {rivals}", hint)
    return None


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


def _given_unit(sizes: Mapping[str, float], unit: str | None, hint: str) -> float | None:
    if unit is None:
        return None
    for pattern, size in sizes.items():
        if re.fullmatch(pattern, BREAK.sub(" ", unit).strip(), re.IGNORECASE):
            return size
    raise ConfigError(f"the unit `{unit}` is unknown", hint)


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


def _unit(sizes: Mapping[str, float], title: str, prose: str, hint: str) -> float:
    """Return the unit of a column's title. Prose may be about anything, so its unit is refused."""
    if FACTOR.search(title):
        raise ConfigError(f"the title `{title}` has a factor", f"convert it, and {hint}")
    if len(own := _named(sizes, title)) == 1 and all(own):
        return next(iter(own))
    for unit in (unit for size, unit in _named(sizes, prose).items() if size != 1):
        raise ConfigError(f"its title has the unit `{unit}`", hint)
    return 1.0


def _named(sizes: Mapping[str, float], text: str) -> dict[float, str]:
    """Return the units that a text names, by their sizes. No word counts for two."""
    words, found = BREAK.sub(" ", text), {}
    for pattern, size in sizes.items():
        form = re.compile(rf"\b({pattern})\b", re.IGNORECASE)
        if unit := form.search(words):
            words, found[size] = form.sub("", words), unit[0]
    return found
