"""What `flame run` shows before it starts."""

import pytest


@pytest.mark.slow
def test_a_run_starts_with_a_few_lines(flame):
    result = flame("run", "small", "--blobs", "none")
    start = result.stderr.partition("[sim] started")[0]
    assert len(start.splitlines()) <= 15
    start = " ".join(start.split())
    assert "gated, plain; seed 1; sim" in start
    assert "plain rounds: asynchronous" in start
    assert "training: backprop" in start
    assert "5 cycles; about" in start
    assert "replay: needs `--blobs all`" in start
    assert "accuracy" in result.stdout


def test_a_dry_run_shows_what_differs_and_the_rate_of_a_trace(flame, sections, tmp_path):
    (trace := tmp_path / "trace.txt").write_text("0 1000\n1 5000")
    study = {"task": "toy", "buffer_size": 2, "concurrency": 2, "stop": {"rounds": 2}, "seeds": [1]}
    study |= {"network": {"up_trace": str(trace)}, "limits": {"heartbeat_s": 3}}
    study |= {"baselines": ["fedavg", "fedbuff"], "override": {"fedbuff": {"rate": "constant"}}}
    study |= {"method": {"optimizer": {"type": "SGD", "momentum": 0.9}}}
    sections["run_sets"]["study"] = study
    lines = flame("run", "study", "--dry-run").stdout.splitlines()
    assert [" ".join(line.split()) for line in lines[2:7]] == [
        "rounds 2 clients each",
        "delays 0.01 s a step",
        "uplink 3000 Mbit/s on average over 2 s",
        "training lr 0.1, optimizer.momentum 0.9, epochs 1, batch_size 10",
        "fedbuff rounds: asynchronous, 2 clients each; weighting: constant",
    ]


@pytest.mark.slow
def test_verbose_shows_all_settings(flame):
    result = flame("run", "small", "--only", "plain", "--verbose")
    assert result.exit_code == 0
    assert "heartbeat_s" in result.stderr


def test_the_list_has_own_run_sets_and_those_for_newcomers(flame):
    names = [line.split()[0] for line in flame("run").stderr.splitlines() if line[:4].strip()]
    assert " ".join(names[:9]) == "Your small To toy local images-smoke fashion-mnist demo hint:"


def test_a_free_run_is_not_told_to_become_one(refused):
    assert "--free" not in refused(["run", "small", "--free", "--no-wait"], "remove it")


@pytest.mark.slow
@pytest.mark.parametrize("flags", [[], ["--dry-run"]])
def test_an_error_of_several_baselines_is_said_once(refused, flags):
    missing = ["--set", "availability={trace: file, path: gone.json}"]
    message = refused(["run", "small", *missing, *flags], "gated, plain: ", "gone.json")
    assert message.count("not found") == 1


def test_an_error_of_one_baseline_names_only_that(refused, sections):
    sections["run_sets"]["small"]["override"] = {"plain": {"eval": {"every": 0}}}
    message = refused(["run", "small", "--target-acc", "0.5", "--dry-run"], "plain: `stop.target`")
    assert "gated" not in message


def test_same_clients_is_claimed_only_where_the_selector_reads_it(flame, sections):
    study = {"clients": 20, "same_clients": True, "stop": {"rounds": 2}, "seeds": [1]}
    sections["run_sets"]["study"] = study | {"baselines": ["fedavg", "fedadam", "oort"]}
    lines = [
        " ".join(each.split()) for each in flame("run", "study", "--dry-run").stdout.splitlines()
    ]
    assert "same_clients yes" in lines
    assert "same_clients: ignored by this selector" in " ".join(lines).partition(" oort rounds")[2]
    assert "same_clients yes" not in " ".join(
        flame("run", "study", "--only=oort", "--dry-run").stdout.split()
    )


@pytest.mark.slow
def test_the_usual_link_of_a_device_is_shown(flame, sections):
    study = {"task": "tests.counting.small:TwoLayers", "clients": 4, "hardware": "phones"}
    sections["run_sets"]["study"] = study | {
        "baselines": ["fedavg"],
        "stop": {"rounds": 1},
        "seeds": [1],
    }
    said = " ".join(flame("run", "study", "--dry-run").stdout.split())
    assert "network seconds 0.014, down_mbit 41.54, up_mbit 10.42" in said
