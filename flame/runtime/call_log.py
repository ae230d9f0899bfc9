"""Logs the calls of a process for `flame parity --trace`. No ordinary run imports this.

A *call* is a computation, a policy's decision, or the opening of a user's model or data. It has its
arguments, its result and its *steps*: the lines of the user's code, and a few functions of flame.
A line has the variables that it names, as it has read them and as it has changed them.
`parity.explainer.first_call` compares two logs.

A log ends at `MOST_BYTES`. From half of that on, only calls near the known difference have steps.
"""

import dis
import linecache
import os
import pickle
import random
import re
import sys
import threading
from argparse import Namespace
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import fields, is_dataclass
from functools import cache
from inspect import getattr_static, isdatadescriptor
from itertools import islice
from pathlib import Path
from types import CodeType, FrameType, MemberDescriptorType, SimpleNamespace
from typing import Any

import numpy as np
import orjson
from pydantic import BaseModel
from xxhash import xxh3_64_hexdigest

from flame.core.computations import Worked
from flame.core.tensor import Tensor
from flame.policies.plugins import is_external
from flame.tasks.generators import generator_states
from flame.user_code.code_copy import running_code
from flame.user_code.digest_exclusions import is_array, sampled_rows
from flame.user_code.module_search import SCRIPTS, is_own
from flame.user_code.secrets import SHORTEST_KEY, Secrets, is_named_as_secret

MOST_BYTES, MOST_VISITS = 64 << 20, 200
"""Of a process's log, and of one line or function in a call."""
SERVER, COMPUTING, DELIVERING = "ServerRole.step", "Learner.respond", "ClientRole._finish"
OPENING = {"model", "train", "test", "validation", "clients", "client_train", "client_test"}
DECIDING = {"choose", "cohort", "weigh", "refusal", "reason", "merge", "combine", "step", "sample"}
INNER = {*DECIDING, "work", "rows"}
PLUGGED = ("flame.policies.", "flame.methods.", "flame.tasks.")
_NAMES = {*INNER, "respond", "_finish"}
Entry = dict[str, Any]
Tracer = Callable[[FrameType, str, Any], Any]


class _ThreadState(threading.local):
    is_in_server = False
    call: Entry | None = None
    visits: Counter[str]


class CallLog:
    """near_version: the model version from which calls keep their steps in a log that fills up."""

    def __init__(self, folder: Path, near_version: int) -> None:
        self._file, self._near_version = folder / f"{os.getpid()}.jsonl", near_version
        self._users = {*running_code().modules, *SCRIPTS}
        self._values, self._thread, self._lock = LoggedValues(), _ThreadState(), threading.Lock()
        self._written = self._version = 0

    def follow_process(self) -> None:
        threading.settrace(self._on_call)
        sys.settrace(self._on_call)

    @contextmanager
    def following(self) -> Iterator[None]:
        """Log this thread, and then give it back to a debugger."""
        former = sys.gettrace()
        sys.settrace(self._on_call)
        try:
            yield
        finally:
            sys.settrace(former)

    def _on_call(self, frame: FrameType, event: str, _: Any) -> Tracer | None:
        code, module, thread = frame.f_code, frame.f_globals.get("__name__", ""), self._thread
        is_users = module in self._users and code.co_name.isidentifier()
        if not (is_users or code.co_name in _NAMES) or self._written >= MOST_BYTES:
            return None
        frame.f_trace_lines = is_users
        if code.co_qualname == SERVER and not is_users:
            thread.is_in_server = True
            return self._leave_server
        is_plugged = is_users or module.startswith(PLUGGED)
        if thread.call is not None:
            has_room = self._written < MOST_BYTES / 2 or self._version >= self._near_version
            return self._follow(frame, is_users) if is_plugged and has_room else None
        is_decision = thread.is_in_server and is_plugged
        is_opening = is_users and code.co_name in OPENING and "mode" not in frame.f_locals
        if is_decision or is_opening or code.co_qualname in (COMPUTING, DELIVERING):
            return self._follow_call(frame, is_users)
        return None

    def _leave_server(self, frame: FrameType, event: str, _: Any) -> Tracer:
        self._thread.is_in_server = event != "return"
        return self._leave_server

    def _follow_call(self, frame: FrameType, is_users: bool) -> Tracer:
        thread, arguments = self._thread, self._arguments(frame)
        self._version = int(arguments.get("request.version", self._version))
        call: Entry = {"function": _name_of(frame), "reads": arguments, "steps": []}
        call["is_opening"] = is_users and not thread.is_in_server
        thread.call, thread.visits = call, Counter()
        on_line = self._follow_lines(frame) if is_users else None

        def trace(frame: FrameType, event: str, result: Any) -> Tracer:
            if on_line is not None:
                on_line(frame, event, result)
            if event == "return":
                has_times = frame.f_code.co_qualname == DELIVERING
                call["makes"] = {} if has_times else self._values.of("result", result)
                if frame.f_code.co_name == "apply":  # a system model changes its argument
                    call["makes"] |= self._variables(frame, [*frame.f_code.co_varnames[1:2]])
                thread.call = None
                self._write(call)
            return trace

        return trace

    def _follow(self, frame: FrameType, is_users: bool) -> Tracer | None:
        if is_users:
            return self._follow_lines(frame)
        if (step := self._visit(_name_of(frame))) is None:
            return None
        step["reads"] = self._arguments(frame)
        self._add(step)

        def trace(frame: FrameType, event: str, result: Any) -> Tracer:
            if event == "return":
                made = {"reads": step["reads"], "makes": self._values.of("result", result)}
                self._add(step | made | {"visit": -step["visit"]})
            return trace

        return trace

    def _follow_lines(self, frame: FrameType) -> Tracer:
        file, names = frame.f_code.co_filename, _names_by_line(frame.f_code)
        step: Entry | None = None
        generators, assigned = dict[str, str](), list[str]()

        def trace(frame: FrameType, event: str, result: Any) -> Tracer:
            nonlocal step, generators, assigned
            if event == "exception":
                return trace
            if step is not None:  # it comes after the lines that it has called
                drawn = dict(generator_texts().items() - generators.items())
                step["reads"] |= {name: generators.get(name, "") for name in drawn}
                now = self._variables(frame, assigned).items()
                step["makes"] = {
                    name: text for name, text in now if step["reads"].get(name) != text
                }
                step["makes"] |= drawn | (
                    self._values.of("result", result) if event == "return" else {}
                )
                step["next"] = "the end" if event == "return" else f"line {frame.f_lineno}"
                self._add(step)
            place = f"{Path(file).name}:{frame.f_lineno}"
            if step := self._visit(place) if event == "line" else None:
                read, written = names[frame.f_lineno]
                step["source"] = self._values.source(linecache.getline(file, frame.f_lineno))
                step["reads"] = self._variables(frame, read)
                generators, assigned = generator_texts(), [*written, *read]
            return trace

        return trace

    def _visit(self, place: str) -> Entry | None:
        self._thread.visits[place] += 1
        visit = self._thread.visits[place]
        return {"place": place, "visit": visit, "makes": {}} if visit <= MOST_VISITS else None

    def _add(self, step: Entry) -> None:
        if self._thread.call is not None:  # a generator may outlive its call
            self._thread.call["steps"].append(step)

    def _arguments(self, frame: FrameType) -> dict[str, str]:
        code = frame.f_code
        return self._variables(
            frame, [*code.co_varnames[: code.co_argcount + code.co_kwonlyargcount]]
        )

    def _variables(self, frame: FrameType, dotted_names: list[str]) -> dict[str, str]:
        return self._values.named(frame.f_globals | dict(frame.f_locals), dotted_names)

    def _write(self, call: Entry) -> None:
        line = orjson.dumps(call, option=orjson.OPT_APPEND_NEWLINE)
        with self._lock, self._file.open("ab") as file:
            self._written += len(line)
            file.write(line if self._written < MOST_BYTES else b"null\n")


def _name_of(frame: FrameType) -> str:
    file = Path(frame.f_code.co_filename)
    is_flames = frame.f_globals["__name__"].startswith(PLUGGED)
    return f"`{frame.f_code.co_qualname}` ({'/'.join(file.parts[-2:]) if is_flames else file.name})"


@cache
def _names_by_line(code: CodeType) -> defaultdict[int | None, tuple[list[str], list[str]]]:
    """Return the dotted names that each line reads, and those that it assigns."""
    found = defaultdict[int | None, tuple[list[str], list[str]]](lambda: ([], []))
    chain: list[str] = []
    for step in dis.get_instructions(code):
        read, written = found[step.positions.lineno if step.positions else None]
        names = step.argval if isinstance(step.argval, tuple) else [step.argval]
        if step.opname in ("LOAD_ATTR", "LOAD_METHOD") and chain:
            chain[-1] += f".{step.argval}"
            continue
        if step.opname == "COPY":  # it stands between `self` and `count` in `self.count += 1`
            continue
        if step.opname == "STORE_ATTR" and chain:
            written.append(f"{chain.pop()}.{step.argval}")
        chain = []
        if step.opname.startswith(("LOAD_FAST", "LOAD_GLOBAL", "LOAD_DEREF")):
            (chain := read).extend(names)
        elif step.opname.startswith(("STORE_FAST", "STORE_GLOBAL", "STORE_DEREF")):
            written.extend(names)
        elif isinstance(inner := step.argval, CodeType) and not inner.co_name.isidentifier():
            of_inner = (name for its, _ in _names_by_line(inner).values() for name in its)
            read.extend(
                name for name in of_inner if name.partition(".")[0] not in inner.co_varnames
            )
    return found


# ---- Describes values for the log of calls: alike in all processes, short, and without secrets.
#
# A value becomes a text for each of its parts, such as `args.lr`. No property is read, since that
# could change the run.


DEPTH, LISTED, HASHED = 4, 32, 1024
"""How deep a value is described; how many items get a text each, and how many count at all."""
MEASURED = {"sent_now", "overrun", "source", "_model", "used", "server_log"}
"""Fields of flame's classes that differ between the worlds of an equal pair."""
GENERATORS = ("random", "np.random", "torch.default_generator")
_LITERAL = re.compile(r"""(["']).*?\1""")
_FIELD = re.compile(r"\{[\w.()]+\}")


def _hash(content: Any) -> str:
    return xxh3_64_hexdigest(content)[:6]


def generator_texts() -> dict[str, str]:
    states = zip(GENERATORS, generator_states(), strict=False)
    return {name: f"state {_hash(pickle.dumps(state))}" for name, state in states}


class LoggedValues:
    """Knows the secrets of the code that is being run."""

    def __init__(self) -> None:
        code, self._secrets = running_code(), Secrets()
        held = (part.secrets.values() for part in (code.values, code.cells) if part)
        self._withheld = b"".join(pickled for each in held for pickled in each)

    def named(self, variables: Mapping[str, Any], dotted_names: Iterable[str]) -> dict[str, str]:
        """Describe what names such as `args.lr` stand for, as far as that is stored."""
        found: dict[str, str] = {}
        for name, *attributes in (dotted.split(".") for dotted in dict.fromkeys(dotted_names)):
            if name in variables:
                found |= self.of(*_followed(name, variables[name], attributes))
        return found

    def of(self, name: str, value: Any) -> dict[str, str]:
        with suppress(Exception):  # such as a tensor inside `vmap`, which has no memory
            return dict(self._texts(name, value, DEPTH))
        return {}

    def source(self, line: str) -> str:
        """Return a line of code without its comment, and without texts that may be secrets."""
        is_suspect = re.search("(?i)passw|secret|_key|token", line)

        def shown(literal: re.Match[str]) -> str:
            if not is_suspect and len(literal[0]) <= SHORTEST_KEY:
                return literal[0]
            is_formatted = line[: literal.start()].endswith("f")
            fields = _FIELD.findall(literal[0]) if is_formatted else []
            return f'"{"...".join(["", *fields, ""])}"'

        return _LITERAL.sub(shown, line).partition(" #")[0].strip()

    def _texts(self, name: str, value: Any, depth: int) -> Iterator[tuple[str, str]]:
        if (text := self._text(name, value)) is not None:
            yield name, text
        elif depth and isinstance(value, dict | list | tuple | deque):
            items = iter(value.items() if isinstance(value, dict) else enumerate(value))
            for key, item in islice(items, LISTED):
                if not is_named_as_secret(key, item):
                    yield from self._texts(
                        f"{name}[{self._text('', key) or '...'}]", item, depth - 1
                    )
            if rest := [[*self._texts("", item, 1)] for _, item in islice(items, HASHED)]:
                yield f"{name}[{LISTED}:]", f"items {_hash(ascii(rest).encode())}"
            yield f"len({name})", str(len(value))
        elif depth:
            for key, part in _attributes(value).items():
                yield from self._texts(f"{name}.{key}", part, depth - 1)

    def _text(self, name: str, value: Any) -> str | None:
        """Return the text of a value without parts; None for any other."""
        if isinstance(value, int | float | np.number | np.bool_ | None):
            return str(value)
        if isinstance(value, str):
            encoded = value.encode(errors="replace")
            is_secret = is_named_as_secret(name, value) or self._secrets.are_in(value)
            is_shown = len(value) < SHORTEST_KEY and not (is_secret or encoded in self._withheld)
            return repr(str(value)) if is_shown else f"text {_hash(encoded)}"
        if isinstance(value, set | frozenset):  # only a line that depends on its order differs
            items = sorted(str(self._text("", item)) for item in value)
            return f"set {_hash(ascii(items).encode())} of {len(value)} items"
        if isinstance(value, Tensor):
            return f"tensor {_hash(value.data)}"
        return _of_array(value) if is_array(value) else _of_generator(value)


def _of_array(array: Any) -> str | None:
    if not isinstance(array, np.ndarray):
        rows = sampled_rows(array.detach())
        array = (rows.float() if rows.itemsize == 2 else rows.clone()).numpy(force=True)
    if array.dtype.kind not in "biufc":
        return None
    return (
        str(array.item()) if array.size == 1 else f"tensor {_hash(sampled_rows(array).tobytes())}"
    )


def _of_generator(value: Any) -> str | None:
    if isinstance(value, np.random.Generator | np.random.RandomState | random.Random):
        return f"state {_hash(pickle.dumps(value))}"
    if (torch := sys.modules.get("torch")) and isinstance(value, torch.Generator):
        return f"state {_hash(value.get_state().numpy())}"
    return None


def _attributes(value: Any) -> Mapping[str, Any]:
    """Return the parts of settings, records, models and the user's own objects."""
    if is_external(value):  # its other attributes count only in the lines that name them
        parts = {name: vars(value).get(name) for name in type(value).model_fields}
    elif isinstance(value, BaseModel):
        parts = vars(value) | (value.__pydantic_private__ or {})
    elif (torch := sys.modules.get("torch")) and isinstance(value, torch.nn.Module):
        trained = [_of_array(each) for each in value.parameters() if each.requires_grad]
        parameters = np.frombuffer(ascii(trained).encode(), np.uint8)
        return {"training": value.training, "parameters()": parameters}
    elif is_dataclass(value) and not isinstance(value, type):
        parts = {each.name: getattr(value, each.name, None) for each in fields(value)}
    else:
        kind: type = type(value)
        return getattr(value, "__dict__", {}) if _is_plain(kind) else {}
    skipped = {*MEASURED, "metrics"} if isinstance(value, Worked) else MEASURED  # they may be times
    return {name: part for name, part in parts.items() if name not in skipped}


@cache
def _is_plain(kind: type) -> bool:
    is_data_or_copy = kind.__module__.startswith(("torch.utils.data.dataset", "flame_cells_"))
    return is_data_or_copy or issubclass(kind, Namespace | SimpleNamespace) or is_own(kind)


def _followed(name: str, value: Any, attributes: list[str]) -> tuple[str, Any]:
    """Go along attributes until one is a method or a property."""
    for attribute in attributes:
        private = value.__pydantic_private__ if isinstance(value, BaseModel) else None
        inner = (private or {}).get(attribute, getattr_static(value, attribute, _followed))
        if isinstance(inner, MemberDescriptorType):
            inner = getattr(value, attribute, None)
        if hasattr(type(inner), "__get__") or isdatadescriptor(inner):
            break
        name, value = f"{name}.{attribute}", inner
    return name, value
