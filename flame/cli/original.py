"""Command lines of the original FluxTune system, rewritten to flame's (examples/fwdllm).

They are rewritten before they are parsed, so `--help` shows only flame's own options.
"""

import json
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

from flame.errors import ConfigError


@dataclass(frozen=True, slots=True)
class Missing:
    """An option that flame doesn't have, and what to do instead."""

    instead: str


def _partition(name: str) -> list[str]:
    from flame.config.files.original import partition_of

    return ["--set", f"partition={json.dumps(partition_of(name))}"]


def _one_trace(names: str) -> list[str]:
    if "," in names:
        raise ConfigError(
            f"`--avail-traces {names}`: a run-set has one trace",
            "run it once for each, or write a sweep over `availability.trace`",
        )
    return ["--avail-trace", names.replace("mobiperf_", "phone_")]


def _gpus(count: str) -> list[str]:
    return ["--device", f"cuda:{','.join(map(str, range(int(count))))}" if int(count) else "cpu"]


CUTS = Missing("curves end by `--cutoff-mode peak_acc` or `last_improvement`, without a margin")
Rule = str | Missing | Callable[[str], list[str]]
RULES: Mapping[str, Mapping[str, Rule]] = {
    "run": {
        "--agg-rate-type new": "--agg-rate-type felix",
        "--agg-rate-type old": "--agg-rate-type fedbuff",
        "--stall-on acc": "--stall-on score",
        "--stall-window-s 0": "--set stop.stall=null",
        "--stall-window-h 0": "--set stop.stall=null",
        "--avail-trace": _one_trace,
        "--avail-traces": _one_trace,
        "--num-trainers": "--trainers {}",
        "--k": "--agg-goal {}",
        "--c": "--concurrency {}",
        "--c-async": "--set async.concurrency={}",
        "--partition-method": _partition,
        "--max-runtime-s": "--max-runtime {}",
        "--delay-divisor": "--delay-factor {}",
        "--min-initial-trainers": "--set limits.min_trainers={}",
        "--sim-wall-ceiling-s": "--set stop.wall_s={}",
        "--sim-wall-ceiling-h": lambda hours: ["--set", f"stop.wall_s={float(hours) * 3600}"],
        "--gpu-ids": "--device cuda:{}",
        "--num-gpus": _gpus,
        "--show-all": "",
        "--delay-floor": "--set delays.floor={}",
        "--min-initial-frac": Missing("give their number, as `--min-initial-trainers N`"),
        "--stop-on-fail": Missing("all runs are tried, and the exit code is 1 if one ends badly"),
    },
    "parity": {
        "--experiments-dir": "{}",
        "--baselines": Missing("name their runs, such as `runs/*_fluxtune_n*`"),
        "--json-dir": Missing("`--html DIR` writes parity.json there, and `--json` prints it"),
    },
    "figs": {
        "--manifest": "{}",
        "--out-root": "--out {}",
        "--figures": "--only {}",
        "--target-acc": "--target {}",
        "--no-cutoff": "--cutoff-mode none",
        "--cutoff-mode loss_plateau": CUTS,
        "--loss-plateau-rel": CUTS,
        "--post-peak-grace-min": CUTS,
    },
}
"""By command: what replaces an option, or an option with a certain value. `{}` is the value."""
NOTES = {
    "mobiperf_": "flame generates the trace `phone_*`, which is fitted to `mobiperf_*`",
    "_clients=": "flame splits the data among all its trainers, whatever `clients=` says",
}
"""What the user should know of a value that contains the key."""


def translate(command: str, arguments: Sequence[str], say: Callable[[str], object]) -> list[str]:
    """Return the arguments of a command in flame's own options. Raises ConfigError."""
    rules, left, done = RULES.get(command, {}), [*arguments], list[str]()
    while left and left[0] != "--":
        word = left.pop(0)
        flag, joined, value = word.partition("=")
        value = value if joined or not left else left[0]
        key = f"{flag} {value}" if f"{flag} {value}" in rules else flag
        rule = rules.get(key)
        if rule is None:
            done.append(word)
            continue
        if isinstance(rule, Missing):
            raise ConfigError(f"flame has no `{key}`", rule.instead)
        if key != flag or callable(rule) or "{}" in rule:
            if not value or value.startswith("--"):
                raise ConfigError(f"`{flag}` has no value", "give one")
            left = left if joined else left[1:]
            for part, note in NOTES.items():
                if callable(rule) and part in value:
                    say(f"note: {note}")
        try:
            done += rule(value) if callable(rule) else [each.format(value) for each in rule.split()]
        except ValueError:
            raise ConfigError(f"`{flag} {value}` is invalid", "give a number") from None
    return done + left
