"""A selector prefers the least used clients, and breaks ties by the order of a set of names."""

import logging

import flame

log = logging.getLogger(__name__)


class LeastUsed(flame.Policy):
    def choose(self, view, want, state):
        candidates = set(view.free) - set(view.missed)  # BUG
        ranked = sorted(candidates, key=lambda name: view.nodes[name].count)  # BUG
        chosen = sorted(ranked[:want])
        log.debug("selection %d: %s", view.ordinal, chosen)
        return chosen, state

    def scores(self, state):
        return None


def settings():
    return {"select": "selector_ties_by_set_order:LeastUsed"}
