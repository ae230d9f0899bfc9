"""YAML and device files as people write them, and the limits on their size."""

import json
import pickle
from pathlib import Path

import numpy as np
import pytest

import flame
from flame.config.experiments import Experiments, condition_of, shipped
from flame.config.files.yaml_files import read_file, read_large_yaml, read_yaml
from flame.config.registry import delays
from flame.data import text_files
from flame.errors import ConfigError
from flame.fleet.availability import traces
from flame.store.rundir import RunDir
from tests.refusals import assert_refused

TWO = {"clients": 2, "buffer_size": 2, "concurrency": 2, "stop": {"cycles": 1}}


class WithOptions(flame.LocalSgd):
    language: str = "en"
    options: dict = {}


def test_numbers_are_decimal():
    assert read_yaml("[050, 08, -.5, 1_000, 0x10, 1:30]", "it") == [50, 8, -0.5, 1000, 16, "1:30"]


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_own_keys_win_over_merged_ones(tmp_path, encoding):
    text = "a: &a {x: 1, y: 1}\r\nb: &b {y: 2, <<: *a}\r\nc: {<<: [*b, *a], x: 3}"
    (tmp_path / "a.yaml").write_bytes(text.encode(encoding))
    assert read_file(tmp_path / "a.yaml")["c"] == {"x": 3, "y": 2}


def test_a_key_may_be_followed_by_a_no_break_space():
    assert read_yaml("a:\xa0\n  - b:\xa01\n    c: x:\xa0y", "it") == {
        "a": [{"b": 1, "c": "x:\xa0y"}]
    }


@pytest.mark.parametrize("read", [read_yaml, read_large_yaml])
def test_no_break_spaces_may_be_all_that_sets_off_values(read):
    text = 'one:\n  on: [a, b]\n  "off": {c: d}\n  more:\n    - e\n    - f: g\n'
    assert read(text.replace(" ", "\xa0"), "it") == read(text, "it")
    assert read("a: [b\xa0c]\nd: 'e,\xa0f'", "it") == {"a": ["b\xa0c"], "d": "e,\xa0f"}


def test_a_file_that_was_copied_with_its_fence_is_told_so():
    text = '```json\n{"a": 1}\n```\n'
    assert_refused(lambda: read_yaml(text, "it"), "line 1", "three backticks")
    assert_refused(lambda: [*text_files.json_values(text, "it")], "line 1", "three backticks")


def test_a_name_in_wide_letters_gets_the_plain_one():
    assert_refused(lambda: condition_of(TWO | {"task": "\uff54\uff4f\uff59"}), "mean `toy`")


def method(settings):
    plain = read_yaml(f"{{type: '{__name__}:WithOptions', {settings}}}", "it")
    return condition_of(TWO | {"method": plain}).method


@pytest.mark.parametrize("settings", ["optimizer: {nesterov: no}", "options: {deep: [Off]}"])
def test_no_word_for_false_acts_as_true(settings):
    assert_refused(lambda: method(settings), "true or false")


def test_such_a_word_stays_where_a_text_is_meant():
    got = method("language: no, options: {mode: 'off'}")
    assert (got.language, got.options) == ("no", {"mode": "off"})


ALIASES = "- &a0 [1]\n" + "".join(f"- &a{n + 1} [*a{n}, *a{n}]\n" for n in range(40))
CHAIN = "- &a0 [1]\n" + "".join(f"- &a{n + 1} [*a{n}]\n" for n in range(2000))


@pytest.mark.parametrize(
    ("text", "limit"),
    [
        (ALIASES, "200,000"),
        (CHAIN, "50"),
        ("[" * 10**5, "50"),
        ("a: &a {b: *a}", "50"),
        ("&a [*a]", "50"),
    ],
    ids=["aliases", "chain", "brackets", "in itself", "all in itself"],
)
def test_a_file_past_a_limit_is_refused(text, limit):
    assert_refused(lambda: read_yaml(text, "it"), f"limit of {limit}", "line")


def test_only_the_sweep_that_is_asked_for_is_expanded():
    big = {"run_set": "toy", "grid": {name: [*range(100)] for name in "abcde"}}
    registry = Experiments(Path("a.yaml"), {"sweeps": {"big": big}}, shipped())
    assert registry.resolve("toy")
    assert_refused(lambda: registry.swept("big"), "10,000,000,000 points", "limit is 10,000")


def test_too_many_clients_are_refused():
    assert_refused(lambda: condition_of(TWO | {"clients": 10**30}), "limit is 10,000,000")


@pytest.fixture
def saved(tmp_path):
    def save(content):
        (tmp_path / "devices").write_bytes(
            content.encode() if isinstance(content, str) else content
        )
        return str(tmp_path / "devices")

    return save


@pytest.mark.parametrize(
    "content",
    [
        '\ufeff{"T01": 5, "t0 ": "2"}',
        '{"name": "t1", "delay": 5}\n{"name": "t0", "delay": 2}',
        "[2, 5]".encode("utf-16"),
        '{"4g_10": 5, "4g_2": 2}',
        '[{"id": 10, "delay": 5}, {"id": "9", "delay": 2}]',
        '[{"name": "T1", "delay": 5}, {"name": "T0", "delay": 2}]',
        '[{"name": "T4", "id": 1, "delay": 2}, {"name": "T4", "id": 1, "delay": 5}]',
        pickle.dumps({10: np.float32(5), 9: 2}),
    ],
)
def test_each_delay_goes_to_its_client(saved, content):
    assert delays(saved(content), ["t0", "t1"], False) == [2, 5]


@pytest.mark.parametrize(
    ("content", "message"),
    [
        ('{"t0": 1, "t2": 5}', "not `t1`"),
        ('{"t0": 1, "t1": 5, "t1": 6}', "`t1` twice"),
        ('{"version": 3, "1": 5, "2": 6}', "`version` among"),
        ('{"1": {"computation": 5}}', "per_pass"),
        ('{"id": {"0": 1, "1": 2}, "delay": {"0": 2, "1": 5}}', "fields where it should have"),
        (pickle.dumps({1: Path()}), "it needs `pathlib"),
    ],
)
def test_a_doubtful_file_of_delays_is_refused(saved, content, message):
    with pytest.raises(ConfigError, match=message):
        delays(saved(content), ["t0", "t1"], True)


def test_a_device_is_there_in_any_of_its_overlapping_intervals(saved):
    begins, ends = [7, 1, 2, 4, 8], [8, 5, 3, 6, 9]
    path = saved(json.dumps({"1": {"active": begins, "inactive": ends, "finish_time": 10}}))
    given = {"trace": "file", "path": path, "reuse": True}
    trace = traces(flame.Condition(**TWO, availability=given))["t0"]
    there = [second for second in range(10) if trace.state(second * 10**9) == "AVL_TRAIN"]
    assert there == [1, 2, 3, 4, 5, 7, 8]


def test_capacities_give_the_completion_times_of_fedscale(saved, tmp_path):
    devices = {
        1: {"computation": 40, "communication": 2},
        2: {"computation": 9, "communication": 7},
    }
    condition = flame.Condition(
        **TWO,
        method=flame.LocalSgd(steps=5, batch_size=4),
        delays={"registry": saved(pickle.dumps(devices)), "per_pass": {}},
        network={"of_devices": True},
    )
    run = flame.run(condition, runs=tmp_path)
    sent = RunDir(run.path).telemetry.frame("dispatch").sort("stamp_ns", "trainer").head(2)
    kbit = 63 * 64 / 1024  # the toy has 63 weights of 64 bits
    times = [
        3 * 4 * 5 * each["computation"] / 1000 + 2 * kbit / each["communication"]
        for each in devices.values()
    ]
    assert ((sent["due_ns"] - sent["stamp_ns"]) / 1e9).to_list() == pytest.approx(times)


def test_files_of_devices_and_traces_are_parsed_once_until_they_change(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("delays").write_text("[1, 2]")
    Path("online").write_text(json.dumps([{"active": [0], "inactive": [9], "finish_time": 9}] * 2))
    Path("link").write_text("0 5")
    files = {"delays": {"registry": "delays"}, "availability": {"trace": "file", "path": "online"}}
    files["network"] = {"up_trace": "link"}
    condition = flame.Condition(baseline="fedbuff", **TWO | files | {"buffer_size": 1})
    opened, read = [], text_files._read_within
    monkeypatch.setattr(
        text_files, "_read_within", lambda *given: opened.append(given[1].name) or read(*given)
    )
    flame.run(condition)
    assert [*map(opened.count, ("delays", "online", "link"))] == [1, 1, 1]
    Path("delays").write_text("[3, 4.5]")
    assert delays("delays", condition.nodes, False) == [3, 4.5]
