"""A run that grows, and requests that go straight to the application, without a socket."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import orjson
from starlette.types import ASGIApp

from flame.launch.folder.run_list import verdict_of
from flame.portal import server
from flame.portal.derived_records import Record
from flame.portal.node_records import History
from flame.portal.opened_runs import OpenedRuns
from flame.portal.run_list import listing
from flame.portal.tables import ComparedRuns
from flame.store.rundir import RunDir

Answer = tuple[int, bytes]
App = ASGIApp


def listed(*paths: Path) -> Record:
    """Return the list of these runs, and in `arms` the rows of all its experiments."""
    found = listing(OpenedRuns(verdict_of, are_named=False).read(paths))
    return found | {"arms": [arm for each in found["experiments"] for arm in each["arms"]]}


def compared(*paths: Path) -> ComparedRuns:
    return ComparedRuns(OpenedRuns(verdict_of, are_named=True).read(paths))


class Growing:
    """A run whose telemetry appears bit by bit."""

    def __init__(self, run: RunDir) -> None:
        self.run, self.verdict = run, "GOING"
        self.records: list[Record] = orjson.loads(orjson.dumps(_all(run)))
        (self._file,) = (run.path / "telemetry").glob("*.jsonl")
        self._text = self._file.read_bytes()
        self._file.write_bytes(b"")
        self._size = 0

    def grow(self, part: float) -> None:
        """Have at least this part of the whole on disk, whole lines or not."""
        self._size = max(self._size, round(len(self._text) * part))
        self._file.write_bytes(self._text[: self._size])

    def app(self, **options: Any) -> App:
        sources = server.Sources(
            lambda: {self.run.label: self.run.path}, lambda _: self.verdict, lambda _: None
        )
        return server.application(sources, **options)


def _all(run: RunDir) -> list[Record]:
    history, found = History(run), list[Record]()
    while new := history.advance():
        found += new
    return found


@asynccontextmanager
async def opened(
    app: App, path: str, query: Mapping[str, Any], **headers: str
) -> AsyncIterator[Callable[[], Awaitable[Any]]]:
    """Make a request. What it gives returns the next message of the answer."""
    messages: asyncio.Queue[Any] = asyncio.Queue()
    asked = iter([{"type": "http.request", "body": b"", "more_body": False}])

    async def receive() -> Any:
        return next(asked, None) or await asyncio.Future()

    names = {"host": "localhost:8265"} | {key.replace("_", "-"): headers[key] for key in headers}
    scope = {
        "type": "http",
        "asgi": {"version": "3.0", "spec_version": "2.4"},
        "method": "GET",
        "path": path,
        "raw_path": path.encode(),
        "query_string": urlencode(query).encode(),
        "headers": [(key.encode(), value.encode()) for key, value in names.items()],
    }
    task = asyncio.create_task(app(scope, receive, messages.put))
    try:
        yield messages.get
    finally:
        task.cancel()
        with suppress(asyncio.CancelledError):
            await task


async def get(
    app: App, path: str, query: Mapping[str, Any] | None = None, **headers: str
) -> Answer:
    """Return status and body."""
    async with opened(app, path, query or {}, **headers) as message:
        status, body = (await message())["status"], b""
        while (part := await message()).get("more_body"):
            body += part["body"]
        return status, body + part["body"]
