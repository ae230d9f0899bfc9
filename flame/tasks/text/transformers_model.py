"""A whole model of transformers, with the library's own head, that trains through peft or fully.

Nothing of flame is inside such a model, so what it saves loads without flame.
"""

import warnings
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any, Literal

import torch
from safetensors.torch import load, save_file
from torch import Tensor, nn

from flame.core import tensor as core
from flame.core.rng import derive
from flame.errors import ConfigError
from flame.tasks.device import Device
from flame.tasks.generators import seeded
from flame.tasks.kernels import choose_kernels
from flame.tasks.pytorch.adapter_checks import dropped_parts
from flame.tasks.pytorch.model import Model
from flame.tasks.pytorch.module_snapshot import copy_to_host
from flame.tasks.pytorch.norm_layers import statistics_of
from flame.tasks.pytorch.subclass_hooks import Adapt
from flame.tasks.pytorch.task import Data, TorchTask
from flame.tasks.task import Rows, Setting
from flame.tasks.text.differentiation_modes import Variants
from flame.tasks.text.pretrained import Pretrained
from flame.tasks.text.trainable import PeftLora

Head = Literal["CausalLM", "MaskedLM", "Seq2SeqLM", "SequenceClassification", "ImageClassification"]
PEFT_TASKS = {
    "CausalLM": "CAUSAL_LM",
    "MaskedLM": None,
    "Seq2SeqLM": "SEQ_2_SEQ_LM",
    "SequenceClassification": "SEQ_CLS",
    "ImageClassification": None,
}


class Tuned:
    """A model on its device, with its tokenizer or its image processor.

    change: LoRA, or a task's own `adapt`; None to train every parameter.
    options: changes to the model's configuration, which whoever loads the adapter must repeat.
    base: the model of transformers, without the wrapper of peft.
    prompt_tokens: the positions that a learned prompt or prefix takes.
    """

    def __init__(
        self,
        pretrained: Pretrained,
        tokenizer: Any,
        head: Head,
        change: PeftLora | Adapt | None,
        setting: Setting,
        **options: Any,
    ) -> None:
        """Raises ConfigError."""
        self.pretrained, self.tokenizer, self.device = pretrained, tokenizer, Device(setting.device)
        lora = change if isinstance(change, PeftLora) else None
        self._head, self.is_adapted = head, callable(change)
        self._options = {"dtype": lora.base_dtype if lora else "float32", **options}
        self.device.prepare()
        with seeded(derive(setting.seed, "init")):
            model, new = self._load()
            model = self._adapt(model, lora, new) if lora else model
            if callable(change):
                model.name_or_path = pretrained.origin[0]
                model = change(model)
                _check_adapted(model, new)
        self._peft: Any = getattr(model, "active_peft_config", None)
        self.base: Any = model.get_base_model() if self._peft else model
        self.prompt_tokens: int = getattr(self._peft, "num_virtual_tokens", 0)
        self.module: Any = self.device.hold(model.eval())
        self.setting, self.kernels = setting, choose_kernels(setting)

    @property
    def positions(self) -> int:
        """The most tokens that the model takes; 0 if it states no limit."""
        config = self.module.config.get_text_config()
        stated = max(0, getattr(config, "max_position_embeddings", 0) or 0)
        return stated and max(1, stated - self.prompt_tokens)

    def check_fits(self, largest_id: int, length: int) -> None:
        """Raise ConfigError if the vocabulary or the positions of the model don't suffice."""
        path, words = self.pretrained.path, len(self.module.get_input_embeddings().weight)
        self.pretrained.check_vocabulary(largest_id, words)
        if 0 < (positions := self.positions) < length:
            raise ConfigError(
                f"a sample has {length} tokens, and `{path}` has {positions} positions"
                + (" beside the learned prompt" if self.prompt_tokens else ""),
                f"set `task.tokens` to {positions} or less",
            )

    def save(self, folder: Path, metadata: Mapping[str, str]) -> None:
        """Write what trains, and the tokenizer. metadata: for each file of weights."""
        # Otherwise peft asks the hub whether the vocabulary has changed.
        options = {"save_embedding_layers": False} if self._peft else {}
        self.module.save_pretrained(folder, **options)
        self.tokenizer.save_pretrained(folder)
        for file in folder.glob("*.safetensors") if metadata else ():
            save_file(load(file.read_bytes()), file, {"format": "pt", **metadata})
        (folder / "README.md").write_text(
            f"Fine-tuned from `{self.pretrained.origin[0]}`. To load it, in this folder:\n\n"
            f"```python\n{self.loading_code(Path())}\n```\n",
            encoding="utf-8",
        )

    @torch.no_grad()
    def check_saved(self, folder: Path, x: Any) -> None:
        """Raise ConfigError unless the folder loads as a model with the same logits for x."""
        import transformers
        from peft import PeftModel

        named = x if isinstance(x, dict) else {"pixel_values": x}
        wanted = copy_to_host(self.module).eval()(**named).logits
        try:
            if self._peft:
                loaded = PeftModel.from_pretrained(self._load()[0], folder, torch_device="cpu")
            else:
                kind = getattr(transformers, f"AutoModelFor{self._head}")
                loaded = kind.from_pretrained(folder, **self._options)
            torch.testing.assert_close(loaded(**named).logits, wanted)
        except Exception as error:  # of any kind, since the folder may not load at all
            raise ConfigError(
                "`from_pretrained` would load another model, as it doesn't know all that `adapt`"
                " has changed",
                "export the weights with `--out model.safetensors`, or use `run.model()` in Python",
            ) from error

    def loading_code(self, folder: Path) -> str:
        """Return the Python that loads a saved folder."""
        library, kind = "transformers", f"AutoModelFor{self._head}"
        if self._peft:
            library, kind = "peft", "AutoPeftModel"
            kind += f"For{self._head}" if self._peft.task_type else ""
        options = "".join(f", {name}={value!r}" for name, value in self._options.items())
        return (
            f"from {library} import {kind}\n"
            f"model = {kind}.from_pretrained({str(folder)!r}{options})"
        )

    def _load(self) -> tuple[Any, list[str]]:
        """Return the model, and the names of its modules that train whole beside LoRA."""
        classifies = self._head.endswith("Classification")
        model, found = self.pretrained.model_with(
            self._head, ignore_mismatched_sizes=classifies, **self._options
        )
        new = sorted({*found["missing_keys"], *(each[0] for each in found["mismatched_keys"])})
        base = f"{model.base_model_prefix}."
        for name in new:
            if not classifies or (name.startswith(base) and not name.startswith(f"{base}pooler.")):
                raise ConfigError(
                    f"the checkpoint in `{self.pretrained.path}` lacks tensors of a"
                    f" `{type(model).__name__}`, such as `{name}`",
                    "give a complete checkpoint of that kind of model",
                )
        if self._head == "ImageClassification":  # also a head that has as many classes
            new += head_of(model)
        return model, sorted({name.removeprefix(base).partition(".")[0] for name in new})

    def _adapt(self, model: Any, lora: PeftLora, new: list[str]) -> Any:
        from peft import LoraConfig, get_peft_model
        from peft.utils.constants import TRANSFORMERS_MODELS_TO_LORA_TARGET_MODULES_MAPPING
        from peft.utils.other import ModulesToSaveWrapper

        usual: Any = TRANSFORMERS_MODELS_TO_LORA_TARGET_MODULES_MAPPING
        targets = lora.target_modules or usual.get(model.config.model_type, "all-linear")
        matrices = (name for name, each in model.named_parameters() if each.dim() >= 2)
        layers = {name.split(".")[-2] for name in matrices if "." in name}
        known = sorted(name for name in layers if not name.isdecimal())
        hint = f"set `task.trainable.target_modules` to a list of some of {', '.join(known)}"
        modules = [f".{name}" for name, _ in model.named_modules()]
        for name in lora.target_modules if isinstance(lora.target_modules, tuple) else ():
            if not any(each.endswith(f".{name}") for each in modules):  # peft would skip it
                raise ConfigError(f"a `{self.pretrained.kind}` has no module `{name}`", hint)
        config = LoraConfig(
            task_type=PEFT_TASKS[self._head],
            r=lora.r,
            lora_alpha=lora.alpha,  # type: ignore[arg-type]
            lora_dropout=lora.dropout,
            target_modules=targets if isinstance(targets, str) else [*targets],
            modules_to_save=new or None,
        )
        model.name_or_path, revision = self.pretrained.origin
        try:
            with warnings.catch_warnings():
                warnings.filterwarnings("ignore", "fan_in_fan_out")  # peft corrects it
                model = get_peft_model(model, config, revision=revision)
        except (ValueError, TypeError) as error:
            said = " ".join(str(error).split())[:200]
            what = f"peft can't add LoRA to a `{self.pretrained.kind}`: {said}"
            raise ConfigError(what, hint) from error
        for each in model.modules() if lora.base_dtype != "float32" else ():
            if isinstance(each, ModulesToSaveWrapper):  # small steps would vanish in bfloat16
                each.float().register_forward_pre_hook(_widen_inputs)
        return model


def _check_adapted(model: Any, new: list[str]) -> None:
    """new: the modules that the checkpoint lacks. Raises ConfigError."""
    if not hasattr(model, "get_input_embeddings"):
        raise ConfigError(
            f"`adapt` returns a `{type(model).__name__}`, and no model of transformers or peft",
            "change the layers of the model that it gets, and return that",
        )
    for name in new:
        own = [each for at, each in model.named_parameters() if name in at.split(".")]
        if own and not any(each.requires_grad for each in own):
            raise ConfigError(
                f"`adapt` freezes `{name}`, which isn't pretrained, so it would stay random",
                f"let it train, in peft with `modules_to_save={new}`",
            )


def head_of(model: Any) -> list[str]:
    """Return the names of the parameters that lie outside the base model."""
    base = {*model.base_model.parameters()}
    return [name for name, each in model.named_parameters() if each not in base]


def _widen_inputs(module: nn.Module, inputs: tuple[Tensor, ...]) -> tuple[Tensor, ...]:
    return inputs[0].float(), *inputs[1:]


class TunedTask(TorchTask):
    """A task on a `Tuned`.

    module: what is called instead of the tuned module, with the same trainable parameters.
    how: the other fields of its `Model`.
    """

    forks = True

    def __init__(
        self,
        tuned: Tuned,
        data: Data,
        eval_batch: int | None,
        module: nn.Module | None = None,
        **how: Any,
    ) -> None:
        self.tuned = tuned
        module = tuned.module if module is None else module
        how = {"shared_buffers": statistics_of(module) if tuned.is_adapted else (), **how}
        model = Model(module, tuned.device, variant=Variants(module), **how)
        super().__init__(model, data, tuned.pretrained.digest, eval_batch)
        self.doubts = (*dropped_parts(tuned.module, tuned.setting, returns_loss=False),)
        self.use_kernels(tuned.kernels)
        if tuned.setting.fuses:
            self.use_large_products(tuned.setting)

    def on_device(self) -> tuple[Model, Data]:
        model, data = super().on_device()
        return replace(model, variant=Variants(model.module)), data

    def save_pretrained(
        self, weights: Mapping[str, core.Tensor], folder: Path, metadata: Mapping[str, str]
    ) -> None:
        """Write a folder that `from_pretrained` loads."""
        self._load(weights)
        self.tuned.save(folder, metadata)
        if self.tuned.is_adapted:
            x, y = self.data.read(self.data.test()[0][:2])[:2]
            if isinstance(x, dict):
                x.pop("marks", None)  # of label words, which the model itself doesn't take
                x |= {self.model.labels_as: y} if self.model.labels_as else {}
            self.tuned.check_saved(folder, x)

    @torch.no_grad()
    def try_on(
        self,
        rows: Rows,
        what: str = "the longest sample",
        remedy: str = "lower `task.tokens`, or use another model",
    ) -> None:
        """Raise ConfigError if the model fails on these rows."""
        try:
            self.objective(rows).forward()
        except Exception as error:  # of any kind: its architecture may be for something else
            name, said = self.tuned.pretrained.origin[0], " ".join(str(error).split())[:200]
            raise ConfigError(f"`{name}` fails on {what}: {said}", remedy) from error
