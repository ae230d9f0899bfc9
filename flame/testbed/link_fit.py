"""Fits the rates of the server's link and of the workers' lines to the transfers of real runs.

The records say which workers were transferring at each moment. For given rates, fair sharing says
how many bytes each transfer would have got in its time. The fit brings these close to the bytes
that it had. A real link is less even, but what one transfer gains another loses, so the sums still
agree.

On a long line, TCP's window also limits a transfer for its first round trips. The window follows
from the recorded times, for a connection that loses it while idle and for one that doesn't. The
better fit wins, or that without a window. Without this limit, slow start would be taken for a slow
line. So would the few long stalls when it first overshoots. A robust fit finds those, and the last
fit omits them.
"""

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
import polars as pl
from numpy.typing import NDArray
from scipy.optimize import least_squares

from flame.config.fleet.faults import Direction
from flame.config.testbed import SlowStart
from flame.errors import ConfigError
from flame.testbed.job_timeline import Timeline
from flame.testbed.network_model import BYTES_PER_MBIT, LEAST_TIMEOUT_S, TcpWindow

Array = NDArray[np.float64]
MOST = 2000
"""Transfers of each run that are used; more would only make the fit slow."""
SHORTEST_S = 1e-5
NO_LIMIT = 1e13
PULL = 0.15
"""Draws the weights towards 1, as about one transfer with a fair share would."""
ALONE = 0.1
"""The variance of a transfer that has the link to itself, against one that competes."""
NEEDLESS = 1.02
"""A limit is dropped if the fit without it is worse by less than this factor."""
IDLE = 1.5
"""Timeouts that halve a window. Linux takes one, but heartbeats and receipts start it anew."""
FIRST_STALLS = 3
"""A connection that stalls more often in a run has a lossy line, which counts as a slow one."""
STALLED = 1.3
"""A transfer has stalled if it took so many times as long as it should, and a timeout longer."""
USUAL_MISFIT = 0.1
OPEN = 1.5
"""Slow start is looked for unless all windows allow so many times the speed of quick transfers."""
HARMLESS = 10
"""A window that allows so many times the highest speed of any transfer is no limit."""


@dataclass(frozen=True)
class FittedLinks:
    """Rates in Mbit/s; None where the runs show no limit.

    overhead_s: what each message takes besides its bytes and its worker's idle delay.
    has_windows: whether slow start showed.
    idle, stalls_s: as in `SlowStart` and `Worker`.
    """

    server: float | None
    workers: dict[str, float | None]
    weights: dict[str, float]
    overhead_s: float
    unevenness: float
    has_windows: bool
    idle: float | None
    stalls_s: dict[str, float]


class _Transfers:
    """The transfers in one direction, cut into spans in which the same limits hold.

    A model is an array: the rate of each worker and the server's, in bytes per second, and then
    the weight of each worker.

    slow_start: its `down_idle` applies, whatever the direction of the transfers.
    """

    def __init__(
        self, rows: pl.DataFrame, workers: Sequence[str], slow_start: SlowStart | None
    ) -> None:
        start, end = rows["start"].to_numpy(), rows["end"].to_numpy()
        worker = np.array([workers.index(name) for name in rows["worker"]])
        flights = _flights(rows, slow_start)
        self.idle = slow_start.down_idle if slow_start else None
        self.has_windows = flights.height > 0

        # A transfer that was quicker than its window allows has ended before some of its flights.
        transfer, flight_rate = flights["transfer"].to_numpy(), flights["rate"].to_numpy()
        opens = np.minimum(flights["opens"].to_numpy(), end[transfer])
        closes = np.minimum(flights["closes"].to_numpy(), end[transfer])

        # The spans lie between these edges. Arrays have a row for each, and a column per worker.
        edges = np.unique(np.concatenate([start, end, opens, closes]))
        first, last = np.searchsorted(edges, start), np.searchsorted(edges, end)
        changes = np.zeros((len(edges), len(workers)))
        np.add.at(changes, (first, worker), 1)
        np.add.at(changes, (last, worker), -1)
        self._active, self._spans = changes.cumsum(axis=0)[:-1] > 0, np.diff(edges)[:, None]

        # The rate that each window allows. Without windows, one row stands for all spans.
        self._windows = np.full((len(self._spans) if self.has_windows else 1, len(workers)), np.inf)
        begins, stops = np.searchsorted(edges, opens), np.searchsorted(edges, closes)
        for begin, stop, column, rate in zip(
            begins, stops, worker[transfer], flight_rate, strict=True
        ):
            self._windows[begin:stop, column] = rate

        # All transfers take their share of the link, but only whole ones are fitted.
        whole = rows["is_whole"].to_numpy()
        self.worker, self._first, self._last = worker[whole], first[whole], last[whole]
        self.nbytes, self.took = rows["nbytes"].to_numpy()[whole], (end - start)[whole]
        self._timeout_s = 2 * rows["delay_s"].to_numpy()[whole] + LEAST_TIMEOUT_S
        self._run = rows["run"].to_numpy()[whole]
        self.stalled = np.zeros(len(self.took), bool)

        def per_transfer(of_flights: Array) -> Array:
            return np.asarray(np.bincount(transfer, of_flights, len(whole))[whole], np.float64)

        # `slow` is all flights of a transfer, and `due` the part of them that lies after its end.
        flight_s = (flights["closes"] - flights["opens"]).to_numpy()
        due_s = flight_s - (closes - opens)
        self._slow_s = per_transfer(flight_s)
        self._slow_bytes = per_transfer(flight_s * flight_rate)
        self._due_s = per_transfer(due_s)
        self._due_bytes = per_transfer(due_s * flight_rate)

        is_crowded = self._active & (self._active.sum(axis=1, keepdims=True) > 1)
        noise = ALONE + (1 - ALONE) * self.integral(is_crowded.astype(float)) / self.took
        self._trust = self.nbytes / self.nbytes.mean() / noise

    @property
    def speeds(self) -> Array:
        """A first guess at the bytes per second of each transfer, once its window was open."""
        mean = self.nbytes / self.took
        rest = (self.nbytes - self._slow_bytes) / np.maximum(self.took - self._slow_s, SHORTEST_S)
        return np.asarray(np.clip(rest, mean, 3 * mean))

    def limits(self, model: Array) -> Array:
        """Return the rate that each worker would have in each span, if it were alone."""
        own, server, _ = _parts(model)
        return np.asarray(np.minimum(np.minimum(own, server), self._windows))

    def shares(self, model: Array) -> Array:
        """Return the max-min fair rate of each worker in each span."""
        _, server, weights = _parts(model)
        limits = self.limits(model)
        order = np.argsort(limits / weights, axis=1)
        active = np.take_along_axis(self._active, order, axis=1)
        used = active * np.take_along_axis(limits, order, axis=1)
        rest = (active * weights[order])[:, ::-1].cumsum(axis=1)[:, ::-1]
        levels = active * (server - used.cumsum(axis=1) + used) / np.maximum(rest, 1e-9)
        level = levels.max(axis=1, keepdims=True)
        return np.asarray(self._active * np.minimum(limits, weights * level))

    def integral(self, values: Array) -> Array:
        """Integrate a value for each span and worker over the time of each transfer."""
        total = np.pad((values * self._spans).cumsum(axis=0), ((1, 0), (0, 0)))
        return np.asarray(total[self._last, self.worker] - total[self._first, self.worker])

    def slowness(self, model: Array) -> Array:
        """Return how many times as long as in the model each transfer took."""
        own, server, _ = _parts(model)
        shares = self.shares(model)
        got = np.maximum(self.integral(shares), 1e-9)
        if not self.has_windows:
            return np.asarray(got / self.nbytes)
        # Bytes that are missing at the end would have come at the rate of an open window.
        unused = np.maximum(server - shares.sum(axis=1, keepdims=True), 0)
        rate = self.integral(np.minimum(own, shares + unused) * self._active) / self.took
        rate = np.maximum(rate, 1e-9)
        waits = np.maximum(self._due_s - self._due_bytes / rate, 0)
        modelled = self.took + waits + (self.nbytes - got) / rate
        return np.asarray(self.took / np.maximum(modelled, np.maximum(self._slow_s, SHORTEST_S)))

    def misfit(self, model: Array) -> Array:
        """Return deviance residuals of a Poisson law, with which a fit makes the sums agree."""
        ratio = self.slowness(model)
        deviance = ~self.stalled * self._trust * np.maximum(ratio - 1 - np.log(ratio), 0)
        return np.append(np.sign(ratio - 1) * np.sqrt(deviance), PULL * np.log(_parts(model)[2]))

    def cost(self, model: Array, *, robust: bool = False) -> float:
        squares = self.misfit(model) ** 2
        return float(np.mean(np.log1p(squares / USUAL_MISFIT**2) if robust else squares))

    def cost_of_large(self, model: Array) -> float:
        """Return the robust cost of the transfers that a window can hold back."""
        of_transfers = self.misfit(model)[: len(self.nbytes)]  # the rest is that of the weights
        of_large = of_transfers[self.nbytes > SlowStart().first_bytes]
        return float(np.log1p((of_large / USUAL_MISFIT) ** 2).sum())

    def lost_s(self, model: Array) -> Array:
        """Return how much longer than in the model each transfer took."""
        return np.asarray(self.took - self.took / self.slowness(model))

    def leave_out_stalls(self, model: Array) -> None:
        """Mark the first few transfers of each connection that were far later than in the model."""
        is_late = (self.lost_s(model) > self._timeout_s) & (self.slowness(model) > STALLED)
        stalls: Counter[tuple[int, int]] = Counter()
        for transfer in np.flatnonzero(is_late & (self.nbytes > SlowStart().first_bytes)):
            connection = self._run[transfer], self.worker[transfer]
            stalls[connection] += 1
            self.stalled[transfer] = stalls[connection] <= FIRST_STALLS


def _flights(rows: pl.DataFrame, slow_start: SlowStart | None) -> pl.DataFrame:
    """Return when a window limited a transfer, and to which rate. transfer: its row."""
    schema = {"transfer": pl.Int64, "opens": pl.Float64, "closes": pl.Float64, "rate": pl.Float64}
    if slow_start is None:
        return pl.DataFrame(schema=schema)
    windows: dict[tuple[int, str], TcpWindow] = {}
    flights = []
    columns = rows.select("run", "worker", "start", "end", "nbytes", 2 * pl.col("delay_s"))
    for transfer, (run, worker, start, end, nbytes, trip_s) in enumerate(columns.iter_rows()):
        window = windows.setdefault((run, worker), TcpWindow(slow_start, "down", trip_s))
        for trip, flight in enumerate(window.flights(start, nbytes)):
            opens = start + trip * trip_s
            flights.append((transfer, opens, opens + trip_s, flight / trip_s))
        window.sent(start, end, nbytes)
    found = pl.DataFrame(flights, schema, orient="row")
    speeds = rows.filter("is_large").select(pl.col("nbytes") / (pl.col("end") - pl.col("start")))
    quick, quickest = np.quantile(speeds, 0.9), speeds.max().item()
    if (found["rate"] > OPEN * quick).all():  # the lines are short
        return found.clear()
    return found.filter(pl.col("rate") < HARMLESS * quickest)


def _parts(model: Array) -> tuple[Array, float, Array]:
    workers = len(model) // 2
    return model[:workers], float(model[workers]), model[workers + 1 :]


def _mbit(rate: float) -> float | None:
    return float(rate) / BYTES_PER_MBIT if rate < NO_LIMIT else None


def fit_links(
    runs: Sequence[Timeline], direction: Direction, workers: Sequence[str]
) -> FittedLinks:
    """Raises ConfigError unless each worker has a transfer that was timed."""
    overhead_s = _overhead_s(runs, direction)
    rows = _rows(runs, direction, overhead_s)
    if untimed := sorted(set(workers) - set(rows.filter("is_whole")["worker"])):
        raise ConfigError(
            f"no {direction}load of {', '.join(untimed[:8])} was timed among the first {MOST} of"
            " a run, so nothing is known of that line",
            "add a short run in which all clients work, and none is dropped",
        )
    transfers, model = _fit_windows(rows, workers)
    model = _without_needless_limits(transfers, model)
    own, server, weights = _parts(model)
    lost_s = transfers.stalled * transfers.lost_s(model).clip(0)
    stalls_s = np.bincount(transfers.worker, lost_s, len(workers)) / len(runs)
    return FittedLinks(
        server=_mbit(server),
        workers=dict(zip(workers, map(_mbit, own), strict=True)),
        weights=dict(zip(workers, weights.round(2).clip(0.01, 100).tolist(), strict=True)),
        overhead_s=overhead_s,
        unevenness=_unevenness(transfers, model),
        has_windows=transfers.has_windows,
        idle=transfers.idle,
        stalls_s=dict(zip(workers, stalls_s.tolist(), strict=True)),
    )


def _rows(runs: Sequence[Timeline], direction: Direction, overhead_s: float) -> pl.DataFrame:
    """Return when each message had its worker's connection, with the runs one after another."""
    parts, offset = [], 0.0
    start, end, nbytes = (pl.col(f"{direction}_{name}") for name in ("start", "end", "bytes"))
    for number, run in enumerate(runs):
        rows = run.rows.filter(start.is_not_null()).sort(start).head(MOST)
        horizon = start.max() if rows.height == MOST else run.end_s
        rows = rows.select(
            "worker",
            "delay_s",
            start=start,
            sent=end.fill_null(run.end_s) - pl.col("delay_s") - overhead_s,
            nbytes=nbytes,
            is_whole=(end <= horizon).fill_null(value=False),
            is_lost=end.is_null() & pl.col("is_dropped"),
        )
        if rows["is_lost"].any():
            rows = _with_guessed_ends(rows)
        begun = pl.max_horizontal("start", pl.col("sent").shift().over("worker"))
        is_queued = begun > pl.col("start")
        begins_at_guess = is_queued & _follows_lost()
        parts.append(
            rows.select(
                "worker",
                "delay_s",
                "nbytes",
                run=pl.lit(number),
                start=begun + offset,
                end=pl.max_horizontal("sent", begun + SHORTEST_S) + offset,
                is_whole=pl.col("is_whole") & ~begins_at_guess,
                is_queued=is_queued,
            )
        )
        offset += run.end_s + 1
    return pl.concat(parts).with_columns(is_large=pl.col("nbytes") >= pl.mean("nbytes"))


def _follows_lost() -> pl.Expr:
    return pl.col("is_lost").shift(fill_value=False).over("worker")


def _with_guessed_ends(rows: pl.DataFrame) -> pl.DataFrame:
    """Let each message of dropped work end after the time that its worker usually needs.

    It has used the link, but its arrival isn't recorded. If it were taken to last until the end of
    the run, all later messages of its connection would seem to take no time.
    """
    known_end = pl.when(~pl.col("is_lost")).then("sent")
    took_s = pl.col("sent") - pl.max_horizontal("start", known_end.shift().over("worker"))
    rows = rows.with_columns(
        took_s=took_s.clip(0),
        latest=known_end.backward_fill().over("worker").fill_null(np.inf),
        is_sure=pl.col("is_whole") & ~_follows_lost(),
    )

    def pace_of(which: str) -> pl.Expr:
        """Return the seconds for a byte of these transfers; null if there are none."""
        return (
            pl.col("took_s").filter(which).sum() / pl.col("nbytes").filter(which).sum()
        ).fill_nan(None)

    pace = pl.coalesce(
        pace_of("is_sure").over("worker"),
        pace_of("is_whole").over("worker"),
        pace_of("is_whole"),
        0.0,
    )
    ends: list[float] = []
    free_at: dict[str, float] = {}
    for row in rows.with_columns(usual_s=pace * pl.col("nbytes")).iter_rows(named=True):
        begun = max(row["start"], free_at.get(row["worker"], 0.0))
        end = min(begun + row["usual_s"], row["latest"]) if row["is_lost"] else row["sent"]
        free_at[row["worker"]] = end
        ends.append(end)
    return rows.with_columns(sent=pl.Series(ends))


def _overhead_s(runs: Sequence[Timeline], direction: Direction) -> float:
    """Return the time of a message of no bytes. It shows only if their sizes differ."""
    rows = _rows(runs, direction, 0.0).filter("is_whole", ~pl.col("is_queued"))
    nbytes, took = rows["nbytes"].to_numpy(), (rows["end"] - rows["start"]).to_numpy()
    is_small = nbytes < nbytes.max(initial=0) / 20
    return float(np.median(took[is_small])) if is_small.sum() >= 5 else 0.0


def _fit_windows(rows: pl.DataFrame, workers: Sequence[str]) -> tuple[_Transfers, Array]:
    """Return the transfers with the windows that explain them best, and the model for those."""
    plain = _Transfers(rows, workers, None)
    fits = [(plain, _fit_rates(plain, len(workers)))]
    for idle in (IDLE, None):
        transfers = _Transfers(rows, workers, SlowStart(down_idle=idle))
        if transfers.has_windows:
            fits.append((transfers, _fit_rates(transfers, len(workers))))
    # With messages of one size, several may fit exactly. Then the first and simplest wins.
    transfers, model = min(fits, key=lambda fit: round(fit[0].cost_of_large(fit[1]), 2))
    if transfers is plain:
        return transfers, model
    transfers.leave_out_stalls(model)
    return transfers, _refine(transfers, model)


def _fit_rates(transfers: _Transfers, workers: int) -> Array:
    """Fit from several starts, since a limit that is never reached has no slope."""
    speed, own = transfers.speeds, []
    for worker in range(workers):
        its = transfers.worker == worker
        own.append(
            np.quantile(speed[its & (transfers.nbytes >= transfers.nbytes[its].mean())], 0.9)
        )
    starts = np.geomspace(max(own), sum(own), 4, endpoint=False)
    robust = transfers.has_windows
    guesses = [np.array([*own, server, *np.ones(workers)]) for server in starts]
    return min(
        (_refine(transfers, guess, robust=robust) for guess in guesses),
        key=lambda model: transfers.cost(model, robust=robust),
    )


def _without_needless_limits(transfers: _Transfers, model: Array) -> Array:
    best = transfers.cost(model)
    for place in np.argsort(-model[: len(model) // 2 + 1]):
        without = model.copy()
        without[place] = NO_LIMIT
        if transfers.cost(without) <= NEEDLESS * best + 1e-9:
            model = without
    return _refine(transfers, model)


def _refine(transfers: _Transfers, model: Array, *, robust: bool = False) -> Array:
    def scaled(logs: Array) -> Array:
        return np.where(model < NO_LIMIT, model * np.exp(logs), NO_LIMIT)

    found = least_squares(
        lambda logs: transfers.misfit(scaled(logs)),
        np.zeros(len(model)),
        bounds=(-5, 5),
        max_nfev=30,
        loss="cauchy" if robust else "linear",
        f_scale=USUAL_MISFIT,
    )
    return scaled(found.x)


def _unevenness(transfers: _Transfers, model: Array) -> float:
    """Return the spread of weights that explains how far transfers were from their fair share.

    To first order, a weight moves a share only while n > 1 transfers are below their own limits,
    and then by sqrt(1 - 1/n) of its own spread.
    """
    shares = transfers.shares(model)
    competes = (shares > 0) & (shares < 0.999 * transfers.limits(model))
    effect = competes * np.sqrt(1 - 1 / np.maximum(competes.sum(axis=1, keepdims=True), 1))
    got = transfers.integral(shares)
    exposure = transfers.integral(shares * effect) / got
    weights = transfers.nbytes * (exposure > 0.3) * ~transfers.stalled
    if np.count_nonzero(weights) < 10:
        return 0.0
    variance = weights @ np.log(transfers.slowness(model)) ** 2 / (weights @ exposure**2)
    return min(1.0, float(np.sqrt(variance)))
