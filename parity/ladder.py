"""The rungs in causal order, and which rung depends on which.

A rung depends on its upstream rungs, and on theirs.
"""

from collections.abc import Iterable

from parity.rung import Rung


class Ladder:
    """The rungs in causal order. Each has a unique name and a unique short code.

    Raises ValueError for a name or code that isn't unique, an unknown upstream, or a rung that is
    listed before one of its upstreams.
    """

    def __init__(self, rungs: Iterable[Rung]) -> None:
        self.rungs = tuple(rungs)
        self._by_code = {rung.id: rung for rung in self.rungs}
        self._by_name = {rung.name: rung for rung in self.rungs}
        if len(self._by_code) < len(self.rungs):
            raise ValueError("two rungs have the same id")
        if len(self._by_name) < len(self.rungs):
            raise ValueError("two rungs have the same name")
        self._above: dict[str, set[str]] = {}
        for rung in self.rungs:
            self._above[rung.id] = self._reach(rung)

    def find(self, name: str) -> Rung | None:
        """Return the rung with this name or code; None if there is none."""
        return self._by_code.get(name) or self._by_name.get(name)

    def upstream(self, id: str) -> list[str]:
        """Return the codes of all rungs on which `id` depends, in causal order."""
        return [rung.id for rung in self.rungs if rung.id in self._above[id]]

    def _reach(self, rung: Rung) -> set[str]:
        found: set[str] = set()
        for name in rung.upstream:
            above = self.find(name)
            if above is None:
                raise ValueError(f"unknown upstream `{name}`")
            if above.id not in self._above:
                raise ValueError(f"rung `{rung.id}` is listed before `{name}`, on which it rests")
            found |= {above.id, *self._above[above.id]}
        return found
