"""Finds the runs of the arms in figs.yaml, and checks whether a figure may show them together."""

import glob
import os
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import replace
from itertools import combinations
from pathlib import Path

from flame.analysis.comparison import apart, one_arm, same_condition
from flame.analysis.finished_runs import Own, own
from flame.analysis.run_metrics import LearningRun
from flame.analysis.saved_curves import read_learning
from flame.config.experiments import Experiments
from flame.errors import ComparisonWarning, ConfigError, reading_runs, unknown
from flame.figures.anonymization import hide, names_in
from flame.figures.arm_styles import Look, assign_looks
from flame.figures.families import Family
from flame.figures.figs_file import Arm, Figs
from flame.figures.figure_input import StyledArm
from flame.folders import in_order
from flame.store.curve_file import run_at
from flame.store.digest_aliases import SameCode
from flame.store.files.run_marks import swept_seeds_note
from flame.store.rundir import RunDir
from flame.system.quoting import shell_word
from flame.system.warning import warn_user

Given = Mapping[str, Sequence[Path]]
"""Run directories from the command line, which replace those in the file."""


def parse_arms(pairs: Sequence[str]) -> dict[str, list[Path]]:
    """Parse `label=DIR`, which may be repeated for several seeds. Raises ConfigError."""
    found: dict[str, list[Path]] = {}
    for pair in pairs:
        label, path = split_name(pair)
        if not (label and path):
            raise ConfigError(
                f"`--run {pair}` doesn't have the form `label=DIR`",
                "write it like `--run fwdllm=runs/<run>`",
            )
        found.setdefault(label, []).append(Path(path))
    return found


class ArmSet:
    """The arms of a file."""

    def __init__(self, figs: Figs, runs: Path, instead: Given, *, blind: bool) -> None:
        """Raises ConfigError if an arm is unknown or has no runs."""
        for key in instead:
            if key not in figs.arms:
                raise unknown("arm", key, list(figs.arms), f" of {figs.path.name} (--run)")
        runs_of = {
            key: _runs(key, arm, figs, runs) for key, arm in figs.arms.items() if key not in instead
        }
        self.absent = [key for key, runs in runs_of.items() if not runs]
        """The optional arms that have no runs yet."""
        runs_of = {key: runs for key, runs in runs_of.items() if runs}
        runs_of |= {key: [_open(key, path) for path in paths] for key, paths in instead.items()}
        for each in (each for learned in runs_of.values() for each in learned):
            each.window = figs.head.window
        order = [key for key in figs.arms if key in runs_of]
        named = _look_names(order, figs, runs_of)
        looks = assign_looks(list(dict.fromkeys(named.values())), figs.looks)
        of_arms = {key: looks[named[key]] for key in order}
        self.looks = _baseline_looks(figs, looks, of_arms, runs_of)
        """Those of the baselines of sweeps, which agree with those of the arms."""
        given = [(look, figs.arms[key].label) for key, look in of_arms.items()]
        given += [(look, name) for name, look in (looks | self.looks).items()]
        self.aliases = {
            name: look.shown(blind=True)
            for look, other in given
            for name in (look.name, other)
            if blind and look.own and name and not names_in(look.shown(blind=True), [name])
        }
        """The names that `blind` replaces."""
        self._shown = {
            key: StyledArm(
                key,
                self._label(figs.arms[key], look, blind=blind),
                look,
                runs_of[key],
                figs.arms[key].published_peak,
                figs.arms[key].published_peak_s,
            )
            for key, look in of_arms.items()
        }
        self.all = [*self._shown.values()]
        """Every arm, in order."""
        for key, learned in runs_of.items():
            one_arm(
                f"arms.{key}",
                [each.run for each in learned],
                "choose runs of one condition with `dirs` or `seeds`",
            )

    def _label(self, arm: Arm, look: Look, *, blind: bool) -> str:
        """A blind name wins over a label, which may give the system away."""
        if blind and look.own:
            return look.shown(blind=True)
        return arm.label or hide(look.name, self.aliases)

    def can_show(self, figure: Family) -> bool:
        """Whether the arms that a figure needs have runs."""
        has_listed = set(figure.arms or ()).isdisjoint(self.absent)
        return not figure.of_arms or (has_listed and bool(self.all))

    def of(self, name: str, figure: Family) -> list[StyledArm]:
        """Return the arms of a figure.

        Raises ConfigError if they can't be shown together, or lack what the figure shows.
        """
        arms = [self._shown[key] for key in figure.arms or self._shown]
        runs = [learned.run for arm in arms for learned in arm.runs]
        if not figure.mixed:
            try:
                same_condition(runs)
            except ConfigError as error:
                raise ConfigError(
                    f"figures.{name}: {error.what}",
                    "make the runs agree in that, or give the figure `mixed: true`",
                ) from None
        for one, two in (pair for pair in combinations(arms, 2) if pair[0].look == pair[1].look):
            raise ConfigError(
                f"figures.{name}: arms `{one.key}` and `{two.key}` have the same look",
                "use another `look` for one of them",
            )
        for low in (run for run in runs if figure.needs_full and run.world.level != "full"):
            raise ConfigError(
                f"figures.{name} needs telemetry `full`, but `{low.label}` has `{low.world.level}`",
                "run it with --level full",
            )
        return arms


def _baseline_looks(
    figs: Figs,
    assigned: Mapping[str, Look],
    of_arms: Mapping[str, Look],
    runs: Mapping[str, Sequence[LearningRun]],
) -> dict[str, Look]:
    """Return a look for each baseline of a sweep: that of the arm with its name, its own, that of
    the only arm that runs it, or a spare one. No arm changes its look for them.
    """
    baselines = {key: runs[key][0].run.condition.baseline for key in of_arms}
    counts = Counter(baselines.values())
    shared = {
        name: replace(of_arms[key], name=name) if of_arms[key].name == key else of_arms[key]
        for key, name in baselines.items()
        if counts[name] == 1 and name not in figs.looks
    }
    shared |= {**assigned, **of_arms}
    swept = figs.swept_baselines()
    others = [name for name in swept if name not in shared]
    looks = assign_looks([*assigned, *others], {**figs.looks, **assigned}) | shared
    return {name: looks[name] for name in swept}


def _look_names(
    order: Sequence[str], figs: Figs, runs: Mapping[str, Sequence[LearningRun]]
) -> dict[str, str]:
    """Return the name of each arm's look: its own `look`, its key, its baseline if that is unique,
    or a spare one.
    """
    asked = {key: figs.arms[key].look or (key if key in figs.looks else None) for key in order}
    free = {key: runs[key][0].run.condition.baseline for key in order if asked[key] is None}
    taken = [*asked.values(), *free.values()]
    return {
        key: (
            asked[key]
            or (free[key] if free[key] in figs.looks and taken.count(free[key]) == 1 else key)
        )
        for key in order
    }


def _runs(key: str, arm: Arm, figs: Figs, runs: Path) -> list[LearningRun]:
    if arm.dirs is not None:
        matches = {given: _paths(given, figs.folder) for given in arm.dirs}
        for given, paths in matches.items():
            if not paths and not arm.optional:
                raise ConfigError(
                    f"arms.{key}: nothing matches `{figs.folder / given}`",
                    "correct `dirs`, or save the run with `flame export curve`",
                )
        return [_open(key, path) for paths in matches.values() for path in paths]
    run_set, baseline = arm.run_set or "", arm.baseline or key
    its = own(runs, run_set, figs.registry, arm.world)
    swept = (seed for name, seed in its.swept if name == baseline and arm.seeds is None)
    if note := swept_seeds_note(swept, "an arm's `seeds`"):
        warn_user(note, ComparisonWarning)
    usable = its.runs if arm.seeds is None else its.runs | its.swept
    found = {seed: usable[name, seed] for name, seed in sorted(usable) if name == baseline}
    missing = [seed for seed in arm.seeds or () if seed not in found]
    if not found or missing:
        _refuse_unknown(key, arm, figs.registry, its)
        which = f" of seed {missing[0]}" if missing else ""
        what = (
            f"no finished {arm.world} run{which} of `{run_set}`, baseline `{baseline}`, is in"
            f" `{runs}`"
        )
        raise ConfigError(
            f"arms.{key}: {what}{_instead(its, baseline)}",
            f"`flame run {run_set} --only {shell_word(baseline)} --mode {arm.world}`, or use"
            f" `dirs` or `--run {key}=DIR`",
        )
    return [
        _read(key, run) for seed, run in found.items() if arm.seeds is None or seed in arm.seeds
    ]


def _paths(given: str, folder: Path) -> list[Path]:
    """Return a path of `dirs`, or those that match it."""
    if "*" not in given or (folder / given).exists():
        return [folder / given]
    pattern = "*".join(map(glob.escape, given.split("*")))
    return in_order(folder / name for name in glob.glob(pattern, root_dir=folder))


def _refuse_unknown(key: str, arm: Arm, registry: Experiments | None, its: Own) -> None:
    """Raise ConfigError for an unknown experiment or baseline."""
    run_set, baseline = arm.run_set or "", arm.baseline or key
    if registry is None:
        return
    known = registry.run_sets.get(run_set.replace("_", "-"))
    if known is None and not its.runs:
        raise unknown("experiment", run_set, list(registry.run_sets), f" in arms.{key}")
    if known is not None and baseline not in known.baselines:
        raise unknown(
            "baseline", baseline, known.baselines, f" of experiment `{run_set}` in arms.{key}"
        )


def _instead(its: Own, baseline: str) -> str:
    """Describe a run of that name that has another condition."""
    other = its.others.get(baseline)
    taken = next((run.condition for (name, _), run in its.runs.items() if name == baseline), None)
    wanted = its.written.get(baseline) or taken
    if other and wanted:
        return f"; `{other.label}` is another condition: {apart(wanted, other)}"
    return ""


def _open(key: str, path: Path) -> LearningRun:
    with reading_runs(
        "use run directories, as listed by `flame runs`, or curve files", prefix=f"arm `{key}`: "
    ):
        run = SameCode([path]).joined(run_at(path))
        run.condition, run.world  # noqa: B018
    return _read(key, run)


def _read(key: str, run: RunDir) -> LearningRun:
    with reading_runs(
        "delete that run, or choose others with `seeds` or `dirs`",
        prefix=f"arm `{key}`: `{run.label}`: ",
    ):
        learned = read_learning(run)
    if not learned.evaluations.height:
        raise ConfigError(
            f"arm `{key}`: `{run.label}` has no evaluation", "use a run with evaluations"
        )
    return learned


def split_name(item: str) -> tuple[str, str]:
    """Split `name=DIR`, in which both may have a `=`. A bare `DIR` has an empty name."""
    cuts = [(item[:at], item[at + 1 :]) for at, sign in enumerate(item) if sign == "="]
    ways = [("", item), *cuts]
    return next((way for way in ways if os.path.exists(way[1])), (cuts or ways)[0])
