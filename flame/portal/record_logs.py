"""Records on disk: `flame portal RUN --record-log DIR`.

The path of a record is the path of its file: `root.log`, `root/fast.log`, `root/fast/t7.log`. A
file has one JSON object a line, and begins with `meta`. It has at most two segments: when the
newer one, `.log`, is full, it replaces the older one, `.log.1`. What is dropped then is counted in
the next `meta` as `dropped`, and an alert `log_dropped` follows, so that nobody takes a part for
the whole.
"""

from pathlib import Path

import orjson

from flame.portal.alerts import Event
from flame.portal.derived_records import Record
from flame.portal.node_records import History
from flame.store.rundir import RunDir
from flame.system.durable_files import move

MOST_BYTES = 32 << 20
"""Of one node, both segments together."""


class RunLog:
    """The logs of a run, which may still be going on. Older ones are replaced."""

    def __init__(self, run: RunDir, folder: Path, most_bytes: int = MOST_BYTES) -> None:
        self.run, self.folder, self._most = run, folder, most_bytes
        self.nodes: dict[str, NodeLog] = {}
        self._history = History(run)

    def advance(self) -> "RunLog":
        """Write everything that is new.

        Raises ValueError for a node whose path would leave the folder.
        """
        while records := self._history.advance():
            if records[0]["seq"] == 1:  # at the start, and after a resume
                self.nodes.clear()
            for record in records:
                path = record["path"]
                if path not in self.nodes:
                    file, meta = file_of(self.folder, path), self._history.meta()
                    self.nodes[path] = NodeLog(file, meta, self._most)
                self.nodes[path].write(record)
        return self


def file_of(folder: Path, path: str) -> Path:
    """Return the file of a node. Dots in names are kept."""
    parts = path.split("/")
    if any(part in ("", ".", "..") or "\\" in part or "\0" in part for part in parts):
        raise ValueError(f"`{path}` isn't the path of a node")
    return folder.joinpath(*parts[:-1], f"{parts[-1]}.log")


class NodeLog:
    """The log of one node. An old one is replaced."""

    def __init__(self, file: Path, meta: Record, most_bytes: int) -> None:
        self._file, self._meta, self._most = file, meta, most_bytes // 2
        self._older = file.with_name(f"{file.name}.1")
        self._lines, self._older_lines, self._dropped = 0, 0, 0
        file.parent.mkdir(parents=True, exist_ok=True)
        self._older.unlink(missing_ok=True)
        self._begin()

    def _begin(self) -> None:
        head = orjson.dumps(self._meta | {"dropped": self._dropped}) + b"\n"
        self._file.write_bytes(head)
        self._size, self._lines = len(head), 0

    def write(self, record: Record) -> None:
        """Append a record."""
        line = orjson.dumps(record) + b"\n"
        if self._size + len(line) > self._most and self._lines:
            self._dropped += self._older_lines
            self._older_lines = self._lines
            move(self._file, self._older)
            self._begin()
            if self._dropped:
                self._append(orjson.dumps(_dropped_event(record, self._dropped)) + b"\n")
        self._append(line)
        self._lines += 1

    def _append(self, line: bytes) -> None:
        with self._file.open("ab") as stream:
            stream.write(line)
        self._size += len(line)


def _dropped_event(record: Record, count: int) -> Record:
    """Return the alert that comes before `record`, and has its number."""
    event = Event("log_dropped", record["path"], "the oldest records of this log were dropped")
    place = {name: record[name] for name in ("v", "seq", "path", "vt", "wall", "ts")}
    return place | {"kind": "event"} | event.described() | {"count": count, "again": False}
