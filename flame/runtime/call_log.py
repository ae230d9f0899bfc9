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
import sys
import threading
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import cache
from pathlib import Path
from types import CodeType, FrameType
from typing import Any

import orjson

from flame.runtime.logged_values import LoggedValues, generator_texts
from flame.user_code.code import running_code
from flame.user_code.modules import SCRIPTS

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
