"""Names the first call that differs in two logs of `flame.runtime.call_log`, and where it does.

Within that call, a difference *arises* at a step that reads values which no earlier step has made,
or that makes other values from equal ones. It *matters* once it reaches a tensor, a branch or the
result, which that of a mere timer or counter never does. There is no rule for any cause.
"""

import re
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import orjson

Entry = Mapping[str, Any]
Both = tuple[str, str]
"""A value in the real run, and in the simulation."""
LINES = 3
OF_SELF = re.compile(r"(len\()?self\b")
WORLDS = ("the real run", "the simulation")
NO_CALL = "The runs differ again, but none of the calls that both make does"
JOBS = {"work": "the job", "evaluate": "the evaluation", "combine": "`combine`", "ask": "the poll"}


@dataclass(eq=False)
class ArisingDifference:
    """name: of the variable that the step `reads` or `makes`; empty if it `goes on to` a line."""

    step: Entry
    verb: str
    name: str
    values: Both
    sides: Both
    matters: bool = False

    def __str__(self) -> str:
        variable = f" (`{self.name}`)" if self.name else ""
        return f"{_place(self.step)} {self.verb} {_in_both(self.values, self.sides)}{variable}"


def first_call(real: Path, sim: Path, sides: Both = WORLDS) -> list[str]:
    """Return the lines of the report on two folders of logs. sides: what it calls them."""
    (mine, is_cut), (theirs, is_also_cut) = _read(real), _read(sim)
    earlier: list[ArisingDifference] = []
    for one, two in _paired(mine, theirs):
        arguments, results = (_differing(one[part], two[part]) for part in ("reads", "makes"))
        arising, head = _arising(one, two, sides), f"The first call that differs is {_title(two)}."
        # A user's `self` may hold a timer, and otherwise a line shows what is read of it.
        if any("source" in step for step in two["steps"]):
            arguments = {name: arguments[name] for name in arguments if not OF_SELF.match(name)}
        for name, values in [*arguments.items()][:1]:
            head += f" Its argument `{name}` is {_in_both(values, sides)}."
            elsewhere = _first_seen(values, (mine, theirs), (one, two), sides)
            return [head, *elsewhere, *map(str, earlier)]
        for name, values in [*results.items()][:1]:
            head += f" Its `{name}` is {_in_both(values, sides)}."
            return [head, *_explained(arising or earlier, theirs[: theirs.index(two)])]
        earlier = [each for each in arising if each.matters][:LINES] or earlier
    reach = ", up to where the log is full" if is_cut or is_also_cut else ""
    return [f"{NO_CALL}{reach}.", *map(str, earlier)]


def _read(folder: Path) -> tuple[list[Entry], bool]:
    """Return the calls, and whether a log was full. A killed process may leave half a line."""
    lines = (
        line
        for file in sorted(folder.glob("*.jsonl"))
        for line in file.read_bytes().split(b"\n")[:-1]
    )
    calls = [*map(orjson.loads, lines)]
    return [*filter(None, calls)], None in calls


def _title(call: Entry) -> str:
    reads = {name: text.strip("'") for name, text in call["reads"].items()}
    if (kind := reads.get("request.kind")) in JOBS:
        whose = f" of {reads['request.node']}" if "request.node" in reads else ""
        version = reads.get("request.version", reads.get("request.progress.model_version"))
        return JOBS[kind] + whose + (f" on model version {version}" if version is not None else "")
    return (
        f"the delivery of update {reads['assign.id']}" if "assign.id" in reads else call["function"]
    )


def _paired(real: Sequence[Entry], sim: Sequence[Entry]) -> Iterator[tuple[Entry, Entry]]:
    """Pair calls by their arguments, since real ones may come in another order; else in turn."""
    waiting = defaultdict[tuple[str, str | None], list[Entry]](list)
    for call in real:
        waiting[_title(call), call["reads"].get("request.seed")].append(call)
    for call in sim:
        others = waiting[_title(call), call["reads"].get("request.seed")]
        equal = (at for at, other in enumerate(others) if other["reads"] == call["reads"])
        if others and (at := next(equal, None if call["is_opening"] else 0)) is not None:
            yield others.pop(at), call


def _differing(one: Mapping[str, str], two: Mapping[str, str]) -> dict[str, Both]:
    """Compare the parts that both have. The length of a container shows if one has more."""
    return {name: (one[name], text) for name, text in two.items() if one.get(name, text) != text}


def _arising(real: Entry, sim: Entry, sides: Both) -> list[ArisingDifference]:
    steps = {(step["place"], step["visit"]): step for step in real["steps"]}
    found: list[ArisingDifference] = []
    sources: dict[Both, set[ArisingDifference]] = {}
    returned: set[ArisingDifference] = set()
    for two in sim["steps"]:
        if (one := steps.get((two["place"], two["visit"]))) is None:
            continue
        reads = _differing(one["reads"], two["reads"])
        makes = _differing(one["reads"] | one["makes"], two["reads"] | two["makes"])
        branches = one.get("next") != two.get("next")
        causes = returned.union(*(sources.get(values, ()) for values in reads.values()))
        new = [("reads", name, both) for name, both in reads.items() if both not in sources]
        if not causes:
            new += [("makes", name, both) for name, both in makes.items()]
            new += [("goes on to", "", (one["next"], two["next"]))] if branches else []
        if new:
            found.append(ArisingDifference(two, *new[0], sides))
            causes.add(found[-1])
        # A line such as `count += len(x)` reads a tensor, but only its counter carries on.
        is_counting = not reads.keys().isdisjoint(two["makes"])
        texts = (two["makes"] if is_counting else two["reads"] | two["makes"]).values()
        has_tensors = any(text.startswith(("tensor", "state")) for text in texts)
        is_returned = any(name.startswith(("result", "len(result")) for name in makes)
        for cause in causes:
            cause.matters |= branches or has_tensors or (is_returned and two is sim["steps"][-1])
        if is_counting and not has_tensors:
            reads, makes = {}, _differing(one["makes"], two["makes"])
        sources = dict.fromkeys([*reads.values(), *makes.values()], causes) | sources
        returned = causes if is_returned else set()
    return found


def _explained(arising: Sequence[ArisingDifference], before: Sequence[Entry]) -> list[str]:
    """Return the first difference that matters, what has led to it, and then the next ones."""
    lines = [each for each in arising if "source" in each.step]
    if not lines or (arising[0] is not lines[0] and arising[0].verb == "reads"):
        return [*map(str, arising[:1])]
    first = next((each for each in lines if each.matters), lines[-1])
    at, found = lines.index(first), {first.step["place"]: str(first)}
    if first.verb == "reads" and (writer := _last_writer(first, before)):
        found.setdefault(writer["place"], f"{_place(writer)} has set that in {first.sides[1]}")
    # Later tensors differ anyway, through the state of the model.
    later = (each for each in lines[at:] if each.matters and "tensor" not in each.values[1])
    is_unexplained = first.values[1].startswith("tensor") or not first.matters
    for each in (
        *reversed(lines[:at] if is_unexplained else []),
        *later,
        *(lines[at:] if first.verb == "makes" else []),
    ):
        found.setdefault(each.step["place"], str(each))
    return [*found.values()][:LINES]


def _last_writer(read: ArisingDifference, calls: Sequence[Entry]) -> Entry | None:
    steps = (step for call in reversed(calls) for step in reversed(call["steps"]))
    written = (step for step in steps if step["makes"].get(read.name) == read.values[1])
    return next(written, None)


def _first_seen(
    values: Both, logs: Sequence[Sequence[Entry]], calls: Sequence[Entry], sides: Both
) -> Iterator[str]:
    """Say which other call has had each of two tensors, such as the weights of another version."""
    for world, value, log, call in zip(sides, values, logs, calls, strict=True):
        others = (each for each in log if each is not call and "request.kind" in each["reads"])
        having = (each for each in others if value in (each["reads"] | each["makes"]).values())
        if value.startswith("tensor") and (other := next(having, None)):
            yield f"In {world}, that tensor also belongs to {_title(other)}."


def _place(step: Entry) -> str:
    return f"{step['place']}  `{step['source']}`" if step.get("source") else str(step["place"])


def _in_both(values: Both, sides: Both) -> str:
    return f"{values[0]} in {sides[0]} and {values[1]} in {sides[1]}"
