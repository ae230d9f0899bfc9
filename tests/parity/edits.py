"""Edits the files of a run. A test changes one thing, and everything else stays."""

from collections.abc import Callable
from dataclasses import asdict
from typing import Any

import orjson

from flame.store.rundir import RunDir
from flame.telemetry.checksums import NAME as CHECKSUMS
from flame.telemetry.reader import files_of, parts_of
from flame.telemetry.records import Record
from tests.determinism.digests import journal, write_steps

Line = dict[str, Any]


class Edit:
    """Changes the files of one run, as if it had written them like that. Tables that were read
    before don't change.
    """

    def __init__(self, run: RunDir) -> None:
        self.path = run.path
        (run.path / CHECKSUMS).unlink(missing_ok=True)

    def lines(self, change: Callable[[list[Line]], list[Line]]) -> None:
        """Rewrite each telemetry file by `change`. Blocks become lines, which can hold anything."""
        for file in files_of(self.path / "telemetry"):
            lines = [line for part in parts_of(file) for line in part.lines()]
            file.unlink()
            file.with_suffix(".jsonl").write_bytes(
                b"".join(
                    orjson.dumps(line, option=orjson.OPT_APPEND_NEWLINE) for line in change(lines)
                )
            )

    def each(
        self,
        kind: str,
        change: Callable[[Line], None],
        where: Callable[[Line], bool] = lambda record: True,
    ) -> None:
        """Change the records of `kind` for which `where` holds, in place."""

        def apply(lines: list[Line]) -> list[Line]:
            for line in lines:
                if line["record"]["kind"] == kind and where(line["record"]):
                    change(line["record"])
            return lines

        self.lines(apply)

    def set(
        self, kind: str, where: Callable[[Line], bool] = lambda record: True, **values: Any
    ) -> None:
        """Set fields of the records of `kind`.

        values: new values, or functions of the record.
        """

        def change(record: Line) -> None:
            record.update(
                {
                    name: value(record) if callable(value) else value
                    for name, value in values.items()
                }
            )

        self.each(kind, change, where)

    def drop(self, kind: str, where: Callable[[Line], bool] = lambda record: True) -> None:
        """Remove records of `kind`."""
        self.lines(
            lambda lines: [
                line
                for line in lines
                if line["record"]["kind"] != kind or not where(line["record"])
            ]
        )

    def forget(self, kind: str, name: str) -> None:
        """Remove a field from every record of `kind`."""
        self.each(kind, lambda record: record.pop(name, None))

    def repeat(self, kind: str, where: Callable[[Line], bool], **values: Any) -> None:
        """Write records of `kind` twice, the second time with other values.

        Later records are renumbered.
        """

        def apply(lines: list[Line]) -> list[Line]:
            out: list[Line] = []
            for line in lines:
                out.append(line)
                if line["record"]["kind"] == kind and where(line["record"]):
                    out.append(line | {"record": line["record"] | values})
            return renumber(out)

        self.lines(apply)

    def add(self, record: Record, after: Callable[[Line], bool]) -> None:
        """Add a record of the server after the first line for which `after` is true."""

        def apply(lines: list[Line]) -> list[Line]:
            place = next(
                (number for number, line in enumerate(lines) if after(line["record"])), None
            )
            if place is None:
                return lines
            fresh = lines[place] | {"record": orjson.loads(orjson.dumps(asdict(record)))}
            return renumber([*lines[: place + 1], fresh, *lines[place + 1 :]])

        self.lines(apply)

    def swap(self, kind: str, one: int, two: int) -> None:
        """Exchange two records of `kind`, given by their ids."""

        def apply(lines: list[Line]) -> list[Line]:
            found = {
                line["record"]["id"]: place
                for place, line in enumerate(lines)
                if line["record"]["kind"] == kind
            }
            if one in found and two in found:
                first, second = found[one], found[two]
                lines[first], lines[second] = lines[second], lines[first]
            return renumber(lines)

        self.lines(apply)

    def steps(self, change: Callable[[list[Line]], Any]) -> None:
        """Change the steps of a simulation that wrote all of them.

        The result looks like the journal of a machine that isn't deterministic.
        """
        file = journal(self.path)
        header, *lines = file.read_bytes().splitlines()
        steps = [orjson.loads(line)["step"] for line in lines]
        change(steps)
        write_steps(file, header, steps)

    def verdict(self, **values: Any) -> None:
        """Change verdict.json."""
        self.rewrite("verdict.json", lambda stored: stored.update(values))

    def stored(self, change: Callable[[Line], None]) -> None:
        """Change condition.json."""
        self.rewrite("condition.json", change)

    def rewrite(self, name: str, change: Callable[[Line], Any]) -> None:
        stored = orjson.loads((self.path / name).read_bytes())
        change(stored)
        (self.path / name).write_bytes(orjson.dumps(stored))


def renumber(lines: list[Line]) -> list[Line]:
    """Give the lines of each node consecutive numbers again."""
    seen: dict[str, int] = {}
    for line in lines:
        line["seq"] = seen[line["node"]] = seen.get(line["node"], -1) + 1
    return lines


def cycle_is(number: int) -> Callable[[Line], bool]:
    """Return a function that tells whether a record belongs to this cycle."""
    return lambda record: record.get("at", {}).get("cycle") == number


def id_is(*numbers: int) -> Callable[[Line], bool]:
    """Return a function that tells whether a record is about one of these assignments."""
    return lambda record: record.get("id") in numbers
