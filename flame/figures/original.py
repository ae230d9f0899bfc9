"""Reads the figs.yaml of the original FluxTune system (examples/fwdllm)."""

from collections.abc import Mapping
from typing import Any

from flame.errors import ConfigError

FIGURES = {
    "accuracy-time": {"family": "learning"},
    "loss-time": {"family": "learning", "y": "loss"},
    "utilisation": {"family": "utilisation"},
    "busy": {"family": "busy"},
    "loss-drop-per-pass": {"family": "productivity", "per": "passes"},
    "loss-drop-per-hour": {"family": "productivity", "per": "compute_h"},
    "bytes": {"family": "bytes"},
    "sessions": {"family": "engagements"},
}
"""Its five experiments. Such a file lists no figures. Engagements stand in for its sessions."""


def translated(given: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return the sections of a file in flame's form. Raises ConfigError."""
    sections = dict(given)
    if "target_acc" in sections:
        if "target" in sections:
            raise ConfigError("`target_acc` and `target` are the same setting", "remove one")
        sections["target"] = sections.pop("target_acc")
    if isinstance(sections.get("runs"), dict) and "arms" not in sections:
        sections["arms"] = {
            name: {"dirs": folders if isinstance(folders, list) else [folders]}
            for name, folders in sections.pop("runs").items()
        }
        sections.setdefault("looks", {"fluxtune": {"own": True}})
        cost = {"time-to-target": {"family": "bars"}} if sections.get("target") else {}
        sections.setdefault("figures", FIGURES | cost)
    return sections
