"""Keeps a new setting or record field from changing what older runs mean.

A setting that isn't in `ALWAYS_COUNTED` is part of a fingerprint only if it differs from what flame
did before it existed. That is its default, unless `FIRST_DEFAULTS` has another value.
"""

from dataclasses import is_dataclass
from functools import cache
from math import isclose
from typing import Any

from pydantic import BaseModel

from flame.errors import type_of
from flame.migrations.correction_switches import STILL_SETTINGS, SWITCHES
from flame.migrations.end_reasons import WITH_ERRORS, comparable_texts
from flame.system.annotations import annotations_of

FIRST_DEFAULTS: dict[str, Any] = {
    "Availability.skip_s": 300.0,
    "Condition.awareness": "none",
    "Condition.commit": [{"type": "variance", "threshold": 0.1}],
    "Condition.concurrency": 10,
    "Condition.buffer_size": 10,
    "Condition.kernels": "plain",
    "Condition.select": {"type": "all"},
    "Condition.network": {"seconds": 0.0, "down_mbit": None, "up_mbit": None},
    "LocalSgd.shares": "samples",
    "StopRules.rule_reads": "test",
}
"""The former default of a setting, by `Class.setting`, in the form that fingerprints have.

A stored run that lacks the setting gets this value. One that has it is named to the user who asks
for today's. Add a line when you change a default, or add a setting whose default changes results.
"""
AS_FIRST_DEFAULTS = {"kernels": "auto"}
"""Defaults of a condition that change only the last bits. As a device, they make no other run."""
DEVICE_DIGESTS = {
    # a100
    "1f95d467c9353117d537742dd6abe8924f44c41a82d618432fe8b03a4191d172": (
        "0a7bfba554a0fa81a7a5ffadd6eb250e25e4d633ec73e4109806f1eb9d34fc2f"
    ),
    # jetson_nano
    "571b6adeafcc2af83ae4563975634ed62378cc3beecc1b8ceca9b60476234815": (
        "5418a5adc76a41b8ba46687b18d9fa7f416e6c851382239839106360657d18a9"
    ),
    # jetson_xavier
    "b74544873d4d8ab0b1508a83c519716c979615b36e788e2b241898b72d075848": (
        "4f3df19c0c133281f831b2e0cfb912b1833507b1007a61d1e155c0d4080e32e3"
    ),
    # phones
    "97a6fe46b7de0074b702b27228287b2161e64412d72ef7363d2dc95a0e74da4b": (
        "f3f0d70d28dc7844702473a5dfb3a67fbde56399b09729c6649c020a788310e4"
    ),
    # raspberry_pi_5
    "4d404d9ba2257bda5873031888f55969657eb1556665f4cfbeb4b0aec7af95d2": (
        "ce842a5632327ffba690f6c0a310f508030c87215d0799d311bc0c85dc9d71c3"
    ),
    # rtx_3090
    "040e3b03d4bb60062e6cb23b9ccb6d2369d17b309988a7c44c7a96b088883ea9": (
        "378b1e2b80f941fe41a57341acb8f7d8f551ebc5b22483204d291464a75e06c6"
    ),
    # small_phones
    "66a0c8339bf43a7c1d41792ac12828fb5480e83c5bb1fca590e0632565c8efb9": (
        "7942700c99eaaf99c020ba63a2e272cc31cef38a26ef8072ad30cbbdc4d99dae"
    ),
    # titan_rtx
    "373f6c112b3b97b7613860b8d8dac62e9652992df28393e6e8913aa9029534dd": (
        "b17fe377714bdbf56772e00f9b29899cd6bc8b585998ce2ae643d44472a3abcd"
    ),
}
"""For the sha256 of a shipped device's file, the one that stands for it in stored fingerprints.

These files give the results of release 0.13, as their links count through `network`. Any edit makes
new runs. If an edit changes no result, put the file's new digest in place of its key.
"""
ALWAYS_COUNTED = {
    "Adagrad": "form",
    "Adam": "beta_1 beta_2 form",
    "Adapter": "width",
    "Adaptive": "lr tau",
    "AiBenchmark": "path reference_s score",
    "Availability": "abandon_s key path reuse skip_s time_scale trace",
    "Backprop": "checkpointed",
    "BestOf": "coin distribution probes",
    "Cap": "max",
    "CentralDifference": "h",
    "Change": "cycle set",
    "Clip": "before norm",
    "ClipEach": "before norm",
    "Column": "by",
    "Condition": (
        "aggregate availability awareness baseline buffer_size changes clients commit commit_order"
        " concurrency delays eval limits loop method network pacing partition payload population"
        " rate seed select server_opt sizes staleness staleness_unit start_from stop task"
    ),
    "DelayedNesterov": "beta lr period",
    "Delays": "ai_benchmark factor lognormal registry reuse values",
    "Dirichlet": "alpha min_samples",
    "Ditto": "mu",
    "DpMean": "delta noise_multiplier norm",
    "Evaluation": "blocks every held_out rows seconds",
    "Faults": "crashes doubled late late_s lost partitions retry_s seed workers",
    "FedDyn": "alpha",
    "FedProx": "mu",
    "FedRep": "head head_epochs head_lr",
    "Felix": "a b c",
    "Flower": "config",
    "ForwardAd": "chunk",
    "ForwardGradient": "estimator perturb up",
    "GeometricMedian": "passes",
    "GradAware": "base floor var_ref",
    "Guided": "candidates distribution",
    "Krum": "attackers",
    "Labels": "per_client",
    "Layers": "last_layers",
    "Limits": (
        "chunk_bytes compute_s grace_s heartbeat_s max_rejects min_trainers ready_wait_s resend_s"
        " respawns session_expiry_s"
    ),
    "LocalSgd": "batch_size epochs lr optimizer seconds shares steps",
    "Lognormal": "high low mean sd",
    "Lora": "alpha r",
    "MeanOf": "distribution probes",
    "Momentum": "beta lr",
    "MultiKrum": "keep",
    "NEff": "n",
    "NiidLabel": "alpha",
    "OnBins": "batch_size max_bins",
    "Outage": "at_s for_s who",
    "Payloads": "down up wire_dtype",
    "Plateau": "eps patience",
    "Poisson": "rate",
    "PoolSize": "n",
    "Population": "joins leaves",
    "PowerOfChoice": "candidates variant",
    "QFedAvg": "q",
    "Random": "every",
    "Refl": "accuracy b rest",
    "Scaffold": "control",
    "Scored": (
        "blacklist blacklist_share clip cut_off epsilon epsilon_decay epsilon_min pacer_delta"
        " pacer_step penalty percentile rounding window"
    ),
    "Sgd": "lr rounds",
    "Shards": "per_client",
    "Single": "distribution",
    "Split": "of shares",
    "Stall": "loss_min_rel_delta min_delta on window_s",
    "StopRules": "accepts cycles rounds runtime_s stall target wall_s",
    "Surrogate": "bins parameters",
    "Target": "at_least at_most metric window",
    "Text": "data model tokens trainable",
    "TopK": "share",
    "Toy": "classes features noise samples",
    "TrimmedMean": "trim",
    "TrustRatio": "cap floor over rho schedule",
    "UnequalSizes": "law min_samples spread",
    "VarTracking": "concurrency_max concurrency_min goal_max goal_min step target window",
    "Variance": "threshold",
    "Wan": "down_mbit seconds up_mbit",
    "Yogi": "beta_1 beta_2",
}
"""Settings that stored fingerprints include at any value, by the class that declares them. Never
add one. If a class is renamed, rename its key.
"""


def without_unused_settings(model: Any, dumped: Any) -> Any:
    """Return the dump of a model without the added settings that have their default."""
    if isinstance(model, tuple | list) and isinstance(dumped, list) and len(model) == len(dumped):
        return [*map(without_unused_settings, model, dumped, strict=False)]
    if not isinstance(model, BaseModel) or not isinstance(dumped, dict):
        return dumped
    kind, values = type(model), vars(model)
    unused = {name for name in added_settings(kind) if has_default(model, name)}
    return {
        name: without_unused_settings(values.get(name), value)
        for name, value in dumped.items()
        if name not in unused
    }


def has_default(model: BaseModel, name: str) -> bool:
    """Whether a setting has the value of the runs that lack it."""
    return bool(as_counted_value(model, name, vars(model)[name]) == _first_default(model, name))


def as_counted_value(model: BaseModel, name: str, value: Any) -> Any:
    """Return the first default in place of one of `AS_FIRST_DEFAULTS`."""
    is_listed = isinstance(value, str) and AS_FIRST_DEFAULTS.get(name) == value
    return changed_defaults(type(model)).get(name, value) if is_listed else value


def _first_default(model: BaseModel, name: str) -> Any:
    if name in (changed := changed_defaults(type(model))):
        return changed[name]
    field = type(model).model_fields[name]
    return field.get_default(call_default_factory=True, validated_data=vars(model))


@cache
def changed_defaults(kind: type[BaseModel]) -> dict[str, Any]:
    owners = {base.__name__ for base in kind.__mro__ if is_of_flame(base)}
    fields = kind.model_fields  # a selector and a rate may have one name
    parts = ((*key.split("."), value) for key, value in FIRST_DEFAULTS.items())
    return {name: value for owner, name, value in parts if owner in owners and name in fields}


def with_first_defaults(model: Any) -> Any:
    """Return the settings of a stored run, with what it has done for each that it lacks."""
    if not isinstance(model, BaseModel | tuple):
        return model
    if isinstance(model, tuple):
        return (*map(with_first_defaults, model),) if type(model) is tuple else model
    changed = changed_defaults(type(model))
    update = {name: with_first_defaults(vars(model)[name]) for name in type(model).model_fields}
    lacking = added_settings(type(model)) - model.model_fields_set  # all runs have the others
    update |= {name: changed[name] for name in changed.keys() & lacking}
    return model if update.items() <= vars(model).items() else model.model_copy(update=update)


def add_new_defaults(model: BaseModel) -> None:
    """Give a model from an old pickle the defaults of the settings that it lacks, and no others."""
    values = vars(model)
    for name in gone_settings(type(model)):
        values.pop(name, None)
    for name, field in type(model).model_fields.items():
        if name not in values and not field.is_required():
            values[name] = _first_default(model, name)


@cache
def gone_settings(kind: type[BaseModel]) -> dict[str, str]:
    """Return the switches that a class had in release 0.13, with the values of today's rules."""
    owners = {base.__name__ for base in kind.__mro__ if is_of_flame(base)}
    paths = (path for path in SWITCHES.keys() - STILL_SETTINGS if _owner(path) in owners)
    gone = {path.rpartition(".")[2]: SWITCHES[path] for path in paths}
    return {name: value for name, value in gone.items() if name not in kind.model_fields}


def _owner(path: str) -> str:
    owners = {"eval": "Evaluation", "partition": "Column", "task": "GenerativeSettings"}
    return (owners | {"stop.stall": "Stall"}).get(path.rpartition(".")[0], "Condition")


def is_of_flame(definition: Any) -> bool:
    """Whether a class or a function is flame's own. Those of the examples count as a user's."""
    module = definition.__module__ or ""
    return module.startswith("flame.") and ".examples." not in module


@cache
def added_settings(kind: type[BaseModel]) -> frozenset[str]:
    """Return the settings that count only if they are used. Those of users always count."""
    counted = {"type"}
    for base in kind.__mro__:
        if is_of_flame(base):
            counted.update(ALWAYS_COUNTED.get(base.__name__, "").split())
        else:
            counted.update(annotations_of(base))
    return frozenset(kind.model_fields.keys() - counted)


JOULES = {"joules", "client_joules"}


def without_added_fields(value: Any, dumped: Any, recorded: Any) -> Any:
    """Return the JSON form of a record or an effect without the fields that a recorded one lacks.

    Only fields of dataclasses are left out. A key that a dict has gained is a difference.
    """
    if is_dataclass(value) and isinstance(recorded, dict):
        if recorded.get("kind") == "agg_round" and "sampling_rate" not in recorded:
            dumped = dumped | {"epsilon": recorded.get("epsilon")}  # releases counted too little
        if recorded.get("kind") == "agg_round" and (recorded.get("epsilon") or 0) < 0:
            dumped = dumped | {"epsilon": recorded["epsilon"]}  # it is 0 now
        if _has_joules_of_open_jobs(recorded) and isclose(
            dumped["joules"], recorded["joules"], abs_tol=1e-9
        ):
            dumped = dumped | {name: recorded.get(name) for name in JOULES}
        if recorded.get("kind") in ("run_end", "stop"):  # releases word an ending differently
            now, then = comparable_texts(dumped), comparable_texts(recorded)
            dumped = dumped | {name: recorded[name] for name in then if now.get(name) == then[name]}
        text = WITH_ERRORS.get(recorded.get("kind", ""))
        if text in recorded and dumped.get(text) == type_of(recorded[text]):
            dumped = dumped | {text: recorded[text]}
        if recorded.get("kind") == "run_end" and recorded.get("mistimed"):
            dumped = dumped | {"mistimed": recorded["mistimed"]}  # it is among `doubts` now
        if recorded.get("kind") == "run_end" and "doubt_on_turns" not in recorded:
            # Releases up to 0.11 didn't note the short rounds that a deadline had closed.
            dumped = dumped | {name: recorded.get(name) for name in ("with_fewer", "by_accident")}
        return {
            name: without_added_fields(getattr(value, name), each, recorded[name])
            for name, each in dumped.items()
            if name in recorded
        }
    if isinstance(value, tuple | list) and isinstance(recorded, list):
        return [
            *map(without_added_fields, value, dumped, recorded, strict=False),
            *dumped[len(recorded) :],
        ]
    return dumped


def _has_joules_of_open_jobs(record: dict[str, Any]) -> bool:
    """Up to 0.13, `client_joules` had the open jobs too, and `joules` was rounded otherwise."""
    is_old = record.get("kind") == "agg_round" and "unreported_up_bytes" not in record
    return is_old and record.get("joules") is not None


def part_name(part: dict[str, Any], key: str) -> str:
    """Return what a dict of a journal is, given its key; "" if its own keys are data."""
    if key in ("at", "change", "cohort", "payload", "scores"):
        return key
    return part["kind"] if isinstance(part.get("kind"), str) else ""


def collect_fields(value: Any, found: dict[str, set[str]], key: str = "") -> None:
    """Add the fields of all parts of a recorded step to `found`, by `part_name`."""
    if isinstance(value, list):
        for each in value:
            collect_fields(each, found, key)
    elif isinstance(value, dict):
        if name := part_name(value, key):
            found.setdefault(name, set()).update(value)
            found[name] -= JOULES if _has_joules_of_open_jobs(value) else set()
        for inner, each in value.items():
            collect_fields(each, found, inner)
