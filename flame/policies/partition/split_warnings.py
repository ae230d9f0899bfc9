"""What a user may not expect of a split."""

from collections.abc import Iterator, Mapping

from flame.policies.partition.column import Column
from flame.policies.partition.labels import Labels
from flame.policies.partition.rule import PartitionRule
from flame.policies.partition.stored import Stored
from flame.system.warning import Doubt, Refusal


def unused_samples(
    rule: PartitionRule, samples: Mapping[str, int], total: int
) -> Iterator[str | Doubt]:
    """Yield a warning if whole classes or parts go to no client. samples: of each client."""
    if isinstance(rule, Labels) and (unused := total - sum(samples.values())):
        yield Refusal(
            f"`partition: labels` leaves {unused} of {total} samples unused, since none of the"
            f" {len(samples)} clients has their class",
            "give at least as many `clients` as classes",
        )
    if isinstance(rule, Stored) and (used := sum(samples.values())) < total:
        yield (
            f"the clients get the first {len(samples)} parts of `{rule.name}`, which have {used}"
            f" of the {total} training samples"
        )


class MergedOwners(Doubt):
    """A warning that is a `Refusal` unless `clients` is written, which a task doesn't know."""

    def as_refusal(self) -> Refusal:
        return Refusal(self.what, f"{self.remedy}, or write the number that you mean")


def merged_owners(rule: Column, owners: int, clients: int) -> Iterator[str | Doubt]:
    """Yield a warning if clients have the samples of several owners."""
    if owners > clients:
        yield MergedOwners(
            f"`{rule.by}` has {owners} owners, so each of the {clients} clients gets the samples"
            f" of up to {-(-owners // clients)}",
            f"for the natural split, give `clients: {owners}`",
        )
