"""Why a run under `delays` gives no time for doing less, `refuted_saving.txt`.

Most runs don't have this file. Like the counted work, it is decided once, where the run starts. The
server's process, resumes and replays read it.
"""

from pathlib import Path

from flame.system.durable import write_durably

REFUTED_SAVING = "refuted_saving.txt"


def write_refuted_saving(run: Path, finding: str) -> None:
    write_durably(run / REFUTED_SAVING, finding.encode())


def read_refuted_saving(run: Path) -> str | None:
    path = run / REFUTED_SAVING
    return path.read_text("utf-8", "replace") if path.is_file() else None
