"""Reads weights as users save them: with torch, as safetensors, or as an adapter of peft."""

import json
import re
from collections.abc import Callable, Collection, Iterator, Mapping
from math import isclose, sqrt
from pathlib import Path
from typing import Any

import torch
from safetensors.torch import load_file

from flame.core.tensor import Tensor
from flame.errors import ConfigError
from flame.vectors import tensor

PREFIX = "base_model.model."
BASE = "base_model_name_or_path"
SCALE = ("r", "rank_pattern", "lora_alpha", "alpha_pattern", "use_rslora", "alpha", "scaling")
KIND = ("peft_type", "use_dora", "alora_invocation_tokens", "trainable_token_indices")
CHANGE_THE_BASE = ("pissa", "olora", "corda", "astra", "loftq", "lora_ga")
"""How the values of `init_lora_weights` begin that change the frozen weights under LoRA."""
OF_OTHER_KINDS = {
    "DEFT": "decomposition_method",
    "FOURIERFT": "random_loc_seed",
    "FROD": "projection_prng_key regularization_alpha",
    "HRA": "apply_GS",
    "OFT": "coft eps use_cayley_neumann num_cayley_neumann_terms",
    "PACA": "paca_alpha",
    "PEANUT": "act_fn",
    "PSOFT": "ab_svd_init psoft_svd psoft_svd_lowrank_niter random_seed use_cayley_neumann"
    " num_cayley_neumann_terms cayley_neumann_eps",
    "PVERA": "projection_prng_key sample_at_inference",
    "RANDLORA": "projection_prng_key randlora_alpha sparse very_sparse",
    "ROAD": "group_size",
    "SHADOW": "shadow_alpha",
    "TINYLORA": "projection_seed",
    "TRAINABLE_TOKENS": "token_indices",
    "UNILORA": "proj_seed",
    "VBLORA": "topk",
    "VERA": "projection_prng_key",
    "WAVEFT": "random_loc_seed use_idwt wavelet_family",
}
"""The further keys that change what an adapter computes, but not the shapes of its tensors."""
ONLY_WITH = {
    "cayley_neumann_eps": ("use_cayley_neumann", True),
    "eps": ("coft", True),
    "num_cayley_neumann_terms": ("use_cayley_neumann", True),
    "psoft_svd_lowrank_niter": ("psoft_svd", "lowrank"),
    "random_seed": ("psoft_svd", "lowrank"),
    "wavelet_family": ("use_idwt", True),
}
"""Those of them that have an effect only if another key has this value."""
WHERE = "in `task.trainable`, or in the peft config of your model"


def read_adapter(
    file: Path, task: Any, wanted: Collection[str], warn: Callable[[str], None]
) -> dict[str, Tensor]:
    """Return the wanted tensors that peft's file has; nothing if it is of another kind.

    Raises ConfigError unless the task's model then computes what the saved one did.
    """
    module = task.model.module if hasattr(task, "model") else torch.nn.Module()
    adapted: Any = next((each for each in module.modules() if hasattr(each, "peft_config")), None)
    is_named_so = file.stem == "adapter_model"
    if adapted is None and is_named_so:
        what = f"`{file}` is an adapter of peft, but the model has none"
        raise ConfigError(what, "set `task.trainable: peft_lora`, or use `get_peft_model`")
    if adapted is None or not isinstance(saved := load_saved(file), Mapping):
        return {}
    saved = _without_prefix(saved)
    name_of = {
        id(v): name for name, v in module.state_dict(keep_vars=True).items() if name in wanted
    }
    config, whole, adapter = _parts_of(getattr(adapted, "_orig_mod", adapted), name_of)
    if not is_named_so and saved.keys().isdisjoint(adapter.keys() - whole.keys()):
        return {}
    _check_config(file, config, adapter, warn)
    for key, values in saved.items():
        _check_tensor(f"`{key}` of `{file}`", values, adapter.get(key, whole.get(key)), name_of)
    given = {id(adapter.get(key, whole.get(key))): values for key, values in saved.items()}
    if lacking := [
        key for key, own in adapter.items() if id(own) not in given and own.requires_grad
    ]:
        remedy = f"give its `target_modules` and `modules_to_save` {WHERE}"
        raise ConfigError(f"`{file}` lacks `{lacking[0]}`, which the model trains", remedy)
    return {name: converted(given[own]) for own, name in name_of.items() if own in given}


def _without_prefix(state: Mapping[Any, Any]) -> dict[str, Any]:
    return {str(key).removeprefix(PREFIX): each for key, each in state.items()}


def _parts_of(adapted: Any, trained: Collection[int]) -> tuple[Any, dict[str, Any], dict[str, Any]]:
    """Return the config of the adapter that trains, all tensors, and those that peft would save."""
    from peft import get_peft_model_state_dict

    whole, configs = adapted.state_dict(keep_vars=True), adapted.peft_config
    words = {word for key, each in whole.items() if id(each) in trained for word in key.split(".")}
    name = max(configs, key=words.__contains__)
    adapter = get_peft_model_state_dict(adapted, dict(whole), name, save_embedding_layers=False)
    if "prompt_embeddings" in adapter:  # peft saves the encoder's output, and not its parameters
        adapter |= adapted.prompt_encoder[name].state_dict(keep_vars=True)
        adapter["prompt_embeddings"] = adapter.pop("embedding.weight")
    return configs[name], _without_prefix(whole), _without_prefix(adapter)


def _check_tensor(what: str, saved: Any, own: Any, trained: Collection[int]) -> None:
    if own is None:
        remedy = f"give the adapter's `target_modules` and `modules_to_save` {WHERE}"
        raise ConfigError(f"{what} would be unused: the model has no such tensor", remedy)
    if saved.shape != own.shape:
        raise ConfigError(
            f"{what} is {[*saved.shape]}, but the model's is {[*own.shape]}",
            f"use the adapter's base model, and give its rank `r` {WHERE}",
        )
    # peft also saves frozen embeddings, perhaps in 16 bits.
    if id(own) not in trained and not torch.allclose(saved.float(), own.cpu().float(), 2**-7, 1e-6):
        raise ConfigError(
            f"{what} would be unused: it is frozen in the model, with other values",
            "train it in a task of your own, with peft's `modules_to_save` or `bias`",
        )


def _check_config(
    file: Path, config: Any, keys: Collection[str], warn: Callable[[str], None]
) -> None:
    further = [
        name
        for name in OF_OTHER_KINDS.get(config.peft_type, "").split()
        if name in vars(config)
        and (name not in ONLY_WITH or ONLY_WITH[name] in vars(config).items())
    ]
    own, path = _settings(vars(config), further), file.with_name("adapter_config.json")
    try:
        written = json.loads(path.read_bytes())
        saved = _settings({**vars(type(config)), **written}, further)
    except FileNotFoundError:
        if scale := _listed(own, [name for name in SCALE if own[name]]):
            warn(f"`{file}` has no `{path.name}` beside it, so its scale is assumed: {scale}")
        return
    except (OSError, ValueError, TypeError) as error:
        raise ConfigError(f"`{path}` can't be read: {error}", "save the adapter again") from None
    bases = written.get(BASE), vars(config).get(BASE)
    if all(bases) and are_other_models(*map(str, bases)):
        what = f"`{file}` is an adapter of `{bases[0]}`, but the model's base is `{bases[1]}`"
        if all(Path(str(base)).is_dir() for base in bases):  # their weights were compared
            raise ConfigError(what, f"use its base; to try another, remove `{BASE}` from `{path}`")
        warn(what)  # a mirror may have any name
    others = [name for name in own if own[name] != saved[name]]
    layers = {key.partition(".lora_")[0] for key in keys if ".lora_" in key}
    if own["peft_type"] == "LORA" and all(_are_alike(saved, own, layer) for layer in layers):
        others = [name for name in others if name not in SCALE]
    terms = "num_cayley_neumann_terms"
    if others == [terms] and own.get("coft") and own["eps"] ** min(own[terms], saved[terms]) < 1e-8:
        return  # `eps` bounds the rotation, so that further terms vanish in rounding
    if others:
        raise ConfigError(
            f"`{path}` has {_listed(saved, others)}, but the model has {_listed(own, others)}",
            "give the adapter's values in the peft config of your model, or as `task.trainable.r`"
            " and `task.trainable.alpha`; there `use_rslora` is an `alpha` sqrt(r) times as large",
        )


def _settings(config: Mapping[str, Any], further: list[str]) -> dict[str, Any]:
    """Return what decides the meaning of the weights, with False for what is unset."""
    init = str(config.get("peft_type") == "LORA" and config.get("init_lora_weights")).lower()
    found = {name: config.get(name) or False for name in (*KIND, *SCALE)}
    found |= {name: config.get(name) for name in further}
    found["layer_replication"] = [*map(list, config.get("layer_replication") or ())] or False
    return found | {"init_lora_weights": init if init.startswith(CHANGE_THE_BASE) else True}


def _listed(settings: Mapping[str, Any], names: list[str]) -> str:
    return ", ".join(f"`{name}: {json.dumps(settings[name])}`" for name in names)


def _are_alike(one: Mapping[str, Any], other: Mapping[str, Any], layer: str) -> bool:
    """Whether two configs of LoRA give a layer the same rank and scale."""
    from peft.utils.other import get_pattern_key

    def rank_and_scale(config: Mapping[str, Any]) -> tuple[float, float]:
        ranks, alphas = config["rank_pattern"] or {}, config["alpha_pattern"] or {}
        rank = ranks.get(get_pattern_key([*ranks], layer), config["r"])
        alpha = alphas.get(get_pattern_key([*alphas], layer), config["lora_alpha"])
        return rank, alpha / (sqrt(rank) if config["use_rslora"] else rank)

    try:
        pairs = zip(rank_and_scale(one), rank_and_scale(other), strict=True)
    except ArithmeticError, AttributeError, TypeError, ValueError:  # a config edited by hand
        return False
    return all(isclose(*pair, rel_tol=1e-6) for pair in pairs)


# ---- Tells whether the base model that an adapter names is another than the task's.


WEIGHTS = ("model*.safetensors", "pytorch_model*.bin")
"""The files of a model, as transformers saves it and prefers them."""
ON_HUB = re.compile(r"(?:\w[\w.-]*/)?(\w[\w.-]*)")
IN_HUB_CACHE = re.compile(r".*/models--(?:.+--)?(.+)/snapshots/\w+")


def are_other_models(one: str, other: str) -> bool:
    """Whether they are folders with other weights, or hub names with other last parts.

    Of a folder and a name nothing is known, since a copy may be called anything.
    """
    try:
        if Path(one).is_dir() and Path(other).is_dir():
            return not Path(one).samefile(other) and _have_other_weights(Path(one), Path(other))
        names = {_name_on_hub(one), _name_on_hub(other)}
    except ConfigError, OSError:  # the adapter doesn't need its base, which may be another user's
        return False
    return len(names) > 1 and None not in names


def _name_on_hub(base: str) -> str | None:
    path = Path(base)
    found = IN_HUB_CACHE.fullmatch(path.as_posix())
    if found is None and not path.exists():
        found = ON_HUB.fullmatch(base)
    return found[1].lower() if found else None


def _have_other_weights(one: Path, other: Path) -> bool:
    """A copy may have other shards, a head more, or only 16 bits."""
    return not all(
        _are_close(ours[name], theirs[name])
        for ours in _shards(one)
        for theirs in _shards(other)
        for name in ours.keys() & theirs.keys()
    )


def _shards(folder: Path) -> Iterator[Mapping[str, torch.Tensor]]:
    files = next(filter(None, ([*folder.glob(pattern)] for pattern in WEIGHTS)), [])
    return map(load_saved, files)


def _are_close(one: torch.Tensor, other: torch.Tensor) -> bool:
    if one.shape != other.shape:
        return False
    rtol, atol = (0.0, 0.0) if one.dtype == other.dtype else (2**-7, 1e-6)
    return torch.allclose(one.float(), other.float(), rtol, atol, equal_nan=True)


# ---- Reads weights as torch users save them: with `torch.save`, or as safetensors of any dtype.


WRAPPERS = ("module.", "_orig_mod.")
"""What `DataParallel` and `torch.compile` put before the names."""


def read_state(
    path: Path, wanted: Collection[str], also: Collection[str] = ()
) -> dict[str, Tensor]:
    """Return those of the wanted tensors that a file has. Raises ConfigError.

    In a checkpoint of several parts, such as `{"model": ..., "epoch": 3}`, they are taken from the
    one part that has them. also: more names to take from there.
    """
    saved = load_saved(path)
    parts = {"": saved, **saved} if isinstance(saved, Mapping) else {}
    found = {key: part for key, part in parts.items() if _among(part, wanted)}
    found = found or dict(inner for part in parts.values() for inner in _submodules(part, wanted))
    if not parts:
        raise ConfigError(
            f"`{path}` holds a {type(saved).__name__}, not tensors by name",
            "save `model.state_dict()`, with `torch.save` or as safetensors",
        )
    if len(found) > 1:
        raise ConfigError(
            f"`{path}` has weights for the model in several parts: {', '.join(map(str, found))}",
            "save one of them as a file of its own",
        )
    state = _among(next(iter(found.values()), {}), {*wanted, *also})
    return {name: converted(each) for name, each in state.items()}


def load_saved(path: Path) -> Any:
    with path.open("rb") as file:
        is_safetensors = file.read(9)[8:] == b"{"
    try:
        if is_safetensors:
            return load_file(path)
        return torch.load(path, map_location="cpu", weights_only=True)  # this runs no code
    except Exception as error:  # damaged files give errors of many kinds
        raise ConfigError(
            f"`{path}` is neither whole safetensors, nor a file of `torch.save` with only tensors",
            "save `model.state_dict()` in one of these ways; a pickled module isn't loaded, since"
            " that could run any code",
        ) from error


def _among(part: Any, wanted: Collection[str]) -> dict[str, torch.Tensor]:
    state = {}
    for key, each in part.items() if isinstance(part, Mapping) else ():
        name = str(key)
        while name not in wanted and name.startswith(WRAPPERS):
            name = name.partition(".")[2]
        if name in wanted and isinstance(each, torch.Tensor):
            state[name] = each
    return state


def _submodules(part: Any, wanted: Collection[str]) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield each that has all wanted tensors, such as the `model` of a `LightningModule`."""
    named = {str(key): each for key, each in part.items()} if isinstance(part, Mapping) else {}
    ending = f".{min(wanted)}"
    for module in (name.removesuffix(ending) for name in named if name.endswith(ending)):
        own = (name for name in named if name.startswith(f"{module}."))
        state = {name.removeprefix(f"{module}."): named[name] for name in own}
        if state.keys() >= {*wanted}:
            yield module, state


def converted(values: torch.Tensor) -> Tensor:
    """NumPy lacks some of the narrow floats."""
    is_narrow = values.is_floating_point() and values.element_size() < 4
    return tensor((values.float() if is_narrow else values).detach().numpy())
