#!/usr/bin/env python3
"""`flame run`, with the run-set `quick-pairs` if options are given but no run-set."""

import sys

from start import start


def names_no_run_set(arguments: list[str]) -> bool:
    """Whether the arguments ask for a run of flame's own run-sets, and don't say which."""
    from typer.main import get_command

    from flame.cli import app
    from flame.cli.fluxtune_flags import translate

    if not arguments or {"--help", "-h"} & {*arguments}:
        return False
    translated = translate("run", arguments, lambda note: None)
    command = get_command(app).commands["run"]
    context = command.make_context("run", translated, resilient_parsing=True)
    given = context.params
    has_parsed = any(context.get_parameter_source(name).name == "COMMANDLINE" for name in given)
    return has_parsed and not (given["run_set"] or given["named"] or given["experiments"])


def main() -> None:
    from flame.cli import main as flame
    from flame.cli.consoles import say
    from flame.data.corpora.storage import prepare, present
    from flame.folders import data_folder

    if names_no_run_set(sys.argv[1:]):
        sys.argv.insert(1, "quick-pairs")
        if "r8" not in present(data_folder()):
            prepare("r8", say=say)
    sys.argv[:1] = ["flame", "run"]
    flame()


if __name__ == "__main__":
    start(main)
