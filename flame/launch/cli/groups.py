"""The commands in groups, as `flame` without arguments shows them."""

from typing import Any

from typer.core import TyperGroup

GROUPS = {
    "First commands": ("new", "run", "parity", "portal", "plot", "runs"),
    "While runs go on": ("status", "stop", "resume"),
    "Studies": ("sweep", "conditions", "figs", "export"),
    "Check a run": ("check", "diff", "replay", "twin", "replicate", "calibrate"),
    "Data and other hosts": ("data", "probe", "worker"),
}
GROUP_OF = {name: group for group, names in GROUPS.items() for name in names}


class GroupedCommands(TyperGroup):
    """Lists the commands in the order of `GROUPS`."""

    def list_commands(self, ctx: Any) -> list[str]:
        return [*GROUP_OF]

    def get_command(self, ctx: Any, cmd_name: str) -> Any:
        command: Any = super().get_command(ctx, cmd_name)
        if command is not None:
            command.rich_help_panel = GROUP_OF[cmd_name]
        return command
