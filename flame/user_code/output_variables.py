"""Finds the variables that only say where to write, and that differ with every start.

    OUT = Path("out") / time.strftime("%H%M%S")
    torch.save(weights, OUT / "last.pt")

Watching a run can't show that: `"noisy" in OUT` opens no file, and a script may load from `OUT`
after its experiment, where a kept run has written nothing. So every use of the name in the script
and its modules must be a known way to write. A notebook has none, as its next cell is unknown.
"""

import ast
import re
import sys
from collections import defaultdict
from datetime import date
from functools import lru_cache
from pathlib import PurePath
from uuid import UUID

from flame.user_code.secrets_in_source import noted_sources
from flame.user_code.syntax_trees import parsed

_NAMING = (str, PurePath, date, int, float, UUID)
_CLOCK = re.compile("now|utcnow|today|strftime|time|time_ns|uuid4|mkdtemp")
_JOINS = re.compile("Path|str|int|join|joinpath|format|strftime|isoformat|with_suffix|resolve")
_WRITES = re.compile(
    r"save\w*|\w*write\w*|to_\w+|dump|export|makedirs|mkdir|print|info|basicConfig"
)
"""Their results must be unused."""
_WRITERS = ("SummaryWriter", "FileHandler")


def is_output_place(name: str, value: object) -> bool:
    main = vars(sys.modules["__main__"])
    if not issubclass(type(value), _NAMING) or "__file__" not in main or "_ih" in main:
        return False
    return name in _output_places(noted_sources())


@lru_cache(1)
def _output_places(sources: tuple[str, ...]) -> frozenset[str]:
    if not any(re.search(rf"\b({_CLOCK.pattern})\(", each) for each in sources):
        return frozenset()
    try:
        uses = _Uses([parsed(each.encode("latin-1")) for each in sources])
    except SyntaxError, ValueError:
        return frozenset()
    return frozenset(name for name in uses.of_the_clock() if uses.only_write(name))


def _name(node: ast.AST) -> str:
    return str(getattr(node, "attr", "") or getattr(node, "id", ""))


class _Uses:
    """Goes by names alone, so `config.OUT` and any other `OUT` are one variable."""

    def __init__(self, trees: list[ast.Module]) -> None:
        self._parents: dict[ast.AST, ast.AST] = {}
        self._loads = defaultdict[str, list[ast.AST]](list)
        self._assigned: list[tuple[str, ast.AST]] = []
        self._functions: set[str] = set()
        for node in (each for tree in trees for each in ast.walk(tree)):
            self._parents |= dict.fromkeys(ast.iter_child_nodes(node), node)
            match node:
                case ast.Name(name, ast.Load()) | ast.Attribute(_, name, ast.Load()):
                    self._loads[name].append(node)
                case ast.alias(name, str()):
                    self._loads[name].append(node)
                case ast.AugAssign(target):
                    self._loads[_name(target)].append(target)
                case ast.Constant(str(name)) if name.isidentifier():  # as for `getattr`
                    self._loads[name].append(node)
                case ast.FunctionDef(name) | ast.ClassDef(name):
                    self._functions.add(name)
            if name := _assigned_by(node):
                self._assigned.append((name, node))

    def of_the_clock(self) -> set[str]:
        """Return the names whose every assignment has the clock, or another such name."""

        def is_clock(node: ast.AST) -> bool:
            is_call = isinstance(node, ast.Call) and _CLOCK.fullmatch(_name(node.func))
            return bool(is_call) or _name(node) in names

        names, before = set[str](), None
        while names != before:
            others = {name for name, it in self._assigned if not any(map(is_clock, ast.walk(it)))}
            before, names = names, {name for name, _ in self._assigned} - others
        return names

    def only_write(self, name: str, outer: tuple[str, ...] = ()) -> bool:
        return name in outer or all(self._writes(it, (*outer, name)) for it in self._loads[name])

    def _writes(self, node: ast.AST, names: tuple[str, ...]) -> bool:
        """Follow a value outwards, through what makes a longer path of it."""
        parent = self._parents.get(node)
        if parent is not None and (alias := _assigned_by(parent)):
            return self.only_write(alias, names)
        match parent:
            case ast.BinOp(op=ast.Div() | ast.Add()) | ast.FormattedValue() | ast.JoinedStr():
                return self._writes(parent, names)
            case ast.Attribute() | ast.keyword():
                call = self._parents[parent]
                is_method = isinstance(call, ast.Call) and call.func is parent
                if isinstance(parent, ast.Attribute) and not is_method:
                    return False
            case _:
                call = parent or node
        if not isinstance(call, ast.Call) or (function := _name(call.func)) in self._functions:
            return False
        if _JOINS.fullmatch(function):
            return self._writes(call, names)
        if function == "open":
            given = [*call.args[:2], *(each.value for each in call.keywords if each.arg == "mode")]
            modes = (each.value for each in given if isinstance(each, ast.Constant))
            return any(re.fullmatch("[wax][bt]?", str(mode)) for mode in modes)
        is_statement = isinstance(self._parents[call], ast.Expr)
        return function in _WRITERS or (is_statement and bool(_WRITES.fullmatch(function)))


def _assigned_by(node: ast.AST) -> str:
    match node:
        case ast.Assign([ast.Name(name)]) | ast.AnnAssign(ast.Name(name)):
            return name
    return ""
