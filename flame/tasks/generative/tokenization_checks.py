"""Compares what a model is trained on with what its user wrote.

A chat template may leave out any part of a conversation, and a tokenizer may not know a text. So
each part of an answer is looked for in the template's text, and again in the decoded tokens that
count for the loss. White space and special tokens are ignored, since templates trim and add them.
"""

import json
import re
from collections.abc import Collection, Iterator, Sequence
from enum import Enum
from typing import Any
from unicodedata import normalize

from flame.tasks.generative.chat_template import common_length
from flame.tasks.generative.conversations import (
    REASONING,
    Message,
    calls_of,
    function_of,
    parsed_arguments,
)

THOUGHT = re.compile(r"\s*(?:<think>)?(.*)</think>", re.DOTALL)
THINK_MARKS = ("<think>", "</think>")
LONGEST_MARK = 64
ANOTHER_MODEL = "Use a model whose template has them, or write them into the text"


class RowFault(Enum):
    """What can happen to a row on its way to the loss. The value goes after `3 of 9 rows`."""

    EMPTY = "are left out, as their prompt, answer or text is empty, or no answer has weight"
    TOO_LONG = "are left out, as their prompt alone is longer than {limit}"
    CUT = "are cut to {limit}"
    NOTHING_LEFT = "have an answer of which nothing is left, so it isn't learned"
    EMPTY_ANSWER = "have an empty answer, which isn't learned"
    CALLS = "have tool calls that the model's template drops"
    REASONING = "have reasoning that the model's template drops"
    ANSWER = "have an answer whose text the model's template drops or changes"
    SYSTEM = "have a system turn that the model's template drops"
    TOOLS = "have `tools` that the model's template drops"
    RESULT = "have a tool's result that the model's template drops"
    PROMPT = "have a user's turn whose text the model's template drops or changes"
    UNKNOWN = "have text that the tokenizer doesn't know, which becomes its unknown token"
    CHANGED = "have an answer that the tokenizer changes, such as by dropping line breaks or signs"
    MARKED = "already have their start or end token, so it isn't added twice"
    DOUBLED = "have a start or end token twice, as they spell out what is added anyway"
    NO_END = "have an answer without an end token, so the model doesn't learn to stop"
    OTHER_END = "have an answer that ends with a token at which the model's generation doesn't stop"
    WEIGHT = "have a `weight` other than 0 and 1, which counts as 1"


REMEDIES = {
    RowFault.CALLS: ANOTHER_MODEL,
    RowFault.TOOLS: ANOTHER_MODEL,
    RowFault.RESULT: ANOTHER_MODEL,
    RowFault.REASONING: "Write it into the answer's text, and set `task.chat_template: false`",
    RowFault.ANSWER: "Use another model, or set `task.chat_template: false`",
    RowFault.PROMPT: "Use another model, or set `task.chat_template: false`",
    RowFault.SYSTEM: "Write it into the first prompt",
    RowFault.UNKNOWN: "Use a model for their language",
    RowFault.DOUBLED: "Take it out of the data",
    RowFault.NO_END: "With `task.chat_template: false` each answer gets one",
    RowFault.OTHER_END: "Add it to `eos_token_id` in the model's generation_config.json",
}


class Checker:
    """Finds the faults of single turns.

    stops: the tokens at which the model's generation stops.
    """

    def __init__(self, tokenizer: Any, stops: Collection[int]) -> None:
        self._tokenizer = tokenizer
        self._stops = {*stops, tokenizer.eos_token_id} - {None}
        added = tokenizer.added_tokens_decoder
        self._special = {number for number, token in added.items() if token.special}
        marks = {
            *THINK_MARKS,
            *tokenizer.all_special_tokens,
            *(str(added[n]) for n in self._special),
        }
        self._marks = re.compile("|".join(map(re.escape, sorted(marks, key=len, reverse=True))))
        self._stop_marks = tuple(str(added[number]) for number in self._stops if number in added)

    def bare(self, text: str) -> str:
        """Return a text without white space and special tokens."""
        return "".join(normalize("NFKC", self._marks.sub("", text)).split())

    def added(self, asked: str, answered: str) -> str:
        """Return what follows the common start of two texts, which ends within no special token."""
        start = common_length(asked, answered)
        for text in (asked, answered):
            for mark in self._marks.finditer(
                text, max(0, start - LONGEST_MARK), start + LONGEST_MARK
            ):
                if mark.start() < start < mark.end():
                    start = mark.start()
        return answered[start:]

    def of_answer(self, answer: Message, text: str) -> Iterator[RowFault]:
        """Yield the parts of an answer that aren't in the text that is trained on."""
        left, content = self.bare(text), answer["content"]
        thoughts = [answer[key] for key in REASONING if isinstance(answer.get(key), str)]
        if thought := THOUGHT.match(content):
            thoughts.append(thought[1])
            content = content[thought.end() :]
        parts = [(RowFault.REASONING, thought) for thought in dict.fromkeys(thoughts)]
        parts.append((RowFault.ANSWER, content))
        # A short part may also occur within a long one, so what is found is taken out.
        for fault, part in sorted(parts, key=lambda pair: -len(pair[1])):
            before, found, after = left.partition(self.bare(part) or "\0")
            if self.bare(part) and not found:
                yield fault
            left = before + after
        if not self._has_calls(left, calls_of(answer)):
            yield RowFault.CALLS

    def of_prompt(
        self, messages: Sequence[Message], tools: Sequence[dict[str, Any]], text: str
    ) -> Iterator[RowFault]:
        """Yield what the text that an answer follows lacks of these turns and tools."""
        bare = self.bare(text)
        faults = {"system": RowFault.SYSTEM, "developer": RowFault.SYSTEM, "user": RowFault.PROMPT}
        for message in messages:
            if message["role"] != "assistant" and self._find(message["content"], bare) < 0:
                yield faults.get(message["role"], RowFault.RESULT)
        at = 0
        for tool in map(function_of, tools):
            # The name alone may be that of an earlier call.
            if (
                at := self._find(str(tool.get("description") or tool.get("name", "")), bare, at)
            ) < 0:
                yield RowFault.TOOLS
                break

    def of_tokens(self, text: str, ids: Sequence[int]) -> Iterator[RowFault]:
        """Yield what the tokenizer has lost of a text that is trained on."""
        decoded = self._tokenizer.decode(ids, clean_up_tokenization_spaces=False)
        if self.has_unknown(text, ids):
            yield RowFault.UNKNOWN
        elif self.bare(text) not in self.bare(decoded) or (
            "\n" in text.strip() and "\n" not in decoded
        ):
            yield RowFault.CHANGED
        if self.bare(text) and not self.bare(decoded):
            yield RowFault.NOTHING_LEFT

    def of_end(self, ids: Sequence[int]) -> Iterator[RowFault]:
        """Yield a fault if these trained tokens don't teach the model to stop."""
        if self._stops.isdisjoint(ids):
            yield RowFault.OTHER_END if ids and ids[-1] in self._special else RowFault.NO_END

    def has_unknown(self, text: str, ids: Sequence[int]) -> bool:
        """Whether the tokens of a text have more unknown ones than it spells out."""
        unknown = self._tokenizer.unk_token_id
        if unknown is None or unknown in self._stops:
            return False
        return list(ids).count(unknown) > text.count(self._tokenizer.unk_token)

    def ends_twice(self, content: str, ids: Sequence[int]) -> bool:
        """Whether an answer spells out its end, and its tokens have another."""
        is_spelled = content.rstrip().endswith(self._stop_marks)
        return is_spelled and sum(token in self._stops for token in ids) > 1

    def _has_calls(self, bare: str, calls: Sequence[dict[str, Any]]) -> bool:
        """Calls are printed in their order, and the arguments of each after the call before."""
        start = 0
        for call in calls:
            name = self._find(str(call.get("name", "")), bare, start)
            words = _words(parsed_arguments(call.get("arguments", call.get("parameters"))))
            if name < 0 or any(self._find(word, bare, start) < 0 for word in words):
                return False
            start = name + 1
        return True

    def _find(self, part: str, bare: str, start: int = 0) -> int:
        """Return where a text is, as it stands or as a quoted string; -1 if it isn't there."""
        forms = [part, json.dumps(part, ensure_ascii=False)[1:-1], json.dumps(part)[1:-1]]
        for form in dict.fromkeys([*forms, repr(part)[1:-1]]):
            if (at := bare.find(self.bare(form), start)) >= 0:
                return at
        return -1


def _words(value: Any) -> Iterator[str]:
    """Yield the keys, texts and whole numbers of a JSON value. Others have several spellings."""
    if isinstance(value, dict):
        yield from value
        value = list(value.values())
    if isinstance(value, list):
        for item in value:
            yield from _words(item)
    elif type(value) in (str, int):
        yield str(value)
