"""A model's chat template: the text of a prompt, and the text that an answer adds to it.

Few templates mark their answers. So an answer is what the template adds to the prompt that it would
generate from, the end of the turn included.
"""

import json
import re
from collections.abc import Callable, Sequence
from datetime import date
from functools import cached_property
from typing import Any

from flame.tasks.generative.conversations import (
    Conversation,
    Message,
    function_of,
    parsed_arguments,
)

PLAIN = (
    "{% for message in messages %}{{ message.content }}"
    "{{ eos_token if message.role == 'assistant' else '\\n' }}{% endfor %}"
)
"""The template of a model that has none."""
NOW = re.compile(r"""strftime_now\(\s*(["'])(.*?)\1\s*\)""")
TODAY = date(2025, 1, 1)
"""Some templates print the date, which would change the data from one day to the next."""
PROMPT_END = "Qx7PromptEnd7xQ"
"""Shows where a template puts the end of a prompt."""


class Template:
    """It gives the tokenizer the template that is used.

    own: use the tokenizer's, if it has one. starts: the tokenizer begins texts with a token.
    """

    def __init__(self, tokenizer: Any, own: bool, starts: bool) -> None:
        self._tokenizer = tokenizer
        if not (own and tokenizer.chat_template):
            tokenizer.chat_template = ("{{ bos_token }}" if starts else "") + PLAIN
        self._with_tools = _undated(tokenizer.get_chat_template(tools=[{}]))
        tokenizer.chat_template = _undated(tokenizer.get_chat_template())

    def asked(self, talk: Conversation) -> str:
        """Return the text from which the last message, an answer, would be generated."""
        return self._render(Conversation(talk.messages[:-1], talk.tools), asks=True)

    def answered(self, talk: Conversation) -> str:
        """Return the text of a conversation that ends with an answer."""
        text = self._render(talk, asks=False)
        # No model writes the line break that follows the end of its turn.
        return text.rstrip() if text.rstrip().endswith(">") else text

    def after_prompt(self, talk: Conversation, asked: str, answered: str) -> str:
        """Return `answered`, with the prompt as it is in `asked`.

        Some templates print a prompt otherwise once it is answered, such as without the system
        turn. All that follows the first difference would count as the answer.
        """
        if answered.startswith(asked):
            return answered
        *earlier, prompt, answer = talk.messages
        marked = prompt | {"content": prompt["content"].rstrip() + PROMPT_END}
        probe = Conversation([*earlier, marked, answer], talk.tools)
        _, is_asked, opening = self.asked(probe).rpartition(PROMPT_END)
        _, is_answered, rest = self.answered(probe).rpartition(PROMPT_END)
        if not (is_asked and is_answered and asked.endswith(opening) and answered.endswith(rest)):
            return answered
        prompt_text = asked[: len(asked) - len(opening)]
        if common_length(asked, answered) >= len(prompt_text):
            return answered
        return prompt_text + rest

    def with_fitting_arguments(self, talk: Conversation) -> Conversation:
        """Give the arguments of tool calls the form that the template takes.

        OpenAI's files have them as JSON text. Most templates expect an object, and would fail or
        quote that text once more. A few expect the text.
        """
        messages = [*talk.messages]
        for turn, message in enumerate(messages):
            if message.get("tool_calls") and (convert := self._convert_arguments):
                calls = [_converted(call, convert) for call in message["tool_calls"]]
                messages[turn] = message | {"tool_calls": calls}
        return Conversation(messages, talk.tools)

    @cached_property
    def _convert_arguments(self) -> Callable[[Any], Any] | None:
        written = '{"some_key": "some value"}'
        takes_text = written in self._printed_call(written)
        takes_object = "some value" in self._printed_call(json.loads(written))
        if takes_text == takes_object:
            return None
        return _as_json if takes_text else parsed_arguments

    def _printed_call(self, arguments: Any) -> str:
        function = {"name": "f", "arguments": arguments}
        call = {"type": "function", "id": "123456789", "function": function}
        answer: Message = {"role": "assistant", "content": "", "tool_calls": [call]}
        tools = [{"type": "function", "function": {"name": "f", "description": "f"}}]
        for offered in ((), tools):
            try:
                return self.answered(
                    Conversation([{"role": "user", "content": "a"}, answer], offered)
                )
            except ValueError:
                continue
        return ""

    def _render(self, talk: Conversation, asks: bool) -> str:
        options = {"tools": talk.tools, "chat_template": self._with_tools} if talk.tools else {}
        try:
            return str(
                self._tokenizer.apply_chat_template(
                    talk.messages, add_generation_prompt=asks, tokenize=False, **options
                )
            )
        except Exception as error:  # a template raises what it likes
            raise ValueError(f"the model's chat template refuses it: {error}") from error


def common_length(one: Sequence[object], other: Sequence[object]) -> int:
    """Return the length of the start that two texts, or two lists of tokens, have in common."""
    if other[: len(one)] == one:
        return len(one)
    pairs = enumerate(zip(one, other, strict=False))
    return next((at for at, (a, b) in pairs if a != b), min(len(one), len(other)))


def _undated(template: str) -> str:
    return NOW.sub(lambda call: repr(TODAY.strftime(call[2])), template)


def _as_json(arguments: Any) -> str:
    return arguments if isinstance(arguments, str) else json.dumps(arguments, ensure_ascii=False)


def _converted(call: dict[str, Any], convert: Callable[[Any], Any]) -> dict[str, Any]:
    function = function_of(call)
    if "arguments" not in function:
        return call
    changed = function | {"arguments": convert(function["arguments"])}
    return changed if function is call else call | {"function": changed}
