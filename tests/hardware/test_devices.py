"""Files of devices, who gets which, and the fit of prices."""

from collections import Counter
from functools import cache

import numpy as np
import pytest
import torch
import transformers

import flame
from flame.config.fleet.device_files import read_group, read_hardware, shipped_names, write_device
from flame.counting.benchmark import counts_of, forward_pass, training_step
from flame.counting.meta_device import MetaDeviceMode
from flame.hardware.counts import AMOUNTS, Counts
from flame.hardware.device import DeviceModel
from flame.hardware.device_assignment import DeviceFleet
from flame.hardware.price_fit import USUAL, TimedStep, fit_device, off_when_left_out
from tests.counting.small import condition, device_file
from tests.refusals import assert_refused


def names_of(hardware, clients):
    entries = condition(hardware=hardware).hardware
    fleet = DeviceFleet(entries, read_hardware(entries), clients)
    return [fleet.device(client).name for client in range(clients)]


def test_devices_go_in_turn_or_by_shares(tmp_path):
    a, b = (device_file(tmp_path, name) for name in "ab")
    mixed = device_file(tmp_path, devices=[{"name": "c", "share": 3}, {"name": "d"}])
    assert names_of([a, b, b], 5) == [*"abbab"]
    assert Counter(names_of([a, mixed], 16)) == {"a": 8, "c": 6, "d": 2}
    by_shares = names_of([{"device": a, "share": 1}, {"device": mixed, "share": 4}], 100)
    assert Counter(by_shares) == {"a": 20, "c": 60, "d": 20}
    assert {*by_shares[:10]} == {*"acd"}


def test_the_time_of_a_kind_has_three_parts(tmp_path):
    prices = {"all": {"gflop_s": 2, "gb_s": 4, "call_us": 10}, "norm": {"gb_s": 0.5}}
    (device,) = read_group(device_file(tmp_path, prices=prices, speed=2.0))
    counts = Counts({"product.flops": 4e9, "norm.bytes": 1e9, "norm.calls": 1e5, "copy.bytes": 4e9})
    assert device.seconds(counts) == pytest.approx((2 + 2 + 1 + 1) / 2)


PEAK_TFLOP_S = {
    "a100": 19.5,
    "titan_rtx": 16.3,
    "rtx_3090": 35.6,
    "jetson_xavier": 1.4,
    "jetson_nano": 0.236,
}
"""In float32, from NVIDIA's data sheets."""
GPUS = [name for name in shipped_names() if "phones" not in name and name != "raspberry_pi_5"]


@pytest.mark.parametrize("name", GPUS)
def test_no_gpu_multiplies_faster_than_its_peak_unless_a_caveat_says_so(name):
    (gpu,) = read_group(name)
    seconds = min(gpu.seconds(Counts({f"{kind}.flops": 1e12})) for kind in ("product", "attention"))
    assert 1 / seconds <= 1.001 * PEAK_TFLOP_S[name] or "float32" in (gpu.fit.caveat or "")


def test_a_file_takes_what_it_lacks_from_a_shipped_device(tmp_path):
    (tmp_path / "own.yaml").write_text("{like: raspberry_pi_5, watts: {waiting: 1}, speed: 2}")
    (own,), (pi,) = read_group(str(tmp_path / "own.yaml")), read_group("raspberry_pi_5")
    assert (own.name, own.prices, own.watts.waiting) == ("own", pi.prices, 1)
    assert own.watts.computing == pi.watts.computing
    assert pi.sources.keys() - own.sources.keys() == {"watts.waiting"}
    (tmp_path / "gpu.yaml").write_text("{like: a100, prices: {all: {call_us: 1}}}")
    (gpu,) = read_group(str(tmp_path / "gpu.yaml"))
    assert gpu.rate("norm.calls") == 1
    assert gpu.sources["prices"].startswith("the file's own")


@pytest.mark.parametrize(
    ("fields", "words"),
    [
        ({"memory": 4}, ["`memory`", "did you mean `memory_gb`"]),
        ({"memory_gb": "4 GB"}, ["`memory_gb`", "number"]),
        ({"memory_gb": 0}, ["`memory_gb`", "greater than 0"]),
        ({"prices": {"product": {"gflop_s": 1}}}, ["`prices.attention.gflop_s` is missing"]),
        ({"prices": {"all": {"gflop_s": 1, "gb_s": 1}, "norm": {"gflop_s": 1}}}, ["no effect"]),
        ({"prices": {"linear": {"gflop_s": 1}}}, ["prices.linear", "'product'"]),
        ({"watts": {"computing": 3}}, ["`watts.sending`"]),
        ({"like": "phones"}, ["`like: phones`", "raspberry_pi_5"]),
        ({"devices": []}, ["`devices`"]),
    ],
    ids=str,
)
def test_a_wrong_file_is_refused(tmp_path, fields, words):
    assert_refused(lambda: read_group(device_file(tmp_path, **fields)), "board.yaml", *words)


def test_a_wrong_setting_is_refused(tmp_path):
    assert_refused(lambda: condition(hardware=[]), "hardware")
    assert_refused(lambda: condition(hardware=["phones", {"device": "a", "share": 1}]), "`share`")
    unknown = condition(hardware="raspberry_pi")
    assert_refused(lambda: flame.run(unknown, runs=tmp_path), "did you mean `raspberry_pi_5`")


@pytest.mark.parametrize("name", shipped_names())
def test_each_number_of_a_shipped_device_has_a_source(name):
    for device in read_group(name):
        sourced = {key for keys in device.sources for key in keys.split(", ")}
        changed = {key for key in ("speed", "share") if getattr(device, key) != 1}
        assert {
            "prices",
            "memory_gb",
            *changed,
            *(f"watts.{s}" for s, _ in device.watts),
        } <= sourced


@cache
def resnet_18(batch, step=training_step):
    sizes = {"depths": [2] * 4, "hidden_sizes": [64, 128, 256, 512], "layer_type": "basic"}
    hollow = MetaDeviceMode(real_bytes=0)
    with hollow.entered():
        model = transformers.ResNetModel(transformers.ResNetConfig(**sizes))
        x, y = torch.zeros(batch, 3, 224, 224), torch.zeros(batch, dtype=torch.int64)
        model.register_forward_hook(lambda module, x, out: out.pooler_output.flatten(1))
        hollow.begin_passes()
        return counts_of(lambda: step(model.train(step is training_step), x, y))


@pytest.mark.slow_except("titan_rtx-work1-0.024-")
@pytest.mark.parametrize(
    ("name", "work", "seconds", "caveat"),
    [
        ("a100", (12,), 0.0160, ""),
        ("titan_rtx", (12,), 0.0240, ""),
        ("rtx_3090", (512,), 0.1849, "mixed precision"),  # it isn't among the fitted steps
        ("jetson_xavier", (1, forward_pass), 0.00733, "forward passes in float16"),
        ("jetson_nano", (1, forward_pass), 0.0347, "forward passes in float16"),
    ],
)
def test_a_gpu_predicts_the_published_time_of_a_resnet(name, work, seconds, caveat):
    (gpu,), counts = read_group(name), resnet_18(*work)
    assert 1 / 1.4 < gpu.seconds(counts) / seconds < 1.4
    assert caveat in gpu.doubt(counts) if caveat else gpu.doubt(counts) is None


@pytest.mark.slow
def test_the_pi_predicts_the_published_time_of_a_resnet():
    (pi,), counts = read_group("raspberry_pi_5"), resnet_18(16)
    assert pi.seconds(counts) == pytest.approx(5.843, rel=0.25)
    assert pi.doubt(counts) is None
    assert "recurrent operations" in pi.doubt(Counts({"recurrent.bytes": 1e9}))
    assert "times shorter" in pi.doubt(Counts({"product.flops": 1e6}))


@pytest.mark.slow
def test_a_fit_finds_the_prices_and_says_which_it_could_not(tmp_path):
    draw, used = np.random.default_rng(0), [key for key in AMOUNTS if "pooling" not in key]
    true = {key: 7 * USUAL.seconds_for_one[key] * draw.uniform(0.7, 1.4) for key in AMOUNTS}
    steps = []
    for number in range(120):
        seconds = {key: 10 ** draw.uniform(-3, 0) for key in draw.choice(used, 4)}
        counts = Counts({key: part / true[key] for key, part in seconds.items()})
        steps.append(TimedStep("", str(number % 3), counts, sum(seconds.values())))
    device = fit_device("fitted", steps)
    assert np.median(off_when_left_out(steps)) < 1.05
    assert {"pooling.gb_s", "pooling.call_us"} <= {*device.fit.assumed}
    usual = USUAL.seconds_for_one["pooling.bytes"]
    assert device.seconds_for_one["pooling.bytes"] == pytest.approx(7 * usual, rel=0.2)
    write_device(device, tmp_path / "fitted.yaml")
    assert read_group(str(tmp_path / "fitted.yaml")) == (device,)


def test_large_steps_on_a_gpu_dont_make_its_calls_free():
    def counts(size):
        return Counts({"product.flops": 200 * size, "product.bytes": size, "product.calls": 100})

    prices = {"all": {"gflop_s": 60_000, "gb_s": 1500, "call_us": 10}}
    gpu = DeviceModel.model_validate({"name": "gpu", "prices": prices})
    steps = [TimedStep("", "", counts(n), gpu.seconds(counts(n))) for n in (1e10, 3e10, 1e11)]
    assert 0.3 < fit_device("fitted", steps).seconds(counts(1e6)) / gpu.seconds(counts(1e6)) < 3
