"""The rows of a user's table, as conversations or plain texts."""

import json
from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

import orjson

from flame.errors import shown

Message = dict[str, Any]
"""`role`, `content`, and whatever else a chat template reads, such as `tool_calls`."""
ROLES = {"human": "user", "gpt": "assistant", "bot": "assistant", "model": "assistant"}
KNOWN_ROLES = ("system", "developer", "user", "assistant", "tool", "ipython")
REASONING = ("reasoning_content", "reasoning", "thinking")
"""The keys under which an answer may have its reasoning."""


class Conversation(NamedTuple):
    """tools: descriptions of the functions that answers may call.
    also_accepted: other right answers than that in `messages`. They are only scored against.
    """

    messages: list[Message]
    tools: Sequence[dict[str, Any]] = ()
    also_accepted: Sequence[str] = ()


Content = str | Conversation
"""What a row holds."""


def text_of(value: Any) -> str:
    """Return a cell as text. Raises ValueError."""
    if isinstance(value, list | dict | bytes):
        raise ValueError(f"{shown(value)} isn't text")
    return "" if value is None else str(value)


def lines_of(value: Any) -> str:
    """Return a cell of a prompt as text; a list of texts has a line for each. Raises ValueError."""
    are_lines = isinstance(value, list) and all(isinstance(each, str) for each in value)
    return "\n".join(value) if are_lines else text_of(value)


def answers_of(value: Any) -> list[str]:
    """Return the accepted answers in a cell: one, a list, or SQuAD's records with a `text`.

    Raises ValueError.
    """

    def unwrapped(cell: Any) -> Any:
        return cell.get("text", cell) if isinstance(cell, dict) else cell

    value = unwrapped(value)
    if not isinstance(value, list):
        return [text_of(value)]
    texts = (text_of(unwrapped(each)) for each in value)
    return [*dict.fromkeys(filter(str.strip, texts))] or [""]


def messages_of(value: Any, is_padded: bool) -> Iterator[Message]:
    """Read the forms of OpenAI (`role`, `content`) and of ShareGPT (`from`, `value`).

    is_padded: each object has the keys of all others, as in Parquet. Raises ValueError.
    """
    for given in _list_of(value, "messages"):
        message = (
            _without_nulls(given, keeps_arguments=not is_padded) if type(given) is dict else {}
        )
        has_role = message.keys() & {"role", "from"}
        if not (has_role and given.keys() & {"content", "value", "tool_calls", "function_call"}):
            raise ValueError(f"{shown(given)} isn't a message with `role` and `content`")
        role = str(message.get("role", message.get("from"))).strip().lower()
        if ROLES.get(role, role) not in KNOWN_ROLES:
            raise ValueError(f"the role `{role}` isn't one of {', '.join(KNOWN_ROLES)}")
        content = message.get("content", message.get("value"))
        if isinstance(content, list) and all(isinstance(p, dict) and "text" in p for p in content):
            content = "".join(text_of(part["text"]) for part in content)
        if not all(isinstance(call, dict) for call in _calls(message)):
            raise ValueError(f"{shown(message['tool_calls'])} isn't a list of tool calls")
        yield message | {"role": ROLES.get(role, role), "content": text_of(content)}


def tools_of(value: Any, is_padded: bool) -> list[dict[str, Any]]:
    """Read a list of tools, each an object or its JSON. Raises ValueError."""
    tools = []
    for given in _list_of(value or None, "tools"):
        tool = _parsed(given, "a tool") if isinstance(given, str) else given
        if not isinstance(tool, dict):
            raise ValueError(f"{shown(given)} isn't the description of a tool")
        tools.append(_without_nulls(tool, keeps_arguments=False) if is_padded else tool)
    return tools


def function_of(call: dict[str, Any]) -> dict[str, Any]:
    """Return the part of a tool or a call that has its `name`."""
    inner = call.get("function")
    return inner if isinstance(inner, dict) else call


def calls_of(message: Message) -> list[dict[str, Any]]:
    """Return the tool calls of a message, each with `name` and `arguments`."""
    older = message.get("function_call")
    return [*map(function_of, _calls(message)), *([older] if isinstance(older, dict) else [])]


def parsed_arguments(arguments: Any) -> Any:
    """Return the arguments of a call, as an object if they are one in JSON."""
    try:
        parsed = json.loads(arguments)
    except TypeError, ValueError:
        return arguments
    return parsed if isinstance(parsed, dict) else arguments


def weight_of(message: Message) -> float:
    """Return the `weight` of an answer; with 0 it is only context. Raises ValueError."""
    try:
        return float(message.get("weight", 1))
    except TypeError, ValueError:
        raise ValueError(f"the weight {shown(message['weight'])} is neither 0 nor 1") from None


def _calls(message: Message) -> list[Any]:
    calls = message.get("tool_calls") or []
    return calls if isinstance(calls, list) else [None]


def _list_of(value: Any, things: str) -> list[Any]:
    if isinstance(value, str):
        value = _parsed(value, f"a list of {things}")
    if not isinstance(value, list | None):
        raise ValueError(f"{shown(value)} isn't a list of {things}")
    return value or []


def _parsed(text: str, what: str) -> Any:
    try:
        return orjson.loads(text)
    except ValueError:
        raise ValueError(f"{shown(text)} isn't {what} in JSON") from None


def _without_nulls(value: Any, keeps_arguments: bool) -> Any:
    """A template would print a null, or take `tool_calls: null` for a call."""
    if isinstance(value, list):
        return [_without_nulls(item, keeps_arguments) for item in value]
    if not isinstance(value, dict):
        return value
    kept = {}
    for key, item in value.items():
        if item is not None:
            is_as_written = keeps_arguments and key == "arguments"
            kept[key] = item if is_as_written else _without_nulls(item, keeps_arguments)
    return kept
