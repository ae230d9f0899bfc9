"""Which measures of a run depend on the setting `accounting`.

All runs of releases up to 0.10 have `legacy`, but most of their numbers are those of a new run.
What the records don't rule out counts as changed. `flame.analysis.cost_rules` parts such runs.
"""

from collections.abc import Iterable
from typing import NamedTuple

import numpy as np

from flame.config import rounds
from flame.config.condition import Condition
from flame.methods.algorithm import Algorithm, Scheduler
from flame.migrations.switches import legacy_settings
from flame.policies.plugins import is_external
from flame.telemetry.curve_file import CurveFile
from flame.telemetry.experiment import is_finished
from flame.telemetry.origin import flame_edits, origin_of
from flame.telemetry.rundir import RunDir

EVERYTHING = "everything"
IF_JOULES_READ = "everything, if its method reads joules"
IF_SELECTED_BY_JOULES = "everything, if its selector reads joules"
DOUBTS = {IF_JOULES_READ, IF_SELECTED_BY_JOULES}
"""No record says whether a user's class reads joules. These part no runs."""
BY_READ_JOULES = "all that its method has decided by joules"
PASSES = {"passes", "passes_to_peak", "loss_drop_per_passes"}
TRAFFIC = {"bytes", "bytes_to_peak", "traffic_to_peak", "loss_drop_per_gb"}
UPLOADS = {*TRAFFIC, "up_bytes", "timed_up_bytes", "compute_s", "loss_drop_per_compute_h"}
BUSY = {"busy_mean", "busy_median", "utilisation"}
ENGAGEMENTS = {"engagement_median", "engagement_p90", "utilisation"}


class JobEvents(NamedTuple):
    """What has happened in a run, or may have.

    open_jobs: at a close. further_jobs: of one client in one cycle. losses: of clients.
    """

    open_jobs: bool
    further_jobs: bool
    drops: bool
    losses: bool
    scheduling: bool
    charges: bool
    questions: bool


def changed_measures(run: RunDir) -> frozenset[str]:
    """Return the columns, measures and figures that the other rule may change, or `EVERYTHING`."""
    condition, had = run.condition, _events(run)
    has_faults, has_absences = bool(condition.faults), condition.availability.trace != "syn_0"
    repeats_work = has_faults or (has_absences and condition.availability.offline_work == "lose")
    waits = not rounds.frees_trainer_at_arrival(condition)
    has_other_waits = had.scheduling or had.losses or (waits and has_absences)
    has_other_joules = has_other_waits and bool(condition.hardware or condition.system_model)
    if condition.speed_variation and had.further_jobs:
        return frozenset({EVERYTHING})
    outlasts_slot = waits and (had.charges or rounds.frees_slot_at_arrival(condition))
    causes = [({"flops"}, had.open_jobs and condition.counts_work), ({"joules"}, has_other_joules)]
    if has_other_joules and is_external(condition.method):
        reads = has_read_joules(run)
        causes += [({IF_JOULES_READ}, reads is None), ({BY_READ_JOULES}, bool(reads))]
    causes.append(({IF_SELECTED_BY_JOULES}, has_other_joules and _has_own_selector(condition)))
    causes.append(({"time_s", "time_to_peak"}, had.charges and condition.eval.final))
    if run.world.level == "full":
        causes += [
            (PASSES, had.open_jobs or repeats_work),
            (UPLOADS, (had.losses and had.open_jobs) or (had.drops and has_faults)),
            (BUSY, has_faults or had.questions or had.losses),
            (ENGAGEMENTS, outlasts_slot or had.scheduling or had.losses),
        ]
    return frozenset(name for names, is_changed in causes if is_changed for name in names)


def has_read_joules(run: RunDir) -> bool | None:
    """Whether its method has called `server.joules`; None if no record says so."""
    if isinstance(run, CurveFile):
        return None
    reads = run.telemetry.frame("run_end")["reads_joules"].last()
    return None if reads is None else bool(reads)


def uncut_measures(run: CurveFile) -> frozenset[str]:
    """Return what a curve that a release up to 0.10 has saved may have unlike its run's folder."""
    had = _events(run)
    is_cut = had.drops or had.losses or run.condition.availability.offline_work != "continue"
    return frozenset({"participation"}).union(*[BUSY] * is_cut, *[ENGAGEMENTS] * had.losses)


def acting_legacy_settings(run: RunDir) -> frozenset[str]:
    """Return a run's `legacy_settings`, and `accounting` if its old rule may have mattered."""
    matters = run.condition.accounting == "legacy" and bool(changed_measures(run))
    return legacy_settings(run.condition).union(["accounting"] * matters)


def has_inherited_rule(run: RunDir) -> bool:
    """Whether a run has `legacy` because an earlier release began it, and not on request."""
    if "accounting" not in run._settings():
        return True
    is_legacy = run.condition.accounting == "legacy"
    return is_legacy and bool(origin_of(run).extends and flame_edits(run))


def hints_for_pin(runs: Iterable[RunDir], quantity: str | None = None) -> list[str]:
    """Name the setting if it may be why a pin fails, first in a quantity such as `pin.flops`."""
    corrected = (run for run in runs if run.condition.accounting != "legacy")
    changed = {name for run in corrected for name in changed_measures(run)}
    of_all = {EVERYTHING, BY_READ_JOULES, *DOUBTS}
    causes = {quantity.removeprefix("pin."), *of_all} if quantity else changed
    is_cause = bool(changed & causes)
    return ["A pin of a release up to 0.10 may need `accounting: legacy`."] * is_cause


def _events(run: RunDir) -> JobEvents:
    possible = _possible_events(run)
    if isinstance(run, CurveFile) or not is_finished(run):
        return possible
    frame = run.telemetry.frame
    closes = frame("agg_round", "cycle", "server_ns", "rejects")
    known = possible._replace(charges=bool(closes["server_ns"].sum()))
    if run.world.level != "full":
        has_retries = known.drops or bool(closes["rejects"].sum())
        return known._replace(further_jobs=known.open_jobs or has_retries)
    sent, late = frame("dispatch", "cycle", "trainer"), frame("straggler", "cycle", "dropped")
    dropped = late["cycle"].filter(late["dropped"]).to_numpy()
    ended = np.sort(np.concatenate([frame("accepted", "cycle")["cycle"].to_numpy(), dropped]))
    begun, last = np.sort(sent["cycle"].to_numpy()), closes["cycle"].to_numpy().max(initial=0)
    return known._replace(
        open_jobs=not np.array_equal(begun[begun <= last], ended[ended <= last]),
        further_jobs=sent.is_duplicated().any(),
        drops=bool(len(dropped)),
        losses=bool(run.condition.population.leaves or frame("intrusion", "voided").height),
        scheduling=known.scheduling and bool(frame("scheduled", "cycle").height),
        questions=bool(frame("poll", "cycle").height),
    )


def _possible_events(run: RunDir) -> JobEvents:
    """A user's class isn't loaded, so it may do anything."""
    condition, method = run.condition, run.condition.method
    scheduling = is_external(method) or isinstance(method, Scheduler)
    losses = bool(condition.population.leaves or run.world.unplanned) or run.world.kind == "real"
    has_spare_jobs = (
        min(rounds.first_concurrency(condition), condition.trainers) > condition.goal
        or condition.sizes.type != "static"
        or any("sizes" in change.fields for change in condition.changes)
        or not rounds.waits_for_all(condition)
    )
    keeps_spare_jobs = has_spare_jobs and rounds.straggler_rule(condition) != "drop"
    return JobEvents(
        open_jobs=keeps_spare_jobs or scheduling or losses,
        further_jobs=True,  # any update may be rejected
        drops=scheduling or rounds.cancels_work(condition),
        losses=losses,
        scheduling=scheduling,
        charges=is_external(method) or isinstance(method, Algorithm),
        questions=condition.select.type == "power_of_choice" or _has_own_selector(condition),
    )


def _has_own_selector(condition: Condition) -> bool:
    is_replaced = any("select" in change.fields for change in condition.changes)
    return is_replaced or is_external(condition.select)
