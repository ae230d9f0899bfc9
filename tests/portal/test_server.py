"""The server: no gap and no duplicate for a reader that comes and goes, and nothing for strangers.

Requests go straight to the application, without a socket.
"""

import asyncio
from contextlib import suppress
from pathlib import Path
from random import Random
from typing import Any

import orjson
import pytest
from prometheus_client.parser import text_string_to_metric_families

from flame.portal import server
from flame.portal.derived_records import ROOT, Record
from flame.portal.node_records import MOST_ROWS, concerns
from tests.parity.fixtures import asynchronous, write_run
from tests.portal.asking import Growing, compared, get, opened


@pytest.fixture
def growing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Growing:
    monkeypatch.setattr(server, "PAUSE_S", 0)
    return Growing(write_run(tmp_path, asynchronous(stop={"cycles": 40}), "sim"))


def parse(text: bytes) -> list[Record]:
    """Return the numbered records among some events."""
    lines = [event.split(b"\n") for event in text.split(b"\n\n") if event.startswith(b"id: ")]
    return [orjson.loads(data.removeprefix(b"data: ")) for _, data in lines]


@pytest.mark.slow
def test_two_hundred_reconnects_lose_nothing_and_repeat_nothing(
    growing: Growing,
) -> None:
    expected = [each for each in growing.records if concerns(each, ROOT)]

    async def watch() -> list[Record]:
        app, random, seen = growing.app(), Random(7), list[Record]()
        for number in range(200):
            growing.grow((number + 1) / 200)
            if number == 199:
                growing.verdict = "COMPLETED"
            last = {"last_event_id": str(seen[-1]["seq"])} if seen else {}
            query = {"run": growing.run.label, "path": ROOT}
            async with opened(app, "/stream", query, **last) as message:
                assert (await message())["status"] == 200
                for _ in range(random.randint(1, 3)):
                    growing.grow((number + 1 + random.random()) / 200)
                    with suppress(TimeoutError):
                        async with asyncio.timeout(0.01):
                            seen += parse((await message())["body"])
                while number == 199 and (part := await message()).get("more_body"):
                    seen += parse(part["body"])
        return seen

    assert asyncio.run(watch()) == expected


def test_a_reader_that_does_not_read_is_dropped(growing: Growing, monkeypatch: Any) -> None:
    monkeypatch.setattr(server, "QUEUED", 10)
    client = server.Viewer(ROOT)
    client.put(growing.records[:8])
    assert not client.lost
    client.put(growing.records)
    assert client.lost


def test_without_its_token_a_server_says_nothing(growing: Growing) -> None:
    async def ask() -> list[int]:
        app = server.Guard(growing.app(), "secret")
        queries = ({}, {"token": "wrong"}, {"token": "secret"})
        return [(await get(app, "/runs", query))[0] for query in queries]

    assert asyncio.run(ask()) == [403, 403, 200]


@pytest.mark.parametrize(
    ("path", "query", "status"),
    [
        ("/../../etc/passwd", {}, 404),
        ("/%2e%2e%2fetc", {}, 404),
        ("/node", {"run": "../other"}, 404),
        ("/node", {"run": "/etc"}, 404),
        ("/node", {"run": "{run}", "path": "root/../.."}, 404),
        ("/stream", {"run": "{run}", "path": "root/nobody"}, 404),
        ("/lanes", {"run": "{run}", "begin": "soon"}, 400),
        ("/history", {"run": "{run}", "n": "1" + "0" * 30, "after": "-1"}, 200),
        ("/parity", {"one": "{run}", "other": "../x"}, 404),
    ],
)
def test_strange_requests_are_refused_or_bounded(
    growing: Growing, path: str, query: dict[str, str], status: int
) -> None:
    growing.grow(1)
    growing.verdict = "COMPLETED"
    named = {key: value.replace("{run}", growing.run.label) for key, value in query.items()}
    found, body = asyncio.run(get(growing.app(), path, named))
    assert found == status, body
    assert status != 200 or len(orjson.loads(body)) <= MOST_ROWS
    assert b"Traceback" not in body


def test_prometheus_gets_the_last_values_of_runs_that_go_on(growing: Growing) -> None:
    growing.grow(1)
    _, body = asyncio.run(get(growing.app(), "/metrics"))
    scores = [row["metrics"]["score"][0] for row in growing.records if "evaluated" in row]
    families = [*text_string_to_metric_families(body.decode())]
    assert {family.type for family in families} == {"gauge"}
    samples = [sample for family in families for sample in family.samples]
    values = {(each.name, each.labels.get("node")): each.value for each in samples}
    assert len(values) == len(samples)
    assert {each.labels["run"] for each in samples} == {growing.run.label}
    assert values["flame_version", "root"] == 40
    assert values["flame_score", "root"] == scores[-1]
    assert not any("/t0" in (node or "") for _, node in values)
    growing.verdict = "COMPLETED"
    assert asyncio.run(get(growing.app(), "/metrics")) == (200, b"")


@pytest.mark.slow
def test_the_costs_to_targets_follow_a_run_that_goes_on(growing: Growing) -> None:
    def scores(part: float) -> list[float]:
        growing.grow(part)
        return [
            step["target"] for step in compared(growing.run.path).saved_targets(99)["steps"][:-1]
        ]

    before, halfway, whole = scores(0), scores(0.5), scores(1)
    assert before == []
    assert halfway == whole[: len(halfway)] != []
