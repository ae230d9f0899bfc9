"""Lets an object answer an unknown attribute with those that it has."""

from inspect import isfunction
from typing import TYPE_CHECKING, ClassVar

from flame.errors import ALIKE, nearest


class ListsMembers:
    """The base of objects that users get from flame, such as results and `client`."""

    __slots__ = ()
    _unlisted: ClassVar[str] = ""
    """The public names that only flame uses."""

    def _lacks(self, name: str) -> str:
        """Return the message for an unknown attribute."""
        return f"`{type(self).__name__}` has no `{name}`; {self._members_for(name)}"

    def _members_for(self, name: str) -> str:
        names = sorted({each for each in dir(self) if each[0] != "_"} - {*self._unlisted.split()})
        near = nearest(name, names, ALIKE)
        listed = (
            each + ("()" if isfunction(getattr(type(self), each, None)) else "") for each in names
        )
        return f"{f'{near}It' if near else 'it'} has {', '.join(listed)}"

    if not TYPE_CHECKING:  # or type checkers would accept any name

        def __getattr__(self, name):
            # Python also comes here if a property has raised the error, which it then repeats.
            if name.startswith("_") or hasattr(type(self), name):
                return object.__getattribute__(self, name)
            raise AttributeError(self._lacks(name))
