"""`/metrics`: the runs that are going on, in the text format of Prometheus.

There is a value for each run and each group of clients, not for each client, so the number of
labels is small.
"""

from collections import defaultdict
from collections.abc import Iterable

from flame.portal.derived_records import ROOT
from flame.portal.node_records import History
from flame.telemetry.metric_tree import PER_CLASS


def exposition(histories: Iterable[History]) -> str:
    """Return the last value of each metric, and the closed cycles."""
    found: dict[str, list[str]] = defaultdict(list)
    for history in histories:
        name = history.run.label
        places = [ROOT, *history.children(ROOT)]
        for path in places:
            labels = f'{{run="{_escape(name)}",node="{_escape(path)}"}}'
            for key, (value, _) in history.derivation.last[path].items():
                if not key.startswith(PER_CLASS):
                    found[f"flame_{key}"].append(f"{labels} {value}")
        found["flame_virtual_seconds"].append(f'{{run="{_escape(name)}"}} {history.derivation.now}')
    return "".join(
        f"# TYPE {name} gauge\n" + "".join(f"{name}{line}\n" for line in lines)
        for name, lines in found.items()
    )


def _escape(text: str) -> str:
    return text.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")
