"""Conversations and texts as token ids, which of them count for the loss, and what was lost.

Every process reads the whole table. A special token that a text spells out counts as that token.
With an encoder-decoder model, or a template that rewrites earlier turns as Qwen 3's does, each
answer is a sample with all turns before it, so the cost grows with the square of the turns.
"""

from collections.abc import Collection, Sequence
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from flame.errors import ConfigError
from flame.tasks.generative.chat_template import Template, common_length
from flame.tasks.generative.conversations import (
    REASONING,
    Content,
    Conversation,
    Message,
    calls_of,
    weight_of,
)
from flame.tasks.generative.tokenization_checks import Checker, RowFault
from flame.tasks.pytorch.evaluation.criteria import IGNORED

Ids = NDArray[np.int32]
FEW_ANSWERS = 4
"""Up to so many answers, rendering the whole conversation for each costs little."""


class Sample(NamedTuple):
    """What the model reads, and what it should write.

    labels: of a causal model, the token that follows each of `ids`, or -100; else the answer.
    is_cut: whether tokens were dropped.
    """

    ids: Ids
    labels: Ids
    is_cut: bool = False


class Encoding(NamedTuple):
    """The samples of a row, and how they differ from what was written."""

    samples: list[Sample]
    faults: set[RowFault]


class Turn(NamedTuple):
    """The tokens of a conversation up to an answer, which begins at `start`."""

    ids: list[int]
    start: int
    faults: set[RowFault]


class Encoder:
    """tokens: the length that samples are cut to.
    stops: further tokens at which the model's generation stops.
    """

    def __init__(self, tokenizer: Any, tokens: int, stops: Collection[int] = ()) -> None:
        self._tokenizer, self._tokens = tokenizer, tokens
        self._checker = Checker(tokenizer, stops)

    def _answers(self, messages: Sequence[Message], faults: set[RowFault]) -> list[int]:
        """Return the turns to learn. A greeting that opens a conversation answers nothing."""
        turns = []
        for turn, message in enumerate(messages):
            if not turn or message["role"] != "assistant":
                continue
            if (weight := weight_of(message)) == 0:
                continue
            if weight != 1:
                faults.add(RowFault.WEIGHT)
            if message["content"].strip() or calls_of(message) or any(map(message.get, REASONING)):
                turns.append(turn)
            else:
                faults.add(RowFault.EMPTY_ANSWER)
        return turns

    def _first_exchange(self, talk: Conversation) -> Conversation:
        turn = self._answers(talk.messages, set())[0]
        return Conversation(talk.messages[: turn + 1], talk.tools)


class Causal(Encoder):
    """Encodes for a model that continues its input. It gives the tokenizer the template used."""

    def __init__(
        self,
        tokenizer: Any,
        tokens: int,
        own_template: bool,
        stops: Collection[int] = (),
    ) -> None:
        """Raises ConfigError."""
        if tokenizer.eos_token is None:
            raise ConfigError(
                f"the tokenizer of `{tokenizer.name_or_path}` has no token that ends a text",
                "use a model that writes text, such as a Llama, a GPT-2 or a T5",
            )
        super().__init__(tokenizer, tokens, stops)
        start = [tokenizer.bos_token_id]
        self._start = start if tokenizer.encode("a")[:1] == start else []
        self._template = Template(tokenizer, own_template, bool(self._start))

    def encode(self, content: Content) -> Encoding:
        """Return the samples of a row. A long plain text gives several. Raises ValueError."""
        if isinstance(content, str):
            return self._plain(content)
        talk, faults = self._template.with_fitting_arguments(content), set[RowFault]()
        answers = self._answers(talk.messages, faults)
        found = self._by_exchange(talk, answers) if len(answers) > FEW_ANSWERS else None
        found = found or self._by_prefix(talk, answers)
        return Encoding(found.samples, found.faults | faults)

    def prompt(self, content: Content) -> tuple[list[int], str, str]:
        """Return the ids and the text to generate from, and what follows in the data."""
        if isinstance(content, str):
            ids = self._ids(self._unmarked(content))[: min(64, self._tokens)]
            first, rest = ids[: (len(ids) + 1) // 2], ids[(len(ids) + 1) // 2 :]
            return self._start + first, self._tokenizer.decode(first), self._tokenizer.decode(rest)
        talk = self._first_exchange(self._template.with_fitting_arguments(content))
        prompt, answer = talk.messages[-2:]
        return self._ids(self._template.asked(talk)), prompt["content"], answer["content"]

    def _plain(self, written: str) -> Encoding:
        text = self._unmarked(written)
        if not text.strip():
            return Encoding([], set())
        own = self._ids(text)
        faults = set(self._checker.of_tokens(text, own))
        if text != written:
            faults.add(RowFault.MARKED)
        if RowFault.NOTHING_LEFT in faults:
            return Encoding([], faults)
        ids = np.array([*self._start, *own, self._tokenizer.eos_token_id], "i4")
        starts = range(0, len(ids) - 1, self._tokens)
        windows = (ids[start : start + self._tokens + 1] for start in starts)
        return Encoding([Sample(window[:-1], window[1:]) for window in windows], faults)

    def _unmarked(self, text: str) -> str:
        """Return a plain text without the start and end token that it is about to get."""
        start, end = self._tokenizer.bos_token, self._tokenizer.eos_token
        if self._start and text.lstrip().startswith(start):
            text = text.lstrip().removeprefix(start)
        return text.rstrip().removesuffix(end) if text.rstrip().endswith(end) else text

    def _by_prefix(self, talk: Conversation, answers: list[int]) -> Encoding:
        """Render all that precedes each answer. One sample has them all, unless the template
        rewrites earlier turns.
        """
        samples, faults = list[Sample](), set[RowFault]()
        ids, labels = list[int](), list[int]()
        checked, is_full = 0, False
        for answer in answers:
            # A prompt can only get shorter at a user's turn, where templates drop old reasoning.
            follows_user = talk.messages[answer - 1]["role"] == "user"
            if is_full and not follows_user:
                continue
            turn = self._turn(Conversation(talk.messages[: answer + 1], talk.tools), checked)
            if turn.ids[: len(ids)] != ids:
                samples.append(self._shifted(ids, labels))
                labels = []
            ids, labels = turn.ids, labels + _labels(turn, len(labels))
            faults |= turn.faults
            checked, is_full = (
                answer,
                turn.start > self._tokens and RowFault.NOTHING_LEFT not in turn.faults,
            )
            if is_full and follows_user:
                break
        if ids:
            samples.append(self._shifted(ids, labels))
        return Encoding(samples, faults)

    def _by_exchange(self, talk: Conversation, answers: list[int]) -> Encoding | None:
        """Render each exchange after the first one alone, which takes linear time.

        Return None unless the pieces add up to the tokens of the whole conversation.
        """
        last = answers[0]
        opening = talk.messages[: last + 1]
        first = self._turn(Conversation(opening, talk.tools), 0)
        ids, labels, faults = [*first.ids], _labels(first, 0), {*first.faults}
        for answer in answers[1:]:
            if len(ids) - 1 > self._tokens:
                break
            exchange = talk.messages[last + 1 : answer + 1]
            try:
                turn = self._turn(Conversation(opening + exchange, talk.tools), len(opening))
            except ValueError:  # the template misses the turns in between
                return None
            if turn.ids[: len(first.ids)] != first.ids:
                return None
            ids += turn.ids[len(first.ids) :]
            labels += _labels(turn, len(first.ids))
            faults |= turn.faults
            last = answer
        whole = self._template.answered(Conversation(talk.messages[: last + 1], talk.tools))
        is_whole = last > answers[0] and self._ids(whole) == ids
        return Encoding([self._shifted(ids, labels)], faults) if is_whole else None

    def _turn(self, talk: Conversation, checked: int) -> Turn:
        """Encode a conversation that ends with an answer. checked: turns that were compared."""
        asked, answered = self._template.asked(talk), self._template.answered(talk)
        answered = self._template.after_prompt(talk, asked, answered)
        ids = self._ids(answered)
        start = common_length(self._ids(asked), ids)
        *prompt, answer = talk.messages
        text, checker = self._checker.added(asked, answered), self._checker
        faults = set(checker.of_answer(answer, text))
        if faults and (not checker.bare(text) or self._is_as_if_empty(talk, text)):
            faults.add(RowFault.NOTHING_LEFT)
        system = [message for message in prompt[:checked][:1] if message["role"] == "system"]
        faults.update(checker.of_prompt(system + prompt[checked:], talk.tools, asked))
        faults.update(checker.of_tokens(text, ids[start:]), checker.of_end(ids[start:]))
        if checker.has_unknown(answered, ids):
            faults.add(RowFault.UNKNOWN)
        if checker.ends_twice(answer["content"], ids[start:]) or self._starts_twice(prompt, asked):
            faults.add(RowFault.DOUBLED)
        if RowFault.NOTHING_LEFT in faults:
            return Turn(ids, len(ids), faults)
        return Turn(ids, start, faults)

    def _is_as_if_empty(self, talk: Conversation, text: str) -> bool:
        """Whether an empty answer would be trained as the same text."""
        empty = {"role": "assistant", "content": ""}
        try:
            printed = self._template.answered(
                Conversation([*talk.messages[:-1], empty], talk.tools)
            )
        except ValueError:
            return False
        return printed.endswith(text)

    def _starts_twice(self, prompt: list[Message], asked: str) -> bool:
        start = self._tokenizer.bos_token
        if not start or not asked.startswith(start):
            return False
        return prompt[0]["content"].lstrip().startswith(start) and asked.count(start) > 1

    def _shifted(self, ids: list[int], labels: list[int]) -> Sample:
        both = np.array([ids[:-1][: self._tokens], labels[1:][: self._tokens]], np.int32)
        return Sample(both[0], both[1], len(ids) - 1 > self._tokens)

    def _ids(self, text: str) -> list[int]:
        return [*self._tokenizer.encode(text, add_special_tokens=False, verbose=False)]


class Seq2Seq(Encoder):
    """Encodes for an encoder-decoder model. Each answer is a sample; earlier turns are lines."""

    def encode(self, content: Content) -> Encoding:
        """Return the samples of a row. Raises ValueError."""
        assert not isinstance(content, str)
        samples, faults = list[Sample](), set[RowFault]()
        ids, is_full = list[int](), False
        if content.tools:
            faults.add(RowFault.TOOLS)
        for turn in self._answers(content.messages, faults):
            if not is_full:  # or else further turns are cut off too
                prompt = _lines(content.messages[:turn])
                ids, is_full = self._input(prompt)
                if self._checker.has_unknown(prompt, ids):
                    faults.add(RowFault.UNKNOWN)
            answer = content.messages[turn]
            labels = self._tokenizer(text_target=answer["content"], verbose=False).input_ids
            lost = self._faults_of(answer, labels)
            faults |= lost
            if RowFault.NOTHING_LEFT not in lost:
                is_cut = is_full or len(labels) > self._tokens
                kept = np.array(labels[: self._tokens], "i4")
                samples.append(Sample(np.array(ids, "i4"), kept, is_cut))
        return Encoding(samples, faults)

    def prompt(self, content: Content) -> tuple[list[int], str, str]:
        """Return the ids and the text to generate from, and what follows in the data."""
        assert not isinstance(content, str)
        *prompt, answer = self._first_exchange(content).messages
        return self._input(_lines(prompt))[0], prompt[-1]["content"], answer["content"]

    def _faults_of(self, answer: Message, labels: list[int]) -> set[RowFault]:
        text, checker = answer["content"], self._checker
        faults = {*checker.of_answer(answer, text), *checker.of_tokens(text, labels)}
        faults.update(checker.of_end(labels))
        if not text.strip():
            faults.add(RowFault.NOTHING_LEFT)
        if checker.ends_twice(text, labels):
            faults.add(RowFault.DOUBLED)
        return faults

    def _input(self, text: str) -> tuple[list[int], bool]:
        ids = self._tokenizer.encode(text, verbose=False)
        if len(ids) <= self._tokens:
            return ids, False
        return self._tokenizer.encode(text, truncation=True, max_length=self._tokens), True


def _labels(turn: Turn, after: int) -> list[int]:
    """Return the labels of a turn's tokens from position `after` on."""
    start = max(turn.start, after)
    return [IGNORED] * (start - after) + turn.ids[start:]


def _lines(messages: Sequence[Message]) -> str:
    return "\n".join(message["content"] for message in messages)
