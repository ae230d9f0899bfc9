"""`flame figs`, `flame plot`, `flame table`, `flame export` and `flame portal`."""

from functools import partial
from pathlib import Path
from typing import Annotated, Literal, get_args

import typer

from flame.cli import consoles
from flame.cli.commands.run import given_parameters
from flame.cli.consoles import say
from flame.cli.options import (
    ExperimentsFile,
    RerunOutdated,
    RunPath,
    RunsFolder,
    complete_runs,
    panel,
)
from flame.cumulative_costs import Axis
from flame.errors import ConfigError

export_app = typer.Typer(no_args_is_help=True, help="Export runs for other programs.")
_render = panel("Style")

Into = Annotated[
    Path,
    typer.Option(
        "--out", "-o", metavar="DIR", help="Folder in which to create a folder for the run."
    ),
]

RunSet = Annotated[
    str | None,
    typer.Option(metavar="NAME", help="Only this experiment; without RUN, by default the newest."),
]
Where = Annotated[Path, typer.Option(metavar="DIR", help="Without RUN: the folder of runs.")]
Filters = Annotated[
    list[str] | None,
    typer.Option("--where", metavar="A.B=VALUE", help="Only runs with this setting. Repeatable."),
]
Seeds = Annotated[
    str | None,
    typer.Option(metavar="1,2,3", help="Only these seeds, also if only a sweep has run them."),
]
Best = Annotated[bool, typer.Option("--best", help="Only the best settings of each algorithm.")]
Target = Annotated[float | None, typer.Option(metavar="SCORE", help="A score to reach.")]
Metrics = Annotated[
    str | None,
    typer.Option(
        metavar="A,B",
        help="The table's columns, such as score, loss, peak, rounds, time, traffic, memory,"
        " energy. With --target, these costs are those of reaching it.",
    ),
]


def _names(metrics: str | None) -> list[str] | None:
    return None if metrics is None else [name.strip() for name in metrics.split(",")]


def figs(
    file: Annotated[
        Path, typer.Argument(metavar="FIGS", help="The description of the figures.")
    ] = Path("figs.yaml"),
    out: Annotated[
        Path,
        typer.Option(
            "--out", metavar="DIR", help="Folder in which to create a new folder, and `latest`."
        ),
    ] = Path("figures"),
    runs: Annotated[
        Path | None,
        typer.Option(metavar="DIR", help="Folder of runs to use instead of the file's."),
    ] = None,
    run: Annotated[
        list[str] | None,
        typer.Option(
            "--run", metavar="ARM=DIR", help="Run to use instead of an arm's runs. Repeatable."
        ),
    ] = None,
    only: Annotated[str | None, typer.Option(metavar="A,B", help="Only these figures.")] = None,
    target: Annotated[
        float | None, typer.Option(metavar="A", help="Target score to use instead of the file's.")
    ] = None,
    smooth: Annotated[
        float,
        _render(
            "N", "A running mean over N points of a curve; below 1, an exponential average.", min=0
        ),
    ] = 0,
    cutoff_mode: Annotated[
        Literal["none", "peak_acc", "last_improvement"], _render(None, "Where to end the curves.")
    ] = "none",
    blind: Annotated[bool, _render(None, "Hide the name of your own system.", "--blind")] = False,
    yes: Annotated[
        bool, typer.Option("--yes", "-y", help="Make missing runs without asking.")
    ] = False,
    rerun_outdated: RerunOutdated = False,
) -> None:
    """Draw the figures of a figs.yaml as PDF and PNG, and offer to make missing runs."""
    from flame.cli.screens.missing_runs import make_missing_runs
    from flame.figures.arms import parse_arms
    from flame.figures.figure_input import Style
    from flame.figures.figure_set import Choice, make
    from flame.launch.preflight import run_flags

    style = Style(smooth, cutoff_mode, blind)
    folder = make(
        file,
        out,
        Choice(runs, parse_arms(run or []), run_flags.names(only) or (), style, target),
        typer.echo,
        partial(make_missing_runs, yes=yes, rerun_outdated=rerun_outdated),
    )
    consoles.err().print(f"figures: {folder} (and {out / 'latest'})", soft_wrap=True)


def plot(
    labelled: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="[RUN | NAME=RUN]...", help="An experiment, runs, curve files, or folders."
        ),
    ] = None,
    run_set: RunSet = None,
    runs: Where = Path("runs"),
    experiments: ExperimentsFile = None,
    where: Filters = None,
    best: Best = False,
    x: Annotated[
        Axis | None,
        typer.Option(
            metavar="AXIS",
            help=f"One of {', '.join(get_args(Axis))}. By default rounds if all are synchronous,"
            " or time.",
        ),
    ] = None,
    target: Target = None,
    out: Annotated[Path, typer.Option(metavar="DIR", help="Folder of the figures.")] = Path(
        "figures/learning"
    ),
    published: Annotated[
        list[str] | None,
        typer.Option(metavar="NAME=FILE", help="A CSV file of x and score to draw. Repeatable."),
    ] = None,
    metrics: Metrics = None,
    seeds: Seeds = None,
) -> None:
    """Draw score and loss of finished runs, seeds as mean and band."""
    from flame.cli.screens.table_and_plot import RunFilter, show_plot

    selection = RunFilter(labelled or [], runs, run_set, where or [], best, seeds).with_experiment()
    show_plot(selection, experiments, x, target, out, published or [], _names(metrics))


def table(
    paths: Annotated[
        list[str] | None,
        typer.Argument(metavar="[RUN]...", help="An experiment, runs, curve files, or folders."),
    ] = None,
    run_set: RunSet = None,
    runs: Where = Path("runs"),
    where: Filters = None,
    best: Best = False,
    metrics: Metrics = None,
    target: Target = None,
    form: Annotated[
        Literal["text", "csv", "markdown", "latex"],
        typer.Option("--format", help="CSV has unrounded numbers, in seconds and bytes."),
    ] = "text",
    versus: Annotated[
        list[str] | None,
        typer.Option(
            metavar="BASELINE | A.B=VALUE",
            help="Show differences from this row, seed by seed, with intervals. Repeat it to name"
            " more settings of the row.",
        ),
    ] = None,
    speedup: Annotated[
        bool,
        typer.Option("--speedup", help="With --versus, show costs to the target as factors."),
    ] = False,
    seeds: Seeds = None,
    tuned: Annotated[
        bool, typer.Option("--tuned", help="Show the values that `tune` has tried and chosen.")
    ] = False,
    window: Annotated[
        int, typer.Option(metavar="N", help="Evaluations in a row that must reach --target.")
    ] = 1,
    columns: Annotated[
        str | None,
        typer.Option(metavar="A,B", help="Settings that go across: task.data,partition.alpha."),
    ] = None,
    labels: Annotated[
        list[str] | None,
        typer.Option(
            metavar="ROW=TEXT",
            help="Rename a row, a baseline or a setting's column; `SETTING=` hides it. Repeatable.",
        ),
    ] = None,
    bold: Annotated[
        bool | None,
        typer.Option(help="Mark each column's best in LaTeX and Markdown; usual with --columns."),
    ] = None,
    budget: Annotated[
        list[str] | None,
        typer.Option(
            metavar="COST=N",
            help="Show the last score within energy=20 (J), time (s), traffic (B), passes, rounds,"
            " epsilon.",
        ),
    ] = None,
) -> None:
    """Print mean and standard deviation over seeds, and the costs of reaching a target."""
    from flame.cli.screens import table_and_plot as screen

    has_options = any([metrics, columns, versus, speedup, labels, bold, budget])
    if tuned and (has_options or window != 1 or target is not None):
        raise ConfigError("`--tuned` shows settings, and no measures", "remove the other flags")
    chosen = screen.RunFilter(paths or [], runs, run_set, where or [], best, seeds)
    results = chosen.with_experiment().for_table()
    if tuned:
        screen.print_table(results.tuned(), form)
        return
    made = results.table(
        target,
        _names(metrics),
        versus=screen.parse_reference(versus or [], results),
        speedup=speedup,
        window=window,
        columns=_names(columns) or (),
        labels=dict(pair for each in labels or () for pair in screen.parse_labels(each, results)),
        bold=bold,
        budget=dict(screen.parse_limit(part) for each in budget or () for part in each.split(",")),
    )
    if bold and form in ("text", "csv"):
        say("`--bold` shows only with `--format latex` or `--format markdown`")
    screen.print_table(made, form)


@export_app.command("curve")
def export_curve(
    runs: Annotated[
        list[Path], typer.Argument(metavar="RUN...", help="Run directories, or folders of them.")
    ],
    out: Annotated[
        Path, typer.Option("--out", "-o", metavar="DIR", help="Folder of the curve files.")
    ] = Path("curves"),
) -> None:
    """Save each run, finished or not, as a small file that tables and figures take in its place."""
    from flame.launch.results.export_command import export_curves

    for message in export_curves(runs, out):
        say(message)


@export_app.command("trace")
def export_trace(
    run: RunPath,
    twin: Annotated[
        Path | None, typer.Argument(metavar="RUN2", help="A second run, on the same axis.")
    ] = None,
    out: Annotated[
        Path | None,
        typer.Option("--out", "-o", metavar="FILE", help="File to write to instead of stdout."),
    ] = None,
) -> None:
    """Export a timeline for Perfetto or chrome://tracing, with a row for each client."""
    from flame.launch.results.export_command import export_trace

    typer.echo(
        export_trace([run] if twin is None else [run, twin], out), err=bool(out), nl=bool(out)
    )


@export_app.command("model")
def export_model(
    run: RunPath,
    out: Annotated[
        Path | None,
        typer.Option("--out", "-o", metavar="PATH", help="Where to (model, or model.safetensors)."),
    ] = None,
    client: Annotated[
        str | None, typer.Option(metavar="N", help="This client's personal model, as 3 or t03.")
    ] = None,
    force: Annotated[
        bool,
        typer.Option("--force", help="Replace a file, or export a private model without a secret."),
    ] = False,
) -> None:
    """Export the trained weights as safetensors, for example for `start_from` of a condition.

    A generative or `peft_lora` model becomes a folder for `from_pretrained`, unless the path ends
    with .safetensors.
    """
    from flame.launch.results.export_command import export_model

    say(export_model(run, out, client, force=force))


@export_app.command("parquet")
def export_parquet(run: RunPath, out: Into) -> None:
    """Export the records as Parquet, one file per kind, and the learning curve."""
    from flame.launch.results.export_command import export_tables

    say(export_tables(run, out, "parquet"))


@export_app.command("csv")
def export_csv(run: RunPath, out: Into) -> None:
    """Export the records as CSV, one file per kind, and the learning curve. Lists are JSON."""
    from flame.launch.results.export_command import export_tables

    say(export_tables(run, out, "csv"))


@export_app.command("tensorboard")
def export_tensorboard(run: RunPath, out: Into) -> None:
    """Export the learning curve and the closed cycles to TensorBoard (extra `tensorboard`)."""
    from flame.launch.results.export_command import export_tensorboard

    say(export_tensorboard(run, out))


# ---- `flame portal`.


def portal(
    context: typer.Context,
    given: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="[save] [RUN]...",
            help="Runs, folders or experiments to open on one page; without any, the list of all"
            " runs. `save` writes one file instead, by default of the newest experiment.",
            autocompletion=complete_runs,
        ),
    ] = None,
    out: Annotated[
        Path, typer.Option("--out", "-o", metavar="FILE", help="With `save`: the file to write.")
    ] = Path("portal.html"),
    runs: RunsFolder = Path("runs"),
    port: Annotated[
        int, typer.Option(metavar="P", min=0, max=65535, help="Port; 0 for any free one.")
    ] = 8265,
    host: Annotated[
        str,
        typer.Option(metavar="ADDRESS", help="Listen for other machines too."),
    ] = "127.0.0.1",
    theme: Annotated[
        Literal["auto", "light", "dark"], typer.Option(help="auto: as the reader's system.")
    ] = "auto",
    browser: Annotated[bool, typer.Option("--open", help="Open it in the browser.")] = False,
    newest: Annotated[
        bool, typer.Option("--newest", help="Open the newest run and its twin.")
    ] = False,
    record_log: Annotated[
        Path | None,
        typer.Option(metavar="DIR", help="Write the records of the runs to files, one per node."),
    ] = None,
) -> None:
    """Look into runs, live or finished, or write them to one file: `flame portal save RUN`."""
    from flame.cli.screens import portal as opened

    names = given or []
    if names[:1] == ["save"]:
        from flame.cli.screens.table_and_plot import newest_run_set

        paths = opened.find(names[1:], runs, with_swept=True)
        paths = paths or opened.shown_in(runs, newest_run_set(runs), with_swept=True)
        opened.save(paths, out, theme)
        if record_log is None:
            return
    elif record_log is not None and not names:
        raise ConfigError("`--record-log` needs a run", "name one; `flame runs` lists them")
    else:
        paths = opened.find(names, runs)
    if record_log is not None:
        opened.write_logs(paths, record_log)
        return
    or_any = "port" not in given_parameters(context)
    opened.serve(paths, runs, opened.Address(host, port, browser, or_any), theme, newest=newest)
