"""Prints what the rules did in the runs of README.md, and draws cadence.png."""

import polars as pl
from matplotlib.figure import Figure

import flame


def print_sizes(run_set, baseline, size):
    """Print the values that K or C took in each run."""
    for run in flame.open_runs("runs", run_set=run_set).where(baseline=baseline):
        values = run.frame("agg_round").sort("cycle")[size]
        print(f"{baseline}: {size} {values.rle().struct.field('value').to_list()}")


def sync_shares(run):
    """Return when each round ended, and its clients' share of time in transfers."""
    transfers = (pl.col("receiving_s") + pl.col("sending_s")).mean()
    end, start = pl.col("ended_s").max(), pl.col("sent_s").min()
    rounds = run.frame("job").filter(ending="accepted").group_by("version", maintain_order=True)
    return rounds.agg(time=end, share=transfers / (end - start))


def draw_cadence():
    figure = Figure(figsize=(7, 2.8), layout="constrained")
    syncing, accuracy = figure.subplots(1, 2)
    results = flame.open_runs("runs", run_set="cadence")
    for baseline, color in (("fedavg", "C0"), ("cadence", "C1")):
        runs = results.where(baseline=baseline)
        shares = sync_shares(runs[0])  # times don't depend on the seed
        print(f"{baseline}: {shares['share'][-1]:.2f} of the last round goes to syncing")
        syncing.plot(shares["time"], shares["share"], ".-", color=color, label=baseline)
        for run in runs:
            accuracy.plot(*run.curve()["time", "score"], color=color, linewidth=1)
    syncing.set(xlabel="simulated time (s)", ylabel="share of a round in syncing", ylim=(0, 1))
    accuracy.set(xlabel="simulated time (s)", ylabel="accuracy of each seed", ylim=(0, 1))
    syncing.legend(frameon=False, loc="center right")
    figure.savefig("cadence.png", dpi=120)


if __name__ == "__main__":
    print_sizes("dynamic-k", "late_bins", "goal")
    print_sizes("dynamic-c", "by_online", "concurrency")
    draw_cadence()
    for run_set in ("dynamic-k", "dynamic-c", "cadence"):
        print(flame.open_runs("runs", run_set=run_set).table(metrics=["accuracy", "time"]))
