"""Files with traces of links."""

import re
from compression import zstd

import pytest
import yaml

import flame
from flame.config.fleet.link_trace_format import TraceFormat
from flame.config.fleet.link_traces import read_traces, trace_files, unclear_traces
from flame.config.fleet.wan import Wan
from flame.core.time import MILLISECOND, SECOND
from flame.errors import ConfigError
from flame.fleet.work_durations import networks

MEGABIT = 125_000


def trace_of(text, folder, **form):
    """Return the trace as a new run gets it."""
    (folder / "trace").write_bytes(text.encode())
    wan = Wan(up_trace=str(folder / "trace"), up_format=TraceFormat(**form))
    for doubt in unclear_traces(wan):
        raise ConfigError(doubt.what, doubt.remedy)
    return read_traces(wan, "up")[0]


@pytest.mark.parametrize(
    "text",
    [
        "0 1\n2 0\n3 0.5\n",
        "\ufefftime (s),Mbit/s\r\n0,1\r\n\r\n2, 0\r\n3,0.5,\r\n",
        '# a journey\n100;1\n102,0;0  # a tunnel\n"103";"0,5"',
        "0\t7\n0\t1\n2\t0\n3\t5e-1\n",
        ",seconds,mbit\n0,0,1\n1,2,0\n2,3,0.5\n",
        "Bus 12, spring\nseconds,mbit,remark\n0,1,street\n2,0,tunnel\n3,0.5,\n",
        "Mbit/s,seconds\n1,0\n0,2\n0.5,3\n",
        "time_us,throughputKbps\n0,1000\n2000000,0\n3000000,500\n",
        "time,kiB/s\n0,122.0703125\n2,0\n3,61.03515625\n",
        "time (milliSeconds),MegaBytes/s\n0,0.125\n2000,0\n3000,0.0625\n",
        "ts,rate (M bit/s),rtt_ms\n0,1,30\n2,0,31\n3,0.5,32\n",
        "time_s,throughput_mbps,loss_rate\n0,1,0.1\n2,0,0.1\n3,0.5,0.1\n",
        "time,video_throughput at 5 GHz (Mbit/s)\n0,1\n2,0\n3,0.5\n",
        "# HSDPA video\n0 1\n2 0\n3 0.5\n",
        "time,link_speed (Mbps),rtt_ms\n0,1,30\n2,0,31\n3,0.5,32\n",
        "time,loss_rate,goodput_mbps\n0,0.1,1\n2,0.1,0\n3,0.1,0.5\n",
        "time;speed (km/h);downlink [Mb/s]\n0;50;1\n2;50;0\n3;50;0,5\n",
        "time,bandwidth_mhz,video_bitrate,kbps\n0,20,7,1000\n2,20,7,0\n3,20,7,500\n",
        "time;loss;kbit/s\n0;0,1;1.000\n2;0,1;0\n3;0,1;500\n",
        "time_us,Mbit/s\n1700000000000000,1\n1700000002000000,0\n1700000003000000,0.5\n",
        "time,cell,mbps\n0,7,1\n0,8,1\n2,7,0\n3,7,0.5\n",
        ",t,mbps\n0,0,7\n1,0,1\n2,2,0\n3,3,0.5\n",
        "[ms] rxBytesPerSec\n0 125000\n2000 0\n3000 62500\n",
        "start_s,mbps\n0,1\n2,0\n3,0.5\n",
        "epoch_s,kbit/s\n1700000000,1000\n1700000002,0\n1700000003,500\n",
        "Zeit (ms);Mbit/s\n0;1\n2000;0\n3000;0,5\n",
        "seconds,mbps\n-,-\n0,1\n2,0\n3,0.5\n",
        "# bandwidth trace\n0 1\n2 0\n3 0.5\n",
        ",0,1\n0,0,1\n1,2,0\n2,3,0.5\n",
        "time;rate\nms;kB/s\n0;125\n2.000;0\n3.000;62,5\n",
        "minutes,MiB/s\n0,0.11920928955078125\n0.033333333333,0\n0.05,0.059604644775390625\n",
        "time (s)\trate (kbit/s)\n0\t1,000\n2\t0\n3\t500.0\n",
    ],
)
def test_a_rate_holds_until_the_next_line_and_the_trace_repeats(text, tmp_path):
    trace = trace_of(text, tmp_path)
    assert trace.duration(0, 2 * MEGABIT) == 2 * SECOND
    assert trace.duration(SECOND, 2 * MEGABIT) == 3.5 * SECOND
    assert trace.duration(2 * SECOND, 0) == 0
    assert trace.duration(42 * SECOND, 25 * MEGABIT) == 40 * SECOND
    assert trace.mean_mbit == 2.5 / 4


def test_a_transfer_ends_with_its_last_packet(tmp_path):
    trace = trace_of("0\n4\n4\n10\n", tmp_path)
    sizes = (1500, 1501, 4500, 6000, 7500, 9000)
    assert [trace.duration(0, size) / MILLISECOND for size in sizes] == [0, 4, 4, 10, 10, 14]
    assert trace.duration(20 * MILLISECOND, 3000) == 0
    assert trace.duration(20 * MILLISECOND + 1, 1) == 4 * MILLISECOND - 1


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("", "has no numbers"),
        ("0 1\n1\n", "line 2 has 1 instead of 2 fields"),
        ("0 1 2\n", "no single column is titled as the time"),
        ("Timestamp,Mode,Down,Up\n2026.05.04,LTE,4000,35\n", "doesn't have two columns"),
        ("0,1\n1,\n2,3\n", "line 2 has"),
        ("0\t1,210\n2\t1,300\n", "1,210.* may have a decimal comma"),
        ("0;1.210\n2;1.300\n", "1.210.* may have a decimal point"),
        ("time,dl_mbps,ul_mbps\n0,1,2\n", "no single column is titled as the bandwidth"),
        ("time,speed,cell\n0,1,2\n", "no single column is titled as the bandwidth"),
        ("time,loss_rate\n0,0.1\n", "`loss_rate` has no known unit"),
        ("timestamp,mbps\n1700000000000,1\n", "too late for seconds"),
        ("0;1.5\n2;2,5\n", "line 2 .* another decimal sign"),
        ("about 0\t4.5\n1\t2.5\n2\t3\n", "line 1 has ..about"),
        ("0 1\n1 nan\n", "line 2 has ..1 nan"),
        ("N/A 1\n1 2\n", "line 1 has ..N/A"),
        ("0,1\n#VALUE!,2\n3,4\n", "line 2 has ..#VALUE!"),
        ("#N/A\t1\n1\t2\n", "line 1 has ..#N/A"),
        ("about 0,4.5\n1,2\n", "line 1 has ..about"),
        ("about 0;4,5\n1;2\n", "line 1 has ..about"),
        ("0 1\n1 -2\n", "line 2 has ..1 -2"),
        ("5 1\n4 1\n", "goes back in line 2"),
        ("duration_ms,bandwidth_kbps\n1000,400\n1000,800\n", "all its lines have one time"),
        ("time,client,mbps\n0,0,1\n0,1,50\n1,0,2\n", "line 3 has a second rate"),
        ("t,mbps,direction\n0,1,up\n0,50,down\n1,2,up\n", "line 3 has a second rate"),
        ("0,1,up\n0,50,down\n1,2,up\n", "line 2 has a second rate"),
        ("client_id,bandwidth_mbps\n0,50\n1,2\n", "`client_id` isn't titled as the time"),
        ("# client_id mbps\n0 50\n1 2\n", "`client_id` isn't titled as the time"),
        ("duration_s,mbps\n1,50\n2,2\n", "`duration_s` isn't titled as the time"),
        ("Mbit/s,Zeit\n1,1\n2,2\n", "`Mbit/s` isn't titled as the time"),
        ("0 0\n1 0\n", "all its rates are 0"),
        ("A bus in kbit/s\n0 1\n", "unit `kbit/s`"),
        ("time,kB\n0,1\n", "`kB` has no known unit"),
        ("seconds\n1\n2\n", "only column is `seconds`"),
        ("throughput\n1\n2\n", "only column is `throughput`"),
        ("seconds\tMbit/s\n0\t\n1\t\n", "column `Mbit/s` is empty"),
        ("1.5\n2.5\n", "no whole millisecond"),
        ("0\n0\n", "lasts 0 ms"),
    ],
)
def test_a_wrong_file_is_refused_with_its_cause(text, cause, tmp_path):
    with pytest.raises(ConfigError, match=f"`network.up_trace`: .*trace`: .*{cause}"):
        trace_of(text, tmp_path)


def test_clients_get_the_files_of_a_folder_in_turn(tmp_path):
    for name, mbit in {"bus_10": 8, "bus_2": 1, ".hidden": 5}.items():
        (tmp_path / name).write_text(f"0 {mbit}\n")
    assert [file.name for file in trace_files(str(tmp_path))] == ["bus_2", "bus_10"]
    wan = {"up_trace": str(tmp_path), "server_up_mbit": 4}
    usual = networks(flame.Condition(network=wan, stop={"cycles": 1}))
    assert [usual[node].up_mbit for node in ("t0", "t1", "t2")] == [1, 4, 1]


@pytest.mark.parametrize(
    ("wan", "cause"),
    [
        ({"up_trace": "missing"}, "not found"),
        ({"up_trace": []}, "is empty"),
        ({"up_trace": "a", "up_mbit": 1}, "both give the bandwidth"),
        ({"trace_offset_s": 1}, "has no effect"),
        ({"down_trace": "a", "up_format": {"rate": 2}}, "has no effect"),
    ],
)
def test_wrong_settings_are_refused_before_a_run(wan, cause, tmp_path):
    with pytest.raises(ConfigError, match=cause):
        flame.run(flame.Condition(network=wan, stop={"cycles": 1}), runs=tmp_path)
    assert not list(tmp_path.iterdir())


def test_what_a_file_manager_leaves_in_a_folder_is_no_trace(tmp_path):
    for name in ("bus.csv", "desktop.ini", "Thumbs.db", ".DS_Store"):
        (tmp_path / name).touch()
    assert trace_files(str(tmp_path)) == [tmp_path / "bus.csv"]


@pytest.mark.parametrize("unit", ["10^6 bit/s", "1e3 kbps", "10⁶ B/s", "x1000 bps", "100 kbit/s"])
def test_a_factor_in_a_title_is_refused(unit, tmp_path):
    with pytest.raises(ConfigError, match="has a factor"):
        trace_of(f"time,rate ({unit})\n0,1\n2,0\n", tmp_path)


DRIVE = (
    "Stamp,Speed,DL_bitrate,UL_bitrate\n1700000000000,50,9000,1000\n1700000002000,50,7000,3000\n"
)


@pytest.mark.parametrize(
    ("text", "form", "mbit"),
    [
        (DRIVE, {"time": "stamp", "rate": "UL bitrate", "time_unit": "ms", "rate_unit": "kbps"}, 2),
        (DRIVE, {"time": 1, "rate": 3, "time_unit": "msec", "rate_unit": "kB/s"}, 64),
        ("1 0\n3 2\n", {"rate": 1}, 2),
        ("time,kB\n0,125\n2,375\n", {"rate_unit": "kB/s"}, 2),
        ("0;1,500\n2;2,500\n", {"decimal": ","}, 2),
        ("0;1,500\n2;2,500\n", {"decimal": "."}, 2000),
    ],
)
def test_a_format_names_columns_and_units(text, form, mbit, tmp_path):
    trace = trace_of(text, tmp_path, **form)
    assert (trace.mean_mbit, trace.period) == (mbit, 4 * SECOND)


@pytest.mark.parametrize(
    ("text", "form", "cause"),
    [
        (DRIVE, {"rate": "uplink"}, "no single column `uplink`"),
        (DRIVE, {"rate": 5}, "no single column `5`"),
        (DRIVE, {"time": 3, "rate": 3}, "both time and rate"),
        ("0 1\n", {"rate_unit": "furlongs"}, "`furlongs` is unknown"),
        ("1\n2\n", {"time_unit": "s"}, "has one column"),
    ],
)
def test_a_format_that_does_not_fit_is_refused(text, form, cause, tmp_path):
    with pytest.raises(ConfigError, match=cause) as caught:
        trace_of(text, tmp_path, **form)
    assert "network.up_format" in caught.value.hint


def test_both_directions_may_be_columns_of_one_compressed_log(tmp_path):
    (log := tmp_path / "drive.csv.zst").write_bytes(zstd.compress(DRIVE.encode()))
    units = {"time": 1, "time_unit": "ms", "rate_unit": "kbit/s"}
    wan = {"down_trace": str(log), "down_format": units | {"rate": "DL_bitrate"}}
    wan |= {"up_trace": str(log), "up_format": units | {"rate": "UL_bitrate"}}
    usual = networks(flame.Condition(network=wan, stop={"cycles": 1}))["t0"]
    assert (usual.down_mbit, usual.up_mbit) == (8, 2)
    log.write_bytes(log.read_bytes()[:8] + bytes(40))
    with pytest.raises(ConfigError, match="can't be unpacked"):
        read_traces(Wan(up_trace=str(log)), "up")


UNITLESS = "Download", "DL_bitrate", "rxkB/s", "throughputkbps", "DLKbps", "кбит/с", "Mbit/min"
OPEN = {  # each means 2 Mbit/s for 4 s
    **{f"time,{title}\n0,1000\n2,3000\n": "{rate_unit: kbit/s}" for title in UNITLESS},
    "Zeit;Mbit/s\n0;1\n2;3\n": "{time: Zeit}",
    "Mbit/s,Zeit\n3,0\n1,2\n": "{time: Zeit}",
    '"Interval start","Bits/s"\n0,1000000\n2,3000000\n': "{time: Interval start}",
    "time,speed,dl_mbps,ul_mbps\n0,50,9,1\n2,50,9,3\n": "{rate: ul_mbps}",
    "time;mbps\n0;1.500\n2;2.500\n": "{decimal: .}",
    "время;скорость\n0;1.000\n2;3.000\n": "{decimal: ',', rate_unit: kbit/s, time: время}",
    "Times in ms, rates in kB/s\n\n0 125\n2000 375\n": "{rate_unit: kB/s, time_unit: ms}",
    "0 1 7\n2 3 5\n": "{rate: 2, time: 1}",
    DRIVE: "{rate: UL_bitrate, rate_unit: kbit/s, time: Stamp, time_unit: ms}",
}


@pytest.mark.parametrize(("text", "right"), OPEN.items())
def test_one_refusal_lists_whole_formats_with_what_each_gives(text, right, tmp_path):
    with pytest.raises(ConfigError) as refused:
        trace_of(text, tmp_path)
    lines = re.findall(
        r"`network.up_format: (.*)` gives (.*) Mbit/s for (.*) s", refused.value.hint
    )
    assert (right, "2", "4") in lines
    for written, mbit, length_s in lines:
        trace = trace_of(text, tmp_path, **yaml.safe_load(written))
        expected = pytest.approx((float(mbit), float(length_s)), rel=1e-3)
        assert (trace.mean_mbit, trace.period / SECOND) == expected


@pytest.mark.parametrize(
    ("text", "remedy"),
    [
        ("time,mbps\n2024-01-01 12:00:00,1\n2024-01-01 12:00:01,2\n", "no dates, so give seconds"),
        ("2024-01-01T12:00:00Z\t1\n2024-01-01T12:00:01Z\t2\n", "no dates, so give seconds"),
        ("2024-01-01 12:00:00,1\n2024-01-01 12:00:01,2\n", "give seconds (not dates)"),
        ("date,cell,mbps\n2024-01-01,1,1\n2024-01-02,2,2\n", "has its times as numbers"),
        ("client_id,mbps\n0,50\n1,2\n", "`network.up_mbit`. Only if a column has times, add"),
    ],
)
def test_a_file_without_numbers_for_times_gets_its_remedy(text, remedy, tmp_path):
    with pytest.raises(ConfigError) as refused:
        trace_of(text, tmp_path)
    assert remedy in refused.value.hint


def test_a_price_asks_for_the_format_too(tmp_path):
    (file := tmp_path / "speedtest.csv").write_text("Timestamp,Download\n0,5673810\n")
    settings = {"hardware": ["raspberry_pi_5"], "network": {"down_trace": str(file)}}
    with pytest.raises(ConfigError, match="`Download` has no known unit"):
        flame.price(flame.Condition(**settings, stop={"rounds": 1}))
