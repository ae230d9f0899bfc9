"""The counted work of a run, `work.json`.

It is counted once, where the run starts. Workers, resumes and replays read it, so that neither
another host nor another version of torch changes a due.
"""

from functools import cache
from pathlib import Path

from pydantic import TypeAdapter, ValidationError

from flame.errors import TelemetryError
from flame.hardware.counted_work import CountedWork
from flame.system.durable_files import write_durably

NAME = "work.json"


@cache
def _adapter() -> TypeAdapter[CountedWork]:
    return TypeAdapter(CountedWork)


def work_as_text(work: CountedWork) -> str:
    return _adapter().dump_json(work).decode()


def work_from_text(text: str | bytes) -> CountedWork:
    return _adapter().validate_json(text)


def write_work(run: Path, work: CountedWork) -> None:
    write_durably(run / NAME, work_as_text(work).encode())


def read_work(run: Path, *, is_counted: bool) -> CountedWork | None:
    """is_counted: whether its condition asks for counts; `public` may need them too. Raises
    TelemetryError.
    """
    if not (is_counted or (run / NAME).exists()):
        return None
    try:
        return work_from_text((run / NAME).read_bytes())
    except OSError, ValidationError:
        raise TelemetryError(
            f"`{run / NAME}` is missing or damaged; use a complete copy of the run"
        ) from None
