"""Fits a testbed to free runs: devices, links and the server."""

from collections.abc import Iterator, Sequence

import numpy as np
import polars as pl
from scipy.optimize import least_squares

from flame.analysis.costs.measured_phases import phase
from flame.config.fleet.delays import tokens_of
from flame.config.free_runs import INSTANT_S
from flame.config.testbed import Server, SlowStart, Testbed, Work, Worker
from flame.errors import ConfigError
from flame.methods.algorithm import Algorithm
from flame.store.rundir import RunDir
from flame.testbed.job_timeline import AT, Timeline, read_timeline, sizes_of
from flame.testbed.link_fit import Array, fit_links

MIN_UPDATES = 30
SPREAD = 20
"""Number of factors that describe how the times of equal jobs differ."""
VARIES = 1.3
"""Work, batch size or model size must differ by this factor for its effect to be fitted."""


def fit_testbed(runs: Sequence[RunDir]) -> tuple[Testbed, pl.DataFrame]:
    """Return the testbed, and the jobs that were measured. Raises ConfigError."""
    timelines = [read_timeline(run) for run in runs]
    has_passes = all(run.runnable.method.unit_cost(1) for run in runs)
    work = Work(unit="pass" if has_passes else "step", tokens=tokens_of(runs[0].runnable.task))
    jobs = pl.concat([_jobs(each, work) for each in timelines])
    names = _workers(runs, jobs)
    work, unit_s = _fit_work(jobs, work)
    down, up = fit_links(timelines, "down", names), fit_links(timelines, "up", names)
    idle = dict(jobs.group_by("worker").agg(pl.mean("delay_s")).iter_rows())
    workers = {
        name: Worker(
            unit_s=unit_s[name],
            down_mbit=down.workers[name],
            up_mbit=up.workers[name],
            down_weight=down.weights[name],
            up_weight=up.weights[name],
            down_stall_s=down.stalls_s[name],
            up_stall_s=up.stalls_s[name],
            delay_s=idle[name],
        )
        for name in names
    }
    server = Server(
        down_mbit=down.server,
        up_mbit=up.server,
        down_unevenness=down.unevenness,
        up_unevenness=up.unevenness,
        message_s=(down.overhead_s + up.overhead_s) / 2,
        **_server_times(timelines, jobs),
    )
    has_windows = down.has_windows or up.has_windows
    slow_start = SlowStart(down_idle=down.idle, up_idle=up.idle) if has_windows else None
    warnings = tuple(_doubts(timelines, jobs))
    testbed = Testbed(
        server=server, workers=workers, work=work, slow_start=slow_start, warnings=warnings
    )
    return testbed, jobs


def _doubts(timelines: Sequence[Timeline], jobs: pl.DataFrame) -> Iterator[str]:
    """Yield what the fit had to assume, because the runs don't show it."""
    if any(each.rows["is_dropped"].any() for each in timelines):
        yield (
            "the measured runs dropped stragglers, whose times had to be guessed; calibrate with a"
            " baseline that waits for all updates"
        )
    if any(_may_send_unequal_messages(each.run) for each in timelines):
        yield (
            "the downlinks were fitted as if all clients of a worker got the same message in a"
            " round; if the algorithm's `send` gives each its own, calibrate with another baseline"
        )
    units, size = pl.col("units"), pl.col("parameters")
    if _varies(jobs, units) and _varies(jobs, size) and not _varies(jobs, units, size):
        yield (
            "the measured runs changed the work and the model's size together, so their effects"
            " can't be told apart; add a run that changes only one of them"
        )


def _may_send_unequal_messages(run: RunDir) -> bool:
    """The records don't say which downloads were left out because the worker had the tensors."""
    method = run.runnable.method
    has_own_send = isinstance(method, Algorithm) and type(method).send is not Algorithm.send
    return has_own_send and run.condition.clients > len(run.world.names)


def _workers(runs: Sequence[RunDir], jobs: pl.DataFrame) -> list[str]:
    """Return the workers' names. Raises ConfigError unless all were measured."""
    first = runs[0]
    for run in runs:
        if (run.world.workers, run.world.remote) != (first.world.workers, first.world.remote):
            raise ConfigError(
                f"`{run.label}` and `{first.label}` have different workers",
                "calibrate each testbed by itself",
            )
    if jobs.height < MIN_UPDATES:
        raise ConfigError(
            f"{jobs.height} updates were measured before the end or the first fault, but"
            f" {MIN_UPDATES} are needed",
            "use longer runs, or several",
        )
    names = first.world.names[: max(run.condition.clients for run in runs)]
    if idle := sorted(set(names) - set(jobs["worker"])):
        raise ConfigError(
            f"no update came from {', '.join(idle[:8])}, so nothing is known of that host",
            "add a run in which all clients work",
        )
    return names


def _jobs(timeline: Timeline, work: Work) -> pl.DataFrame:
    """Return the counted assignments, with their units of work and whether they led to a commit."""
    run, condition = timeline.run, timeline.run.runnable
    samples, parameters = sizes_of(run)
    rows = timeline.rows.drop_nulls(["counted", "work_s", "down_end", "up_start", "up_end"])
    units = [work.units(condition, samples[node], INSTANT_S) for node in rows["trainer"]]
    steps = [condition.method.units(samples[node], INSTANT_S) for node in rows["trainer"]]
    commits = run.telemetry.frame("agg_round").filter("committed")["stamp_ns"] / 1e9
    # An algorithm, or data that arrive over time, may change a job's work. So does the simulation.
    usual_ns = pl.Series([max(run.delays[node], 1) for node in rows["trainer"]], dtype=pl.Int64)
    share = rows["planned_ns"].clip(1) / usual_ns
    batch_size = getattr(condition.method, "batch_size", None)
    return rows.with_columns(
        units=share * pl.Series(units, dtype=pl.Float64),
        steps=share * pl.Series(steps, dtype=pl.Float64),
        batch_size=pl.lit(batch_size if isinstance(batch_size, int) else 0, pl.Int64),
        parameters=pl.lit(parameters, pl.Int64),
        commits=pl.col("counted").is_in(commits.to_list()),
    )


def _fit_work(jobs: pl.DataFrame, work: Work) -> tuple[Work, dict[str, float]]:
    """Fit time = unit_s of the client x (setup + units + per_step x steps) x size ^ growth."""
    took, units = jobs["work_s"].to_numpy().clip(1e-9), jobs["units"].to_numpy().clip(1e-9)
    parameters = jobs["parameters"][0]
    size = jobs["parameters"].to_numpy() / parameters
    _, client = np.unique(jobs["trainer"].to_numpy(), return_inverse=True)
    steps = jobs["steps"].to_numpy()

    # Only the parts that the runs can tell apart are fitted. The others are 0.
    has_growth = size.max() > VARIES * size.min()
    units_of_a_step = (pl.col("units") / pl.col("steps")).round_sig_figs(2)
    has_per_step = _varies(jobs, units_of_a_step)
    has_setup = _varies(jobs, pl.col("units"), units_of_a_step) or (
        not has_per_step and _varies(jobs, pl.col("units"))
    )

    def parts(shape: Array) -> Array:
        """Return setup, growth and per_step."""
        return np.where([has_setup, has_growth, has_per_step], shape, 0.0)

    def amount(shape: Array) -> Array:
        setup, growth, per_step = parts(shape)
        return np.asarray((setup + units + per_step * steps) * size**growth)

    def misfit(shape: Array) -> Array:
        logs = np.log(took / amount(shape))
        return np.asarray(logs - (np.bincount(client, logs) / np.bincount(client))[client])

    most = 1e3 * units.max()
    guess = [units.min(), 0.5, (units / steps).min()]
    shape = least_squares(misfit, guess, bounds=(0, [most, 3, most])).x
    jobs = jobs.with_columns(amount=amount(shape), work_s=took)
    pace = pl.sum("work_s") / pl.sum("amount")
    jobs = jobs.with_columns(unit_s=pace.over("worker"), own_s=pace.over("trainer"))
    clients = _unusual_clients(jobs)
    factors = np.array([clients.get(node, 1.0) for node in jobs["trainer"]])
    luck = np.sort(took / (amount(shape) * jobs["unit_s"].to_numpy() * factors))
    setup, growth, per_step = parts(shape).tolist()
    fitted = {
        "setup": setup,
        "per_step": per_step,
        "parameters": parameters,
        "growth": growth if has_growth else None,
        "spread": tuple((luck.repeat(SPREAD).reshape(SPREAD, -1).mean(1) / luck.mean()).tolist()),
        "trainers": clients,
    }
    return work.model_copy(update=fitted), dict(jobs.select("worker", "unit_s").iter_rows())


def _varies(jobs: pl.DataFrame, value: pl.Expr, *same: pl.Expr) -> bool:
    """Whether a value differs enough among the jobs of some client that agree in `same`."""
    ratios = jobs.group_by("trainer", *same).agg(ratio=value.max() / value.min())
    return bool((ratios["ratio"] > VARIES).any())


def _unusual_clients(jobs: pl.DataFrame) -> dict[str, float]:
    """Return the factors of clients that are three standard errors from their worker's pace."""
    errors = (jobs["work_s"] / jobs["amount"] / jobs["own_s"] - 1).to_numpy()
    freedom = jobs.height - jobs["trainer"].n_unique()
    noise = np.sqrt(errors @ errors / freedom) if freedom else np.inf
    each = jobs.group_by("trainer").agg(pl.first("own_s") / pl.first("unit_s"), pl.len())
    return {
        node: factor
        for node, factor, count in sorted(each.iter_rows())
        if abs(factor - 1) > max(0.01, 3 * noise / count**0.5)
    }


def _server_times(timelines: Sequence[Timeline], jobs: pl.DataFrame) -> dict[str, float]:
    step, commits = (jobs["stepped"] - jobs["counted"]).to_numpy(), jobs["commits"].to_numpy()
    plain = step[~commits].mean() if not commits.all() else step.mean()
    # An update that waits longer than the quickest quarter waits for others, which is simulated.
    decode = np.quantile((jobs["counted"] - jobs["up_end"]).to_numpy(), 0.25)
    busy = sum(
        each.run.telemetry.frame("agg_round")
        .filter(each.end_s >= AT)
        .select(phase("work").sum())
        .item()
        for each in timelines
    )
    evaluations = np.concatenate([_evaluations(each.run) for each in timelines])
    times = {
        "update_s": decode + plain,
        "commit_s": step[commits].mean() - plain if commits.any() else 0.0,
        "upkeep_s": busy / jobs.height - decode - step.mean(),
        "eval_s": np.median(evaluations) if evaluations.size else 0.0,
    }
    return {name: max(0.0, float(value)) for name, value in times.items()}


def _evaluations(run: RunDir) -> Array:
    """Return the seconds of each evaluation, without its wait for the one before."""
    frame = run.telemetry.frame
    asked = (
        frame("agg_round").filter("committed").select(version=pl.col("model_version") + 1, at=AT)
    )
    both = frame("agg_eval").join(asked, on="version").sort("version")
    return both.select(AT - pl.max_horizontal("at", AT.shift())).to_series().to_numpy()
