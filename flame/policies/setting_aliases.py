"""The other names of a condition's settings. Some become its fields as a layer comes in; those of
papers, other frameworks and the original FluxTune serve the hints of errors.

Only the top level of a condition has them, so `task.goal` stays the user's own.
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from numbers import Integral
from typing import Any

from flame.errors import ConfigError
from flame.old_names import NEW_NAMES

PER_ROUND = "clients_per_round"
STORED_NAMES = {PER_ROUND: "buffer_size", **NEW_NAMES["Condition"]}
"""The field for each other name."""


class ImpliedConcurrency(int):
    """A `concurrency` that `clients_per_round` has set. The type outlasts the merging of layers."""


def stored_path(path: str) -> str:
    """Return the field's spelling of a dotted path, such as `network.up_mbit` for `wan.up_mbit`."""
    name, dot, inner = path.partition(".")
    if name == "stop":
        inner = NEW_NAMES["StopRules"].get(inner, inner)
    return STORED_NAMES.get(name, name) + dot + inner


def shown_path(text: str, *, is_async: bool = False) -> str:
    """Call a leading `buffer_size` by the name that it has in synchronous rounds."""
    return text if is_async else re.sub(r"^buffer_size\b", PER_ROUND, text)


def check_spellings(paths: Iterable[str], where: str = "") -> None:
    """Raise ConfigError if two names of one setting stand side by side."""
    first: dict[str, str] = {}
    for path in paths:
        other = first.setdefault(stored_path(path), path)
        if other.partition(".")[0] != path.partition(".")[0]:
            what = f"`{other}` and `{path}`{where} are two names of one setting"
            today = stored_path(path)
            is_old = any(each.partition(".")[0] in NEW_NAMES["Condition"] for each in (other, path))
            raise ConfigError(what, f"write only `{today}`" if is_old else "remove one of them")


def renamed(layer: Mapping[str, Any], where: str = "") -> dict[str, Any]:
    """Return settings under their stored names, and nothing more. Raises ConfigError."""
    check_spellings(map(str, layer), where)
    return {STORED_NAMES.get(name, name): value for name, value in layer.items()}


def implied_by(layer: Mapping[str, Any]) -> dict[str, Any]:
    """Return the `concurrency` that a layer's `clients_per_round` sets, unless it has its own."""
    if PER_ROUND not in layer or "concurrency" in layer:
        return {}
    count = layer[PER_ROUND]
    return {"concurrency": ImpliedConcurrency(count) if isinstance(count, Integral) else count}


def as_stored(layer: Mapping[str, Any], where: str = "") -> dict[str, Any]:
    """Return a layer of a condition as the stored names would say it. Raises ConfigError."""
    return renamed(layer, where) | implied_by(layer)


def defaults_of(method: Any) -> dict[str, Any]:
    """Return a method's `defaults` by field. Of two names, the later one wins."""
    return {stored_path(name): value for name, value in getattr(method, "defaults", {}).items()}


def concurrency_note(merged: Mapping[str, Any], condition: Any) -> str:
    """Return a note if only `clients_per_round` limits an asynchronous loop, else an empty text."""
    count = merged.get("concurrency")
    is_scheduled = callable(getattr(condition.method, "schedule", None))
    if condition.loop != "async" or is_scheduled or not isinstance(count, ImpliedConcurrency):
        return ""
    return (
        f"`{PER_ROUND}: {count}` also limits an asynchronous loop to {count} clients at work;"
        " set `concurrency` to choose that number"
    )


# ---- What the original FluxTune system calls flame's settings and rungs, for the hints of errors.


RATES = {"new": "`felix`", "old": "`fedbuff`", "neutral": "`constant`", "uniform": "`constant`"}
ORIGINAL_WORDS: Mapping[str, Mapping[str, str]] = {
    "key": {
        "aggGoal": "`buffer_size`, or `clients_per_round`",
        "agg_goal": "`buffer_size`, or `clients_per_round`",
        "agg_rate_conf": "`rate`",
        "align_floor": "`rate.floor` of `grad_aware`",
        "align_gate": "always on in `grad_aware`; a `rate.floor` near -1 comes close to off",
        "dynamic_kc": "`sizes`; examples/original has its rules for K and C",
        "inverse_var": "`rate.var_ref` of `grad_aware`",
        "jvp_perf_opt": "always on; remove it",
        "max_iterations_per_data_id": "`commit.cap.max`, as in `commit: [{type: cap, max: 20}]`",
        "perturbation_count": "`method.perturb.probes`",
        "sim_model_eval_time": "`eval.seconds`, which you declare; it isn't measured",
        "sim_sct_ordered_drain": "needless, since a simulation waits for no process; remove it",
        "sim_straggler_spread_s": "absent; the nearest is `speed_variation`",
        "simWanTransferS": "`network.seconds`",
        "stalenessPolicy": "`staleness`",
        "suppress_redundant_weights": "`payload.down: once_per_version`; off is `always_full`",
        "var_stopping_policy": "`commit`, a list of rules such as `variance`, `plateau` and `cap`",
    },
    "staleness": {"fedbuff": "`staleness: accept` with `rate: fedbuff`"},
    "rate": RATES,
    "rate.base": RATES,
    "rung": {
        "aggregation_sequence": "`contributors`",
        "avail_composition": "`availability_shares`",
        "avail_timebase": "`eligible_over_time`",
        "budget_not_cap": "`time_budget`",
        "commit_promptness": "`withheld_release`",
        "commit_visibility": "`commit_lag`",
        "decision_determinism": "`selection_determinism`",
        "dk1_agg_goal_trajectory": "`aggregation_goal`",
        "dk2_dynamic_c": "`concurrency`",
        "dk3_eligible_ends_metric": "`eligible_per_cycle`",
        "duty_cycle_duration": "`time_in_states`",
        "eligible_pool_reduction": "`ineligible_trainers`",
        "failsafe": "`wall_ceiling`",
        "field_coverage": "`required_fields`",
        "g1_grad_norm": "`grad_norm`",
        "g2_grad_pool_size": "`updates_per_commit`",
        "inter_arrival_order": "`arrival_order`",
        "modeled_compute_advance": "`cycle_overhead`",
        "overhead_residual": "`mean_cycle_duration`",
        "overlap_factor": "`cycle_overlap`",
        "per_round_advance": "`cycle_durations`",
        "preferred_duration": "`slowness_penalty`",
        "r1_inflight_overlap": "`single_assignment`",
        "selection_detail": "`selection_size`",
        "sim_commit_monotone": "`clock_never_falls`",
        "sim_send_ts": "`stamps`",
        "starvation_advance": "`long_waits`",
        "state_timeline_agreement": "`availability_timeline`",
        "terminal_state": "`progress`",
        "timing_overrun": "`overruns`",
        "total_commits": "`total_updates`",
        "trainer_phase": "`phases`",
        "training_budget": "`job_duration`",
        "v1_iter_per_data_id": "`cycles_per_bin`",
        "v1c_iter_drift_rate": "`cycles_per_bin_drift`",
        "v2_var_trajectory": "`variance`",
        "v3_cached_v_pool": "`pool_size`",
        "v4_force_commit_rate": "`forced_commits`",
        "v5_variance_pass_ratio": "`variance_gate`",
        "vclock_telemetry": "`virtual_clock`",
        "w1_compute_conservation": "`compute_per_update`",
    },
}
"""What its words are in flame: those for keys, for the types of a setting, and for rungs."""


def original_hint(kind: str, word: str) -> str | None:
    """Say what a word of the original is in flame; None if it isn't one of this kind."""
    ours = ORIGINAL_WORDS.get(kind, {}).get(word)
    return ours and f"in flame, the original FluxTune's `{word}` is {ours}"


# ---- What papers and other frameworks call flame's settings, for the hint of an unknown key.


USUAL_WORDS = {
    "clients": ("clients", "num_clients", "n_clients", "users", "num_users"),
    "buffer_size": ("buffer_size", "buffers"),
    "clients_per_round": (
        "clients_per_round",
        "cohort_size",
        "fraction",
        "frac",
        "fraction_fit",
        "fraction_train",
        "join_ratio",
        "participation",
    ),
    "stop.rounds": ("rounds", "num_rounds", "n_rounds"),
    "method": ("algorithm", "strategy"),
    "method.epochs": ("epochs", "local_epochs", "num_epochs", "local_ep", "E"),
    "method.steps": ("steps", "local_steps", "local_step", "num_steps", "tau"),
    "method.batch_size": ("batch_size", "local_batch_size", "local_bs", "B"),
    "method.lr": ("lr", "learning_rate", "client_lr", "local_lr", "eta"),
    "method.lr_schedule": ("lr_schedule", "lr_decay", "scheduler", "lr_scheduler"),
    "method.mu": ("mu", "proximal_mu"),
    "method.optimizer": ("optimizer", "client_optimizer"),
    "method.optimizer.momentum": ("momentum",),
    "method.optimizer.nesterov": ("nesterov",),
    "method.optimizer.weight_decay": ("weight_decay", "wd"),
    "method.optimizer.betas": ("betas",),
    "select.candidates": ("d",),
    "server_opt": ("server_optimizer",),
    "server_opt.lr": ("server_lr", "server_learning_rate", "global_lr", "learning_rate", "eta"),
    "server_opt.beta": ("server_momentum", "momentum"),
}
"""Settings by their path in a condition, and the other words for them."""


def settings_called(word: str) -> list[str]:
    """Return the paths of the settings that a word may mean, the likeliest first."""
    return [setting for setting, words in USUAL_WORDS.items() if word in words]


def hint_among(key: str, known: Sequence[str]) -> str | None:
    """Return the setting that a key means, if that is one of the keys beside it or lies in one."""
    *outer, word = key.split(".")
    if word in ("replace", "replacement") and "by" in known:
        return "did you mean `select: with_replacement`?"
    for setting in settings_called(word):
        parts = setting.split(".")
        start = next((place for place, part in enumerate(parts) if part in known), None)
        if start is None:
            continue
        meant = f"did you mean `{'.'.join([*outer, *parts[start:]])}`?"
        if "optimizer" in parts[:-1]:
            return f"{meant} It is an option of the optimizer: `optimizer: {{{word}: ...}}`"
        return (
            f"{meant} It is a number of clients, not a fraction" if setting == PER_ROUND else meant
        )
    return None
