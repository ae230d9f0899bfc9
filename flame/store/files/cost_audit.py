"""What the audit of a simulation has found, `audit.json` (`flame.counting.job_audit`)."""

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import chain
from pathlib import Path

from pydantic import ConfigDict, TypeAdapter, ValidationError

from flame.errors import TelemetryError
from flame.store.files.caveats import MISTIMED, WRONG, read_caveats
from flame.store.rundir import RunDir
from flame.system.durable_files import write_durably

NAME = "audit.json"
TOLERATED = 0.2
"""The share of the metered cost by which a charge may be off."""
WITHHELD = {"seconds": ("time_s", "joules"), "flops": ("flops",), "memory": ("peak_bytes",)}
RESIZED = "replies had another size than planned"
"""The words of a certain doubt in `run_end`."""
Misses = dict[str, tuple[float, float]]
"""The costs that are off, each as it was charged and as it was metered."""


@dataclass(frozen=True)
class JobBill:
    """seconds: on the client's device; None without `hardware`."""

    seconds: float | None
    flops: int
    peak_bytes: int


@dataclass(frozen=True)
class AuditedJob:
    """declared_work: the `work` of its message. failure: why it couldn't be metered."""

    client: str
    version: int
    declared_work: float
    charged: JobBill | None = None
    metered: JobBill | None = None
    failure: str | None = None

    def misses(self, most_bytes: int) -> Misses:
        """most_bytes: that any job has needed. A device must hold a client's largest job."""
        if self.charged is None or self.metered is None:
            return {}
        needed = min(max(self.metered.peak_bytes, self.charged.peak_bytes), most_bytes)
        costs = {
            "seconds": (self.charged.seconds or 0.0, self.metered.seconds or 0.0),
            "flops": (self.charged.flops, self.metered.flops),
            "memory": (self.charged.peak_bytes, needed),
        }
        return {
            cost: (charged, metered)
            for cost, (charged, metered) in costs.items()
            if abs(charged - metered) > TOLERATED * metered
        }


_JOBS = TypeAdapter(dict[str, AuditedJob], config=ConfigDict(defer_build=True))


def write_audit(run: Path, jobs: dict[str, AuditedJob]) -> None:
    write_durably(run / NAME, _JOBS.dump_json(jobs, indent=1))


def read_audit(run: Path) -> dict[str, AuditedJob]:
    """Return the audited jobs by the reason for their audit. Raises TelemetryError."""
    try:
        return _JOBS.validate_json((run / NAME).read_bytes()) if (run / NAME).exists() else {}
    except OSError, ValidationError:
        raise TelemetryError(f"`{run / NAME}` is damaged; use a complete copy of the run") from None


def doubts_on_costs(run: RunDir) -> list[str]:
    """Return what the audit and the run itself have found wrong with its costs."""
    end = run.telemetry.frame("run_end")
    found = (
        complaint_of(run.path),
        *end["mistimed"],
        *end["oversized_reply"],
        *end["doubt_on_turns"],
        *chain.from_iterable(end["doubts"].drop_nulls()),
    )
    return [*filter(None, found)]


def wrong_costs(run: RunDir) -> list[str]:
    """Return the columns of the costs that the audit or the run itself has shown to be wrong."""
    off = (each for _, misses in _with_misses(read_audit(run.path)) for each in misses.items())
    wrong = {cost for cost, both in off if max(both) > WRONG * min(both)}
    found = {column for cost in wrong for column in WITHHELD[cost]}
    said = " ".join([*doubts_on_costs(run), *read_caveats(run.path)])
    if MISTIMED in said:
        found.update(WITHHELD["seconds"])
    if RESIZED in said:
        found.update(WITHHELD["seconds"], ("bytes", "up_bytes", "timed_up_bytes"))
    return sorted(found)


def _with_misses(jobs: dict[str, AuditedJob]) -> list[tuple[AuditedJob, Misses]]:
    """Return the jobs whose costs are off, each with these costs."""
    most_bytes = max((job.metered.peak_bytes for job in jobs.values() if job.metered), default=0)
    return [(job, misses) for job in jobs.values() if (misses := job.misses(most_bytes))]


def complaint_of(run: Path) -> str | None:
    """Say how a run's costs are wrong, and what to do; None if the audit has found nothing."""
    jobs = read_audit(run)
    if not (wrong := _with_misses(jobs)):
        failures = (job.failure for job in jobs.values() if job.failure)
        return next((f"a job wasn't audited, since {why}" for why in failures), None)
    worst, misses = min(wrong, key=lambda each: _least_ratio(each[1]))
    charged, metered = (
        " and ".join(_in_words(cost, both[side]) for cost, both in misses.items())
        for side in (0, 1)
    )
    return (
        f"the counted costs are off in {len(wrong)} of {len(jobs)} audited jobs: `{worst.client}`"
        f" was charged {charged} in round {worst.version + 1}, but took {metered};"
        f" {'; '.join(_remedies(worst, misses))}"
    )


def _least_ratio(misses: Misses) -> float:
    return min(min(both) / max(both) for both in misses.values())


def _in_words(cost: str, value: float) -> str:
    if cost == "memory":
        return f"{value / 1e6:.3g} MB of memory"
    return f"{value:.3g} s" if cost == "seconds" else f"{value / 1e9:.3g} GFLOPs"


def _remedies(job: AuditedJob, misses: Misses) -> Iterator[str]:
    if misses.keys() == {"flops"} and job.charged and job.charged.seconds:
        yield "its time is right, so see `scales_flops` of `flame.Message` if it declares `work`"
    elif work := misses.get("seconds", misses.get("flops")):
        needed = job.declared_work * work[1] / work[0] if work[0] else job.declared_work
        yield (
            f"in a `flame.Algorithm`, `send` can declare `flame.Message(..., work={needed:.2g})`"
            " for such jobs, or their `steps`"
        )
    if "memory" in misses:
        yield "clients are admitted by the charged memory, so allow for this in `memory_gb`"
