"""Teaches `Literal` options to typer before 0.19.

Flower 1.42 excludes the typer of amqtt 0.12. Installed together they get amqtt 0.11.4, which pins
typer 0.15.4.
"""

from typing import Any, Literal, get_args, get_origin

import typer.main


def accept_literals() -> None:
    """Make a `Literal` a choice, as newer versions do."""
    if tuple(map(int, typer.__version__.split(".")[:2])) >= (0, 19):
        return
    from click import Choice

    module: Any = typer.main
    usual = module.get_click_type

    def get_click_type(*, annotation: Any, parameter_info: Any) -> Any:
        if get_origin(annotation) is Literal:
            return Choice(get_args(annotation))
        return usual(annotation=annotation, parameter_info=parameter_info)

    module.get_click_type = get_click_type
