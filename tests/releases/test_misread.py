"""Stored runs whose files of devices and links an earlier release has read otherwise."""

import json
from pathlib import Path

import pytest

import flame
from flame.config.fingerprint import condition_fp, run_fp
from flame.migrations.old_trace_formats import (
    had_other_columns,
    had_other_order,
    had_other_rates,
    names_owners_otherwise,
)
from flame.store.rundir import RunDir
from tests.releases.rewritten import Line, condition, of_release

PHONE = {"2st": [[0, 2], [400, 0], [500, 2]]}
INTERVALS = {"active": [0], "inactive": [400], "finish_time": 500}


@pytest.fixture(autouse=True)
def own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize(("client", "skip_s"), [(PHONE, 300), (INTERVALS, None)])
def test_a_run_that_was_cut_stands_only_for_one_with_skip_s(client, skip_s):
    Path("online.json").write_text(json.dumps({"1": client}))
    given = {"trace": "file", "path": "online.json", "reuse": True}
    new = flame.run(condition(dropouts="wait", availability=given), runs="runs")
    assert RunDir(new.path).condition.availability.skip_s is None
    old, meant = (
        RunDir(of_release(new, "0.13.0")),
        condition(dropouts="wait", availability=given | {"skip_s": skip_s}),
    )
    assert old.condition.availability.skip_s == skip_s
    assert (old.run_fp, old.condition_fp) == (run_fp(meant), condition_fp(meant))
    assert not old.corrections


@pytest.mark.parametrize(
    ("text", "was_misread"),
    [
        ("0\t1,210\n2\t980.25\n", True),
        ("time,MiB/s\n0,1\n2,3\n", True),
        ("Mbit/s,seconds\n1,0\n3,2\n", True),
        ("seconds;Mbit/s\n0.5;1,25\n2;980\n", False),
        ("1\n4\n", False),
    ],
)
def test_only_misread_traces_count(text, was_misread):
    Path("link").write_text(text)
    assert had_other_rates(Path("link")) == was_misread


@pytest.mark.parametrize(
    ("held", "was_misread"),
    [
        ({"4g_2": 1, "4g_10": 2}, True),
        ([{"id": 2, "delay": 1}, {"id": 1, "delay": 2}], True),
        ([{"name": "T1", "delay": 1}, {"name": "T0", "delay": 2}], True),
        ([{"name": "t1", "delay": 1}, {"name": "t0", "delay": 2}], False),
        ([{"id": 1, "delay": 1}, {"id": 2, "delay": 2}], False),
        ({"pi_10": 1, "jetson_2": 2, "pi_3": 3}, False),
        ([*range(1, 13)], False),
    ],
)
def test_only_devices_in_another_order_count(held, was_misread):
    Path("delays.json").write_text(json.dumps(held))
    assert had_other_order("delays.json") == was_misread


def test_a_run_is_corrected_only_by_the_files_that_it_had():
    Path("link").write_text("time,MiB/s\n0,1\n2,3\n")
    Path("delays.json").write_text('{"4g_2": 1, "4g_10": 2}')
    files = {"network": {"up_trace": "link"}, "delays": {"registry": "delays.json", "reuse": True}}
    new = flame.run(condition(**files), runs="runs")
    assert not RunDir(new.path).corrections
    assert RunDir(of_release(new, "0.13.0")).corrections == {"trace_numbers", "device_order"}
    Path("link").write_text("time,MiB/s\n0,2\n2,3\n4,5\n")
    assert not RunDir(new.path).corrections


@pytest.mark.parametrize(
    ("key", "was_misread"), [("client_{}", True), ("client_{:02}", False), ("{}", False)]
)
def test_only_keys_that_sort_otherwise_as_text_tell_of_owners(key, was_misread):
    Path("delays.json").write_text(json.dumps({key.format(n): n for n in range(1, 13)}))
    assert names_owners_otherwise("delays.json") == was_misread


class Owned(Line):
    def train(self):
        return *super().train(), {"owner": ["client_2", "client_10"] * 10}


@pytest.mark.slow
@pytest.mark.parametrize("is_by_owner", [True, False])
def test_owners_of_a_column_have_had_other_devices(is_by_owner):
    Path("delays.json").write_text('{"client_2": 1, "client_10": 2}')
    settings = {"task": Owned(), "clients": 2, "delays": {"registry": "delays.json"}}
    settings |= {"partition": {"type": "column", "by": "owner"}} if is_by_owner else {}
    new = flame.run(condition(**settings), flame.World(pool=0), runs="runs")
    assert not RunDir(new.path).corrections
    found = RunDir(of_release(new, "0.13.0")).corrections
    assert found == ({"owner_order"} if is_by_owner else set())


@pytest.mark.parametrize(
    ("text", "was_misread"),
    [
        ("time,goodput,loss_rate\n0,1,0.1\n", True),
        ("time;speed;downlink\n0;50;1\n", True),
        ("timestamp,mbps\n1700000000000,1\n", True),
        ("time;loss;kbit/s\n0;0,1;1.000\n", True),
        ("time_ms,mbps\n1700000000000,1\n", False),
        ("Mbit/s,seconds,rtt\n1,0,5\n", False),
        ("time,speed,cell\n0,1,2\n", False),
        ("0 4.040\n", False),
        ("1\n4\n", False),
    ],
)
def test_only_traces_with_another_column_or_clock_count(text, was_misread):
    Path("link").write_text(text)
    assert had_other_columns(Path("link"), True) == was_misread


def test_a_run_with_another_column_of_its_trace_is_corrected():
    Path("link").write_text("time,goodput,loss_rate\n0,1,0.1\n")
    network = {"up_trace": "link", "up_format": {"rate_unit": "Mbit/s"}}
    new = flame.run(condition(network=network), runs="runs")
    assert not RunDir(new.path).corrections
    assert RunDir(of_release(new, "0.14.0")).corrections == {"trace_columns"}
    assert not RunDir(of_release(new, "0.13.0")).corrections
