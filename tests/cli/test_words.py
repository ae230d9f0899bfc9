"""A user of FedAvg and its relatives reads none of the words of FwdLLM's family."""

import json
import re
from pathlib import Path

import pytest

import flame as library
from flame.errors import ConfigError
from flame.launch.results.chrome_trace import trace
from flame.policies.setting_index import index, meanings_of
from flame.store.rundir import RunDir

FOREIGN = re.compile(r"(?i)commit|cycle|\bbins?\b|goal|resend|stamp|run-set|\blaps?\b|assignment")
EXPERIMENTS = """
run_sets:
  mine:
    task: toy
    clients: 4
    clients_per_round: 2
    stop: {rounds: 3}
    baselines: [fedavg, fedbuff]
    override: {fedbuff: {buffer_size: 2, concurrency: 3}}
    seeds: [1]
"""


def foreign_lines(text):
    return [line for line in text.splitlines() if FOREIGN.search(line)]


@pytest.mark.slow
@pytest.mark.real
def test_the_main_screens_speak_of_rounds(flame):
    def screen(*words, code=0):
        result = flame(*map(str, words))
        assert result.exit_code == code, result.output
        return result.output

    Path("mine.yaml").write_text(EXPERIMENTS)
    command = "run mine --experiments mine.yaml --yes --mode both --no-wait --workers 1"
    made = screen(*command.split())
    assert "COMPLETED: 3 rounds" in made
    assert "Exercised: 3 rounds, " in made
    sim, real, other = (
        next(Path("runs").glob(name)) for name in ("*fedavg*sim", "*fedavg*real", "*fedbuff*sim")
    )
    different = screen("diff", sim, other, code=1)
    assert "first at round 1" in different
    shown = [
        made,
        different,
        *(screen(*words.split()) for words in ("--help", "run --help", "runs", "table")),
        *(screen(command, real, sim) for command in ("parity", "check", "diff")),
        *(screen(command, sim) for command in ("replay", "repeat")),
        screen("resume", sim, "--set", "stop.rounds=4"),
        screen("resume", sim, "--fork-at", 1, "--set", "server_opt.lr=0.5"),
    ]
    assert foreign_lines("\n".join(shown)) == []


@pytest.mark.parametrize("stop", [{"rounds": 2}, {"runtime_s": 1}])
def test_a_run_describes_itself_in_rounds(stop, tmp_path):
    settings = {"baseline": "fedavg", "delays": {"values": [0.05]}, "stop": stop}
    run = library.run(library.Condition(**settings), library.World(pool=0), runs=tmp_path)
    assert f"rounds={run.rounds}," in repr(run)
    assert foreign_lines(f"{run!r}\n{run._repr_html_()}") == []
    events = json.loads(trace([RunDir(run.path)]))["traceEvents"]
    names = [each.get("args", {}).get("name", each["name"]) for each in events]
    assert "round 1" in names
    assert foreign_lines("\n".join(names)) == []


def test_a_condition_prints_what_was_written():
    written = {"clients": 12, "network": {"up_mbit": 1.0}, "stop": {"rounds": 6}}
    text = repr(library.Condition(method=library.FedAvg(), **written))
    assert all(f"{name}={value}" in text for name, value in written.items())
    assert foreign_lines(text) == []


def test_the_meanings_that_refusals_quote_have_such_words_only_as_names():
    """`commit` and `sizes` hold the rules of FwdLLM's family."""
    old = re.compile(r"(?i)trainer|aggregator|\bwan\b|commit|goal|cycle|resend")
    meanings = {
        meanings_of(owner).get(path.rpartition(".")[2], "")
        for path, setting in index().items()
        for owner in setting.owners
        if path.partition(".")[0] not in ("commit", "sizes")
    }
    assert len(meanings) > 300
    assert [text for text in meanings if old.search(re.sub("`[^`]*`", "", text))] == []


def test_an_invalid_change_is_named_by_the_number_that_a_fork_was_given():
    changes = [{"cycle": 3, "set": {"server_opt.lr": "fast"}}]
    with pytest.raises(ConfigError, match="the change at 3 is invalid") as refusal:
        library.Condition(baseline="fedavg", stop={"rounds": 6}, changes=changes)
    assert foreign_lines(str(refusal.value)) == []
