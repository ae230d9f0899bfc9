"""Analyses finished runs: functions from telemetry to tables. Nothing is run again.

    curve         score and loss of a learning curve: peak, sustained score, loss drop
    learned       one run's curve over time, commits, uploads, passes and bytes; the cost of a score
    ledger        adds up the costs that `flame.costs` declares
    measures      the numbers that sum up a run; the place for a new column of `flame table`
    productivity  loss drop per pass, per byte, per compute hour
    activity      how trainers and server spent their time
    engagements   how long selected trainers were tied up; distribution: a hundred percentiles
    traffic       bytes by direction and kind; weights that were sent twice
    sessions      when trainers were available, and how many updates each session gave
    variance      how V falls within a bin, and where other commit rules would have committed
    phases        measured time by phase
    skew          label distribution of trainers, bins and cohorts, compared with the score
    seeds         several runs of one condition: mean and band
    comparison    baselines side by side, if they share their condition
    settings      the settings of runs, and those in which they differ
    results       `flame.open_runs`: from runs to frames, a table and a figure
    opened        runs for tables, and their arms; paper_table: mean and deviation over seeds
    saved         writes a run's curve file, and reads one in place of the run
    finished      which runs of a folder have ended; summary: one run as a JSON object

Times are stamps, so a simulated and a real run of the same condition have equal rows. Names say if
something was measured. Missing values are None, never 0. For figures, see `flame.figures`.
"""
