"""The settings that repeat what an earlier release did. No new program needs one.

A stored run gets them in `flame.migrations.corrections`. docs/upgrading.md says what was wrong.
"""

from typing import Any, Literal

from pydantic import ValidationInfo, field_validator

from flame.migrations.arrangement import in_first_order
from flame.migrations.condition import AcceptsOldSettings
from flame.policies.traits import DpSafe

Correction = DpSafe[Literal["corrected", "legacy"]]
MEANT_BY_A_NUMBER = {
    "selectors": "`clients_per_round`",
    "buffers": "`buffer_size`",
    "local_step": "`method.steps`",
    "merging": "`server_opt.lr`",
    "inference": "`eval.every`, or `eval.batch_size`",
    "last_layer": "`task.trainable.last_layers`, or FedRep's `method.head`",
    "frozen_weights": "`task.trainable`",
    "timing": "`delays`, or `deadline_s`",
    "departures": "`availability`, or `population.leaves`",
    "participation": "`clients_per_round`, which is a number of clients and not a fraction",
    "forward_mode": "`method.perturb.probes`",
    "accounting": "`aggregate.delta` of differential privacy",
}
"""The switches have taken usual words of the field, by which users look for other settings."""


class EarlierRules(AcceptsOldSettings):
    """The switches for old runs. The default of each is today's rule.

    selectors: `simplified` makes Oort blind to transfers and to the sizes of unexplored trainers.
        Asking for losses then costs only time, and those chosen download the model again. `legacy`
        is the same, for stored runs.
    buffers: the uploaded buffers of the model are merged `by_method`, or by their `mean`, as in
        earlier releases, whose runs have `legacy`. These differ for `fedasync`.
    local_step: all methods train a torch module with the `same` step. `by_hook` repeats earlier
        releases, whose runs have `legacy`: a subclass's hooks trained in float32, and with any
        correction of the gradient, unused parameters decayed.
    merging: `unchecked` lets a `merge` of your own widen the model's dtype, or replace it by memory
        named `theta`, and doesn't call `beside` before the first round. Stored runs have `legacy`.
    inference: what a `flame.Task` doesn't declare is `verified` against its loss. `by_shape`
        guesses as earlier releases did, whose runs have `legacy`, and sends no frozen parameters.
    last_layer: FedRep's default head is the layer that the model has `applied` last. Earlier
        releases took the one that is `listed` last, and their runs have `legacy`.
    frozen_weights: those in an algorithm's message or `server.state` are `loaded` into the model.
        Earlier releases `ignored` them. Their runs have `legacy`, and store a state in one piece.
    accounting: `legacy` counts costs as releases up to 0.10 did, and their runs have it
        (docs/upgrading.md). Work and passes then count when a job ends, an engagement ends with
        its slot, a client that a scheduler holds waits for free, one that is offline or gone pays
        for waiting, and all jobs of a client in one round have the same `speed_variation`.
    forward_mode: runs stored up to release 0.9 have `legacy` where a device was charged for all
        perturbations in one pass, although no `chunk` was given.
    departures: runs stored up to release 0.10 have `legacy` where a synchronous round may have
        starved because trainers were gone for good. Today it closes with those who are left.
    participation: runs stored up to release 0.8 have `legacy` where they may have had another
        utility of Oort, forecast of REFL, dropout or end of a trace file.
    timing: stored runs have `legacy` if their release may have modelled a wrong time.
    """

    selectors: DpSafe[Literal["published", "simplified", "legacy"]] = "published"
    buffers: DpSafe[Literal["by_method", "mean", "legacy"]] = "by_method"
    local_step: DpSafe[Literal["same", "by_hook", "legacy"]] = "same"
    merging: DpSafe[Literal["checked", "unchecked", "legacy"]] = "checked"
    inference: DpSafe[Literal["verified", "by_shape", "legacy"]] = "verified"
    last_layer: DpSafe[Literal["applied", "listed", "legacy"]] = "applied"
    frozen_weights: DpSafe[Literal["loaded", "ignored", "legacy"]] = "loaded"
    timing: Correction = "corrected"
    departures: Correction = "corrected"
    participation: Correction = "corrected"
    forward_mode: Correction = "corrected"
    accounting: Correction = "corrected"

    @field_validator(*MEANT_BY_A_NUMBER, mode="before")
    @classmethod
    def _refuse_number(cls, value: Any, info: ValidationInfo) -> Any:
        if type(value) in (int, float):
            raise ValueError(
                f"this switch for old runs takes no number, such as {value}; did you mean"
                f" {MEANT_BY_A_NUMBER[str(info.field_name)]}?"
            )
        return value

    @classmethod
    def __pydantic_init_subclass__(cls, **options: Any) -> None:
        """pydantic puts inherited fields first, but dumps and the signature keep their order."""
        super().__pydantic_init_subclass__(**options)
        cls.__pydantic_fields__ = in_first_order(cls, cls.__pydantic_fields__)
