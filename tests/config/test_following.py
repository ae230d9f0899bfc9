"""Defaults run the experiment that the written settings describe, or the run is refused."""

import shutil
from pathlib import Path

import pytest

import flame
from flame.config.checks.degenerate_settings import collapses
from flame.config.experiments import Experiments, shipped
from flame.config.fingerprint import condition_fp
from flame.config.fleet import device_files
from flame.config.fleet.wan import Wan
from flame.config.layers import Patch
from flame.hardware.device_assignment import DeviceFleet
from flame.launch.preflight.checks.condition_and_world import check_possible, objections
from tests.refusals import assert_refused

STOP = {"stop": {"rounds": 2}}
AWAY = {"availability": {"trace": "syn_20"}, "clients_per_round": 3}
BY_SIZE = {"type": "with_replacement", "by": "samples"}
BOARD = "prices: {all: {gflop_s: 20, gb_s: 4, call_us: 10}}\n"
DIGITS = "flame.examples.algorithms.handwriting:Digits"


def from_file(baselines, *flags, only=None, defaults=None, **settings):
    run_set = {"baselines": baselines, "seeds": [1], **STOP, **settings}
    sections = {"defaults": defaults, "run_sets": {"mine": run_set}}
    registry = Experiments(Path("experiments.yaml"), sections, shipped())
    found = registry.resolve("mine", only=only, patches=[*map(Patch.parse, flags)])
    return [each.condition for each in found]


def try_to_start(found):
    check_possible(found, flame.World())


def condition(baseline="fedavg", **settings):
    """Return it, if a file and Python agree on it."""
    found = flame.Condition(baseline=baseline, **STOP, **settings)
    assert from_file([baseline], **settings) == [found]
    assert flame.Condition(**found.model_dump()) == found
    return found


@pytest.mark.parametrize(
    ("baseline", "settings", "awareness"),
    [
        ("fedavg", AWAY, "oracular"),
        ("fedavg", {}, "none"),
        ("fedavg", AWAY | {"awareness": "none"}, "none"),
        ("fwdllm", AWAY, "none"),
        ("fwdllm_paper", AWAY, "none"),
        ("fwdllm_plus", AWAY, "oracular"),
    ],
)
def test_a_server_knows_who_is_online_unless_it_is_meant_to_be_blind(baseline, settings, awareness):
    assert condition(baseline, **settings).awareness == awareness


def test_the_defaults_of_a_file_can_still_give_fwdllm_eyes():
    [found] = from_file(["fwdllm"], defaults={"awareness": "oracular"}, **AWAY)
    assert found.awareness == "oracular"


@pytest.mark.parametrize(
    ("settings", "sizes"),
    [
        ({"buffer_size": 3}, (3, 3)),
        ({"buffer_size": 3, "concurrency": 7}, (3, 7)),
        ({"buffer_size": 5, "stragglers": "drop"}, (5, 10)),
        ({"buffer_size": 5, "deadline_s": 9}, (5, 10)),
        ({"buffer_size": 3, "baseline": "fedbuff"}, (3, 10)),
        ({"select": "all"}, (40, 40)),
        ({"select": "all", "buffer_size": 30, "stragglers": "drop"}, (30, 40)),
        ({"select": "all", "baseline": "fedasync"}, (1, 40)),
        ({"buffer_size": 20}, (20, 20)),
        # These can't change a run, so its stored settings stay.
        ({"buffer_size": 4, "clients": 4}, (4, 10)),
        ({"select": "all", "clients": 4}, (4, 10)),
    ],
)
def test_the_sizes_of_a_round_follow_what_is_written(settings, sizes):
    found = condition(**{"clients": 40} | settings)
    assert (found.buffer_size, found.concurrency) == sizes


def test_smaller_rounds_take_turns():
    assert flame.Condition(method="fedavg", buffer_size=3, **STOP).select.type == "random"


@pytest.mark.parametrize(
    ("settings", "shares", "warns"),
    [
        ({"select": BY_SIZE}, "uniform", False),
        ({"select": BY_SIZE, "method": {"shares": "samples"}}, "samples", True),
        ({"select": BY_SIZE, "aggregate": "median"}, "samples", False),
        ({"select": "with_replacement"}, "samples", False),
        ({"select": {"by": "samples"}}, "samples", True),
    ],
)
def test_sizes_count_once_in_a_draw_with_replacement(settings, shares, warns):
    found = condition(clients_per_round=4, **settings)
    assert found.method.shares == shares
    assert any("twice" in each for each in collapses(found, {"t0": 1, "t1": 3}, False)) == warns


@pytest.mark.parametrize("name", device_files.shipped_names())
def test_each_shipped_device_has_a_link_with_its_source(name):
    device, *_ = device_files.read_group(name)
    assert "Ookla" in device.sources["link"]
    assert condition(hardware=name).network == Wan(**dict(device.link))


@pytest.mark.parametrize(
    "entries",
    [["a100", "phones"], [{"device": "phones", "share": 9}, {"device": "a100", "share": 2}]],
)
def test_each_client_has_the_link_of_its_own_device(entries):
    found = condition(hardware=entries, clients=23)
    fleet = DeviceFleet(found.hardware, device_files.read_hardware(found.hardware), 23)
    rates = [found.network.mbit("up", client) for client in range(23)]
    assert rates == [fleet.device(client).link.up_mbit for client in range(23)]
    assert len({*rates}) == 2


@pytest.mark.parametrize("network", [{}, {"up_mbit": 1}])
def test_a_written_network_replaces_the_link_whole(network):
    assert condition(hardware="phones", network=network).network == Wan(**network)


def test_a_flag_replaces_the_link_whole():
    [found] = from_file(["fedavg"], "network.up_mbit=1", hardware="phones")
    assert found.network == Wan(up_mbit=1)


def test_an_own_device_needs_a_link_a_network_or_a_system_model(tmp_path):
    (board := tmp_path / "board.yaml").write_text(BOARD)
    own = {"hardware": ["phones", str(board)]}
    assert_refused(lambda: try_to_start(condition(**own)), "`board`", "`network: {}`")
    try_to_start(condition(**own, network={}))
    model = {"system_model": "flame.examples.tiers.encryption:Ckks"}
    try_to_start(condition(**own, **model))
    assert condition(hardware="phones", **model).network == Wan()
    (linked := tmp_path / "linked.yaml").write_text(BOARD + "link: {down_mbit: 8, up_mbit: 2}")
    assert condition(hardware=str(linked)).network == Wan(down_mbit=8, up_mbit=2)


@pytest.mark.parametrize(
    ("edited", "used"), [("a100", "a100"), ("phones", "phones"), ("raspberry_pi_5", "phones")]
)
def test_an_edit_of_a_shipped_device_changes_the_fingerprint(edited, used, tmp_path, monkeypatch):
    found = condition(hardware=used, network={})
    before = condition_fp(found)
    monkeypatch.setattr(
        device_files, "SHIPPED", shutil.copytree(device_files.SHIPPED, tmp_path / "copy")
    )
    assert condition_fp(found) == before
    file = device_files.file_of(edited)
    file.write_text(file.read_text("utf-8") + "speed: 2\n", "utf-8")
    assert condition_fp(found) != before


def test_an_own_task_needs_a_method():
    assert_refused(lambda: try_to_start(flame.Condition(task=DIGITS, **STOP)), "`method: fedavg`")
    for meant in ({"method": "forward_gradient"}, {"baseline": "fwdllm"}):
        try_to_start(flame.Condition(task=DIGITS, **STOP, **meant))


def test_all_clients_need_a_slot_each():
    few = condition(select="all", clients=20, clients_per_round=5)
    assert_refused(lambda: try_to_start(few), "first 5 of 20", "`select: random`")
    try_to_start(condition(select="all", clients=20))


@pytest.mark.parametrize(("baseline", "count"), [("oracle", 4), ("fedasync", 1)])
def test_clients_per_round_must_leave_some_asynchrony(baseline, count):
    sizes = {"clients_per_round": count}
    assert_refused(lambda: flame.Condition(baseline=baseline, **sizes, **STOP), "`concurrency`")
    assert_refused(lambda: from_file([baseline], **sizes), "`concurrency`")
    assert condition(baseline, **sizes, concurrency=6).concurrency == 6


@pytest.mark.parametrize(
    ("baseline", "shared"),
    [
        ("scaffold", {"method": "fedavg"}),
        ("scaffold", {"method": "flame.examples.algorithms.fedcm:FedCm"}),
        ("oort", {"select": "random"}),
        ("fedadam", {"server_opt": {"type": "sgd", "lr": 1}}),
        ("fedbuff", {"loop": "sync", "refill": "at_close"}),
    ],
)
def test_a_shared_setting_can_not_replace_a_namesake(baseline, shared, tmp_path):
    both = ["fedavg", baseline]
    assert_refused(lambda: from_file(both, **shared), f"`{baseline}`", "several baselines")
    assert_refused(lambda: flame.experiment(both, runs=tmp_path, **STOP, **shared), f"`{baseline}`")
    assert from_file([baseline], **shared) == from_file(both, override={baseline: shared})[1:]


def test_fedbuff_may_share_a_selector():
    made = from_file(["fedasync", "fedbuff"], select="async_oort")
    assert [each.select.type for each in made] == ["async_oort"] * 2


def test_a_flag_replaces_a_namesake_only_of_a_single_baseline():
    both = ["fedavg", "oort"]
    assert_refused(lambda: from_file(both, "select=random"), "`oort`")
    assert from_file(both, "select=random", only=["oort"])[0].select.type == "random"


@pytest.mark.parametrize(
    "shared",
    [
        {"method": {"lr": 0.05}},
        {"method": "flame.examples.algorithms.fedcm:FedCm"},
        {"loop": "async"},
    ],
)
def test_baselines_may_share_what_leaves_their_namesakes(shared):
    assert len(from_file(["fedavg", "fedadam"], **shared)) == 2


@pytest.mark.parametrize(
    ("stop", "rules"),
    [
        ({"rounds": 2}, ["variance", "cap"]),
        ({"cycles": 60}, ["variance", "cap"]),
        ({"cycles": 59}, ["variance"]),
    ],
)
def test_the_default_gate_has_a_cap_wherever_that_could_apply(stop, rules):
    found = flame.Condition(stop=stop)
    assert [rule.type for rule in found.commit] == rules
    assert not [*objections(found)]
