"""Command lines of the original FluxTune system, rewritten to flame's (examples/fwdllm).

They are rewritten before they are parsed, so `--help` shows only flame's own options.
"""

import json
import re
from collections.abc import Callable, Container, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import chain

from flame.errors import ConfigError


@dataclass(frozen=True, slots=True)
class MissingOption:
    """An option that flame doesn't have, and what to do instead."""

    instead: str


def _partition(name: str) -> list[str]:
    from flame.config.files.fluxtune_experiments import partition_of

    return ["--set", f"partition={json.dumps(partition_of(name))}"]


def _one_trace(names: str) -> list[str]:
    if "," in names:
        raise ConfigError(
            f"`--avail-traces {names}`: an experiment has one trace",
            "run it once for each, or write a sweep over `availability.trace`",
        )
    if "." in names:
        remedy = f"give `--avail-trace file --set availability.path={names}`"
        raise ConfigError(f"`--avail-trace` takes the name of a trace, and not `{names}`", remedy)
    return ["--avail-trace", names.replace("mobiperf_", "phone_")]


def _gpus(count: str) -> list[str]:
    return ["--device", f"cuda:{','.join(map(str, range(int(count))))}" if int(count) else "cpu"]


CUTS = MissingOption(
    "curves end by `--cutoff-mode peak_acc` or `last_improvement`, without a margin"
)
BUDGET = MissingOption(
    "it has no budget for the norm's growth, only the limit `--phi-stop-threshold`"
)
COSINES = MissingOption("it doesn't record the cosines of a commit; remove the option")
SCHEDULES = MissingOption(
    "its schedules of rho are `const`, `exp`, and those of `server_opt.schedule`"
)
SIZED_POOL = MissingOption("it can't size a pool by rho; use `--commit-gate fixed --pool-target N`")
Rule = str | MissingOption | Callable[[str], list[str]]
RULES: Mapping[str, Mapping[str, Rule]] = {
    "run": {
        "--agg-rate-type new": "--agg-rate-type felix",
        "--agg-rate-type old": "--agg-rate-type fedbuff",
        "--stall-on acc": "--stall-on score",
        "--stall-window-s 0": "--set stop.stall=null",
        "--stall-window-h 0": "--set stop.stall=null",
        "--avail-trace": _one_trace,
        "--avail-traces": _one_trace,
        "--num-trainers": "--clients {}",
        "--k": "--buffer-size {}",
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
        "--min-initial-frac": MissingOption("give their number, as `--min-initial-trainers N`"),
        "--stop-on-fail": MissingOption(
            "all runs are tried, and the exit code is 1 if one ends badly"
        ),
        "--agg-rate-type uniform": "--agg-rate-type constant",
        "--dataset": "--set task.data={}",
        "--model-name": "--set task.model={}",
        "--peft-method": "--set task.trainable.type={}",
        "--lora-r": "--set task.trainable.r={}",
        "--train-batch-size": "--set method.batch_size={}",
        "--perturbation-count": "--set method.perturb.probes={}",
        "--perturbation-select jvp": (
            "--set method.perturb.type=best_of --set method.perturb.coin=true"
        ),
        "--perturbation-select cos": "--set method.perturb.type=guided",
        "--perturbation-select": MissingOption(
            "it has `jvp`, and `cos`, which guides only odd bins"
        ),
        "--probe-combine mean": "--set method.perturb.type=mean_of",
        "--probe-combine select": "",
        "--probe-combine": MissingOption("it has `mean` and `select`"),
        "--commit-gate var": "--set commit.variance.type=variance",
        "--commit-gate fixed": lambda _: ["--set", "commit=[{type: pool_size}]"],
        "--pool-target": "--set commit.pool_size.n={}",
        "--server-step-rule raw_sgd": "--set server_opt.type=sgd",
        "--server-step-rule": "--set server_opt.type={}",
        "--learning-rate": "--set server_opt.lr={}",
        "--server-momentum": "--set server_opt.momentum={}",
        "--rho0": "--set server_opt.rho={}",
        "--rho-star": "--set server_opt.rho={}",
        "--rho-schedule const": "--set server_opt.schedule=constant",
        "--rho-schedule exp": "--set server_opt.schedule=exponential",
        "--rho-schedule pool": MissingOption("it doesn't derive rho; use `const`, with `--rho0`"),
        "--t-res": "--set server_opt.over={}",
        "--reselect-cadence data_bin": "--set select.every=commit",
        "--reselect-cadence iteration": "--set select.every=cycle",
        "--reselect-cadence": "--set select.every={}",
        "--send-timeout-s": "--set availability.abandon_s={}",
        "--eval-every-n-commits": "--set eval.every={}",
        "--eval-max-samples": "--set eval.rows={}",
        "--max-commits": "--set stop.rounds={}",
        "--target-stop": "--target-acc {}",
        "--target-stop-window": "--converge-window {}",
        "--saturation-stop": "--set stop.rule.type=saturation",
        "--sat-stall-frac": "--set stop.rule.stall={}",
        "--no-sat-decay": "--set stop.rule.decay=null",
        "--phi-stop-threshold": "--set stop.norm_growth={}",
        "--phi-stop halt": "",
        "--phi-stop off": "--set stop.norm_growth=null",
        "--phi-stop": MissingOption("it has `halt` and `off`, and records the norms with both"),
        "--server-update-audit": "--set record_norms=true",
        "--dynamic-kc off": "--set sizes=static",
        "--dynamic-kc": MissingOption(
            "its rules for K and C are plug-ins for `sizes` in examples/original"
        ),
        **dict.fromkeys(("--budget-stop-frac 0", "--b-max-probe-every 0"), ""),
        **dict.fromkeys(("--no-cos-ground-truth-audit", "--retention-probe-every 0"), ""),
        **dict.fromkeys(("--b-max", "--b-max-policy", "--budget-stop-frac"), BUDGET),
        **dict.fromkeys(("--b-max-probe-every", "--b-max-probe-n", "--b-max-probe-phis"), BUDGET),
        **dict.fromkeys(("--cos-ground-truth-audit", "--pool-split-half-audit"), COSINES),
        **dict.fromkeys(("--cos-probe-batch-size", "--cos-probe-every"), COSINES),
        "--retention-probe-every": COSINES,
        **dict.fromkeys(("--rho-schedule", "--rho-exp"), SCHEDULES),
        **dict.fromkeys(("--commit-gate", "--gate-rho-ref"), SIZED_POOL),
        "--gate-safety-s": MissingOption(
            "with a fixed pool, give `--rho0` as s x sqrt(probes x pool / trainable weights)"
        ),
        "--adapter-reduction-factor": MissingOption(
            "give the width, as `--set task.trainable.width=48`"
        ),
        "--allow-stale-profile": MissingOption("it has no such profiles; remove the option"),
        "--eval-resample": MissingOption("it can't draw new rows for each evaluation"),
        "--fd-scale-invariant": MissingOption("it doesn't rescale h so; set `method.estimator.h`"),
        "--final-full-eval": "--set eval.final=true",
        "--model-type": MissingOption("it takes the architecture from `--model-name`"),
        "--server-weight-decay": MissingOption("its server has no weight decay"),
        "--trainable-scope": MissingOption(
            "it can't freeze a part of the head; see `task.trainable`"
        ),
    },
    "parity": {
        "--experiments-dir": "{}",
        "--baselines": MissingOption("name their runs, such as `runs/*_fluxtune_n*`"),
        "--json-dir": MissingOption(
            "`--html DIR` writes parity.json there, and `--json` prints it"
        ),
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
FIRST = (
    "--peft-method",
    "--perturbation-select",
    "--probe-combine",
    "--commit-gate",
    "--server-step-rule",
    "--phi-stop-threshold",
    "--saturation-stop",
)
"""Options that would undo others, so they come first, in this order, wherever they were typed."""
NOTES = {
    "--avail-traces? mobiperf_": "flame generates `phone_*`, which is fitted to `mobiperf_*`",
    "--avail-traces? syn_20$": "the `syn_20` of FluxTune's pull request is flame's `syn_10`",
    "--partition-method .*_clients=": (
        "flame splits the data among all its clients, whatever `clients=` says;"
        " `partition: {type: stored, name: NAME}` takes the first parts of a stored split"
    ),
    "--commit-gate fixed": "the pool's size replaces all other commit rules, also a cap",
    "--dataset ": "`--dataset` doesn't change the length of texts, which is `task.tokens`",
    "--probe-combine select": "`--probe-combine select` keeps the baseline's `method.perturb`",
    "--saturation-stop": (
        "`stop.rule.warm_up` and `stop.rule.horizon` are 450 and 150 rounds unless you set them;"
        " flame doesn't scale them with `--max-commits`"
    ),
}
"""What the user should know of an option and a value that begin with this pattern."""
NEEDS = {
    "--pool-target": "`--commit-gate fixed`",
    "--server-momentum": "a `--server-step-rule` with momentum",
    "--max-runtime-s": "seconds",
    **dict.fromkeys(("--sat-stall-frac", "--no-sat-decay"), "`--saturation-stop`"),
    **dict.fromkeys(("--rho0", "--rho-star"), "`--server-step-rule trust_ratio`"),
}
BASELINES: Mapping[str, str | MissingOption] = {
    "fedbuff_it_oracular": MissingOption("use `fedbuff_forward` with `--set awareness=oracular`"),
    "fedbuff_it_unaware": "fedbuff_forward",
    "fedbuff_round": "fedbuff_forward_lap",
    "felix_it": "felix_forward",
    "felix_round": MissingOption(
        "its Felix can't keep a cohort; `felix_forward` chooses for each slot"
    ),
    "fluxtune_v1": "fluxtune",
    "fluxtune_v2": MissingOption(
        "it lacks the gate `n_target` and the schedule `rm`; see `fluxtune_annealed`"
    ),
    "fwdllm_it_oracular": "fwdllm_plus",
    "fwdllm_it_unaware": MissingOption("use `fwdllm_plus` with `--set awareness=none`"),
}
"""The names of `--only`. They are translated later, since a user's own baseline may have one."""


def baseline_named(name: str, known: Container[str]) -> str:
    """Return flame's name for a baseline, unless it is a `known` one. Raises ConfigError."""
    ours = name if name in known else BASELINES.get(name, name)
    if isinstance(ours, MissingOption):
        raise ConfigError(f"flame has no baseline `{name}`", ours.instead)
    return ours


def translate(command: str, arguments: Sequence[str], say: Callable[[str], object]) -> list[str]:
    """Return the arguments of a command in flame's own options. Raises ConfigError."""
    rules, left, done = RULES.get(command, {}), [*arguments], list[str]()
    first: dict[str, list[str]] = {flag: [] for flag in FIRST}
    missing: dict[str, str] = {}
    while left and left[0] != "--":
        word = left.pop(0)
        flag, joined, value = word.partition("=")
        value = value if joined or not left else left[0]
        typed = f"{flag} {value}"
        key = typed if typed in rules else flag
        rule = rules.get(key)
        if rule is None:
            done.append(word)
            continue
        if isinstance(rule, MissingOption):
            has_other_values = any(each.startswith(f"{flag} ") for each in rules)
            missing[f"`{typed if has_other_values else flag}`"] = rule.instead
            continue
        if key != flag or callable(rule) or "{}" in rule:
            if not value or value.startswith("--"):
                raise ConfigError(f"`{flag}` has no value", "give one")
            left = left if joined else left[1:]
        for pattern, note in NOTES.items():
            if re.match(pattern, typed):
                say(f"note: {note}")
        if flag in first:
            first[flag] = _rewritten(rule, flag, value)
        else:
            done += _rewritten(rule, flag, value)
    if missing:
        hints = (f"{option}: {instead}" for option, instead in missing.items())
        raise ConfigError(f"flame has no {', '.join(missing)}", "\n      ".join(hints))
    return [*chain(*first.values()), *done, *left]


def notes_on_error(typed: Sequence[str], error: str) -> Iterator[str]:
    """Say which of a command's typed options an error means by the name that flame has for it."""
    rules = RULES.get(typed[0], {}) if typed else {}
    for flag in (word.partition("=")[0] for word in typed):
        rule = rules.get(flag)
        name = re.split("[ =]", rule.removeprefix("--set "))[0] if isinstance(rule, str) else ""
        if name and name != flag and name in error:
            needs = f", and needs {NEEDS[flag]}" if flag in NEEDS else ""
            yield f"note: your `{flag}` sets `{name}`{needs}"


def _rewritten(rule: str | Callable[[str], list[str]], flag: str, value: str) -> list[str]:
    try:
        return rule(value) if callable(rule) else [each.format(value) for each in rule.split()]
    except ValueError:
        raise ConfigError(f"`{flag} {value}` is invalid", "give a number") from None
