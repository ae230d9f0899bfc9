"""The warnings of a run that its tables repeat, `caveats.txt`. Most runs have none."""

from pathlib import Path

from flame.system.durable import write_durably

NAME = "caveats.txt"


def add_caveat(run: Path, text: str) -> None:
    lines = dict.fromkeys([*read_caveats(run), " ".join(text.splitlines())])
    write_durably(run / NAME, "\n".join(lines).encode(errors="replace"))


def read_caveats(run: Path) -> list[str]:
    path = run / NAME
    return path.read_text("utf-8", "replace").splitlines() if path.is_file() else []
