"""What a worker on another host needs to join a run. The server publishes it on the worker's
topic `invite`, as long as the worker isn't there.

The reader may be another version of flame, so this is plain JSON with a schema number and the
digest of the code.
"""

from dataclasses import asdict, dataclass, field
from typing import Any, Self

import orjson
from pydantic import TypeAdapter, ValidationError

from flame.core.messages import Presence

SCHEMA = 2


class BadInvitation(ValueError):
    """An invitation that can't be read. str() says why."""


@dataclass(frozen=True, slots=True)
class Invitation:
    """condition, world: as JSON. init, data, code: digests that a worker must share.
    life: smallest number that the worker's next incarnation may have.
    place: where the run continues, if it was resumed: ns since ready, and the last assignment.
    lives: number of incarnations that workers had before this server was started.
    fingerprints: of run and condition, for a worker that lacks the file of `start_from`.
    modules: the digest of each file of the user's code.
    extends: the shorter run that this one continues.
    work: the contents of its `work.json`, if it has one.
    """

    run: str
    condition: dict[str, Any]
    world: dict[str, Any]
    init: str
    data: str
    code: str
    life: int = 0
    place: tuple[int, int] | None = None
    lives: int = 0
    schema: int = SCHEMA
    fingerprints: tuple[str, str] | None = None
    modules: dict[str, str] = field(default_factory=dict)
    extends: str | None = None
    work: str | None = None

    def to_bytes(self) -> bytes:
        return orjson.dumps(asdict(self))

    @classmethod
    def from_bytes(cls, payload: bytes) -> Self:
        """Parse an invitation. Raises BadInvitation."""
        try:
            plain = orjson.loads(payload)
            schema = plain.get("schema") if isinstance(plain, dict) else None
            if schema not in (None, SCHEMA):
                raise BadInvitation(
                    f"it has schema {schema}, but this version reads {SCHEMA}; use the version that"
                    " wrote it"
                )
            return TypeAdapter(cls).validate_json(payload, strict=True)
        except orjson.JSONDecodeError as error:
            raise BadInvitation(f"it can't be read: {error}") from None
        except ValidationError as error:
            fault = error.errors()[0]
            place = ".".join(map(str, fault["loc"]))
            raise BadInvitation(f"it can't be read: `{place}`: {fault['msg']}") from None

    def difference(self, mine: Presence) -> str | None:
        """Say which digest of a worker differs from the run's; None if none does but `init`."""
        pairs = (
            ("code", self.code, mine.code),
            ("data", self.data, mine.data),
        )
        wrong = [
            f"its {what} digest is {theirs}, but here it is {own}"
            for what, theirs, own in pairs
            if theirs != own
        ]
        return wrong[0] if wrong else None
