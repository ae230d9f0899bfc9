"""The command that writes the manual's outputs changes their numbers, and nothing else."""

import pytest

from bench.manual.outputs import check_quoted, with_printed_blocks, with_printed_lines


def page(*blocks):
    return "".join(f"Text 1.\n```text\n{block}```\n" for block in blocks)


def test_blocks_get_the_numbers_that_were_printed_in_their_turn():
    shown = ["accuracy 0.8\n", "name  score\nmine  0.871\n", "accuracy 0.8\n"]
    output = "accuracy 0.75\nwarning: 3 more\nname    score\nmine  -1.0e-3\naccuracy 0.9\n"
    renewed = page("accuracy 0.75\n", "name    score\nmine  -1.0e-3\n", "accuracy 0.9\n")
    assert with_printed_blocks(page(*shown), shown, output) == renewed


def test_quoted_lines_get_theirs():
    text = "It says:\n\n    Same in 11 of 11 cycles.\n    buffer_size: 3\n"
    renewed = with_printed_lines(text, "started\n  Same in 12 of 12 cycles.\n")
    assert renewed == text.replace("11", "12")


def test_other_words_are_left_to_a_person():
    with pytest.raises(LookupError, match="loss 0"):
        with_printed_blocks(page("loss 0.8\n"), ["loss 0.8\n"], "accuracy 0.8\n")
    with pytest.raises(LookupError, match="words of:\n    loss 0"):
        check_quoted("    accuracy 0.7\n    loss 0.8\n", "accuracy 0.8\nerror 0.8\n")
    with pytest.raises(LookupError, match="quotes no line"):
        with_printed_lines("    loss 0.8\n", "accuracy 0.8\n")
