"""The source says client and server, as the manual does.

The old words stay where users have stored them, or where the manual shows them: in quoted names, in
documented members, and in the files that read stored data.
"""

import re
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
READ_STORED_DATA = (
    "flame/migrations/",
    "flame/old_names.py",
    "flame/config/files/fluxtune_devices.py",
    "flame/telemetry/records.py",
    "parity/explainer/explanation.py",  # its fields are the keys of `flame parity --json`
)
HAVE_DOCUMENTED_MEMBERS = (
    "flame/config/condition_arguments.pyi",
    "flame/config/testbed.py",
    "flame/policies/sizes/view.py",
)
"""These define a field `trainers` that the reference shows."""
STORED_OR_DOCUMENTED = re.compile(
    r"""
    `[^`\s]*` | "[^"\s]*" | \['trainer'\]          # one name
    | "(?=[^"\n]*(?:_|\bid\b|\w\.\w))[\w .:]*"    # a list of columns
    | \.trainer\b | \btrainer=                    # the column, of a record or in polars
    | \b(?:view|work)\.trainers\b | min_trainers | by_trainer | trainers:\ another\ name
    | TrainerHistory | TrainerRound | trainer_round | trainer_speed
    | --node\ aggregator | logs/aggregator | --min-initial-trainers
    """,
    re.VERBOSE,
)


def old_words(text):
    return re.findall(r"(?i)\w*(?:trainer|aggregator)\w*", STORED_OR_DOCUMENTED.sub("", text))


def test_the_source_says_client_and_server():
    found = {}
    for folder in ("flame", "parity"):
        for path in (ROOT / folder).rglob("*"):
            name = path.relative_to(ROOT).as_posix()
            if path.suffix not in (".py", ".pyi", ".js", ".html", ".yaml"):
                continue
            words = {*old_words(path.read_text("utf-8")), *old_words(name)}
            if name.startswith(HAVE_DOCUMENTED_MEMBERS):
                words.discard("trainers")
            if words and not name.startswith(READ_STORED_DATA):
                found[name] = words
    assert found == {}


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("for trainer in nodes:", ["trainer"]),
        ("self._aggregator = None", ["_aggregator"]),
        ("condition.trainers", ["trainers"]),
        ('raise ValueError("no trainer can be selected")', ["trainer"]),
        ("# The Aggregator waits.", ["Aggregator"]),
        ('run.frame("trainer_round", "id", "trainer")', []),
        ('_TIMES = "id trainer due_ns"', []),
        ("limits.min_trainers or view.trainers", []),
        ("who: a client, or `aggregator`.", []),
    ],
)
def test_old_words_are_told_from_stored_names(text, words):
    assert old_words(text) == words
