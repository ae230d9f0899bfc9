"""`flame new NAME`: a folder with a task, a method, an experiment and a test, ready to run.

They are the files of examples/starter, with NAME for `starter`.
"""

from pathlib import Path
from typing import Annotated

import typer

from flame.cli import consoles
from flame.folders import SHIPPED_FILES

STARTER = SHIPPED_FILES / "examples" / "starter"


def new(
    name: Annotated[str, typer.Argument(metavar="NAME", help="The folder, and its experiment.")],
) -> None:
    """Start a project: a model, a method and a test of your own, ready to run."""
    from flame.config.experiments import check_run_set_name
    from flame.errors import ConfigError

    check_run_set_name(name)
    folder = Path(name)
    try:
        folder.mkdir()
    except FileExistsError:
        raise ConfigError(f"`{name}` is there already", "give another name, or remove it") from None
    except OSError as error:
        raise ConfigError(
            f"`{name}` can't be made here: {error.strerror}", "change to a folder of your own"
        ) from None
    for file in sorted(STARTER.iterdir()):
        if file.is_file():
            text = file.read_text(encoding="utf-8").replace(STARTER.name, name)
            (folder / file.name).write_text(text, encoding="utf-8")
    consoles.err().print(
        f"made `{name}`. Next:\n\n    cd {name}\n    flame run {name}\n"
        "    pip install pytest\n    pytest\n"
    )
