"""Adapters of peft that need more of a training loop than steps on the task's loss."""

from collections.abc import Iterator

from torch import nn

from flame.system.warning import Doubt, Refusal
from flame.tasks.task import Setting

IN_RETURNED_LOSS = ("orth_reg_weight", "auxiliary_loss_weight", "cpt_token_ids")
"""The options whose terms peft adds to the loss that a model returns."""
IN_THE_LOOP = ("kasa_config", "monteclora_config")
"""Those whose terms a loop has to add."""


def dropped_parts(
    module: nn.Module, setting: Setting, *, returns_loss: bool
) -> Iterator[str | Doubt]:
    """Say what training would leave out. returns_loss: whether it uses the module's own loss."""
    kind = Doubt if setting.has_users_method and not setting.has_default_fit else Refusal
    # A user's wrapper may hold the adapted model, and keep one config under the same name.
    held = (getattr(part, "peft_config", None) for part in module.modules())
    configs = {id(it): it for each in held if isinstance(each, dict) for it in each.values()}
    for config in (it for it in configs.values() if not getattr(it, "inference_mode", False)):
        for key in (*IN_THE_LOOP, *(() if returns_loss else IN_RETURNED_LOSS)):
            if getattr(config, key, None):
                yield kind(
                    f"the adapter's `{key}` has no effect, as flame doesn't add its term to the"
                    " loss",
                    "switch it off, or add that term in the `fit` of your own algorithm",
                )
        prunes_ranks = getattr(config, "target_r", 0) < getattr(config, "init_r", 0)
        if prunes_ranks or getattr(config, "use_asa", False):
            remedy = "give `target_r` the value of `init_r`" if prunes_ranks else "remove `use_asa`"
            yield kind(
                f"the adapter of `{type(config).__name__}` is never pruned, as flame doesn't call"
                " its `update_and_allocate`",
                f"{remedy}, or use LoRA",
            )
