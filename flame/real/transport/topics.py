"""The names of a run's MQTT topics. Each belongs to one worker.

    flame/<run>/from/<worker>       messages for the server
    flame/<run>/presence/<worker>   retained: its clients are there, or have left
    flame/<run>/beat/<worker>       heartbeats of its main loop
    flame/<run>/to/<worker>         messages for its clients
    flame/<run>/end/<worker>        retained: the run is over
    flame/<run>/alive/<worker>      heartbeats of the server
    flame/<run>/invite/<worker>     retained: what it needs to join from another host
    flame/<run>/fetch/<worker>      before it joins: it asks for the initial weights
    flame/<run>/weights/<worker>    those
    flame/<run>/records/<worker>    after the end: its files, if it is on another host
    flame/<run>/wanted/<worker>     which of them the launcher lacks

Workers that stay are called on topics like these, with `workers` in place of the run
(`invitations`). For brokers with users they are flame/<user>/<run>/..., so that one line of the
access list separates users.
"""

from dataclasses import dataclass
from typing import Literal, get_args

ROOT = "flame"
Kind = Literal[
    "from",
    "presence",
    "beat",
    "to",
    "end",
    "alive",
    "invite",
    "fetch",
    "weights",
    "records",
    "wanted",
    "echo",
]
"""`echo` is what a client sends to itself, to know that all earlier messages were handled."""


def check_level(what: str, name: str) -> str:
    """Return `name` if it may be one level of a topic. Raises ValueError with a remedy if not."""
    if not name or any(sign in name for sign in "/+#\0") or len(name.encode()) > 200:
        raise ValueError(
            f"{what} `{name}` can't be part of an MQTT topic; use a name without / + # of at most"
            " 200 bytes"
        )
    return name


@dataclass(frozen=True, slots=True)
class Topics:
    """The topics of a run. user: None if the broker has no users."""

    run: str
    user: str | None = None

    def __post_init__(self) -> None:
        check_level("run", self.run)

    @property
    def root(self) -> str:
        """The common prefix."""
        return "/".join(filter(None, (ROOT, self.user, self.run)))

    def of(self, kind: Kind, worker: str) -> str:
        """Return a topic. worker: `+` for all."""
        return f"{self.root}/{kind}/{worker}"

    def parse(self, topic: str) -> tuple[Kind, str] | None:
        """Return kind and worker of one of this run's topics; None for any other."""
        if not topic.startswith(f"{self.root}/"):
            return None
        levels = topic.removeprefix(f"{self.root}/").split("/")
        found: tuple[Kind, ...] = get_args(Kind)
        return next(((kind, levels[1]) for kind in found if levels[:-1] == [kind]), None)
