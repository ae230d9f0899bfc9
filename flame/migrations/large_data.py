"""Compares large data with those of a run of 0.14 or before, which had a slower hash for them.

Without that hash, such a run could be resumed or replayed on other data. It is computed only when
a run meets one of those releases.
"""

from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from itertools import permutations
from pathlib import Path
from typing import TYPE_CHECKING, Any, Self

import orjson

from flame.tasks.generators import keep_generators
from flame.tensors.result_digests import RESULT_MARK


def is_of_large_data(digest: str | None) -> bool:
    """Whether releases up to 0.14 gave the same data another digest."""
    return (digest or "").startswith(RESULT_MARK)


@dataclass(frozen=True, slots=True)
class DataDigests:
    """The first fields of an `Origin`, with the methods that compare them across releases.

    data: of the data and their split among the clients, which depends on the seed.
    contents: of the data before they are split.
    """

    data: str | None = None
    contents: str | None = None
    if TYPE_CHECKING:  # `Origin` has this field, since stored pickles fix the order of its fields
        former: Mapping[str, str] | None = field(default=None, kw_only=True)

    @property
    def _lacks_former(self) -> bool:
        return not self.former and any(map(is_of_large_data, (self.data, self.contents)))

    @keep_generators()
    def comparable_to(self, other: "DataDigests", task: Any) -> Self:
        """Add the former digests of an open task's data, if the other run has only such."""
        needs_them = other.former is None and self._lacks_former
        return replace(self, former=task.former_digests()) if needs_them else self

    def comparable_in(self, origins: Iterable[Path], task_type: str, task: Any) -> Self:
        """Add the former digests if one of these files is the origin of an old run of the task."""
        for file in origins if self._lacks_former else ():
            with suppress(OSError):  # another job may be removing the run
                # Most runs of a folder can be passed over without parsing them.
                is_new = b'"former": {' in file.read_bytes()
                settings = file.with_name("condition.json")
                if not is_new and orjson.dumps(task_type) in settings.read_bytes():
                    return self.comparable_to(type(self)(), task)
        return self

    def is_unchecked_beside(self, other: "DataDigests") -> bool:
        """Whether the other run has only former digests, and this one lacks them."""
        return self._lacks_former and other.former is None and other.data is not None

    def hashed_like(self, other: "DataDigests") -> Self:
        """Return this with the former digests in place of today's, if the other has only such."""
        if other.former is not None or other.data is None:
            return self
        data, contents = (
            (self.former or {}).get(each) if each and is_of_large_data(each) else each
            for each in (self.data, self.contents)
        )
        return replace(self, data=data, contents=contents)

    @staticmethod
    def in_one_form(origins: Sequence["DataDigests"], digests: Iterable[str]) -> list[str]:
        """Convert values of `RunMeta.data` so that equal data have equal ones.

        Data that can't be compared are left out of them.
        """
        known = {now: then for each in origins for now, then in (each.former or {}).items()}
        parts = [each.partition("+") for each in digests]
        pairs = permutations(origins, 2)
        if not known and any(one.is_unchecked_beside(other) for one, other in pairs):
            return [f"+{frozen}" for _, _, frozen in parts]
        return [known.get(data, data) + plus + frozen for data, plus, frozen in parts]
