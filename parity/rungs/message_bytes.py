"""Bytes of the messages."""

from typing import Any

import polars as pl

from parity.measures.exact_comparison import all_equal, mismatch, not_equal
from parity.run_pair import Pair, Run, Window
from parity.rung import DIAG, EXACT, Finding, rung, skipped

RESEND = "resend"


@rung(
    "Cm",
    "message_bytes",
    stage=6,
    tier=EXACT,
    needs="comm.message_bytes comm.payload comm.direction accepted.id",
    upstream="L1",
    over="cycles",
    fidelity=DIAG,
)
def message_bytes(pair: Pair, window: Window) -> Finding:
    """The simulation counts the bytes that the real run sends, for each payload kind and direction.

    All messages of the updates that were released in the common cycles count. Messages that the
    session layer sends again are left out and shown; the invariant `repeats` judges them. In the
    fidelity tier other cohorts send other messages, so nothing is enforced.
    """
    if pair.spans_first_release:
        return skipped("version 0.1 encoded messages in another way")
    totals = {run.side: _totals(_counted_messages(run, window)) for run in pair.runs}
    kinds = sorted(totals["real"].keys() | totals["sim"].keys())
    again = _resent(pair)
    if not kinds:
        return skipped("no message of the compared updates was counted")
    wrong = [kind for kind in kinds if totals["real"].get(kind) != totals["sim"].get(kind)]
    n = sum(count for count, _ in totals["real"].values())
    if not wrong:
        text = ", ".join(f"{kind} {totals['real'][kind][1]} B" for kind in kinds)
        return all_equal(f"{text}{again}", n)
    detail = [
        f"{kind}: real {_describe(totals['real'].get(kind))}   sim"
        f" {_describe(totals['sim'].get(kind))}"
        for kind in wrong
    ]
    reason = f"{mismatch(len(wrong), len(kinds), 'payload kinds')}, first {wrong[0]}{again}"
    return not_equal(reason, len(wrong), n, [*detail, *_first(pair, window)])


def _counted_messages(run: Run, window: Window) -> pl.DataFrame:
    """Return the messages of the released updates in the window, without resends.

    A worker may crash before its message is confirmed, and send it again after its restart. Then
    only the first message counts.
    """
    released = window.in_cycles(run.frame("accepted", "cycle", "id")).select("id").unique()
    sent = run.frame("comm", "id", "direction", "payload", "message_bytes", "_incarnation").filter(
        pl.col("payload") != RESEND
    )
    counted = sent.join(released, on="id", how="semi", maintain_order="left")
    if counted.filter(direction="up")["_incarnation"].n_unique() == 1:
        return counted  # no worker was restarted
    message = 2 * pl.col("id") + (pl.col("direction") == "up")  # one number needs less memory
    first = pl.col("_incarnation").first().over(message)
    return counted.filter(pl.col("_incarnation").eq_missing(first))


def _totals(frame: pl.DataFrame) -> dict[str, tuple[int, int]]:
    """Return direction and kind of payload (`down full`) -> (messages, bytes)."""
    grouped = frame.group_by("direction", "payload").agg(
        pl.len().alias("messages"), pl.sum("message_bytes")
    )
    return {
        f"{direction} {payload}": (messages, size)
        for direction, payload, messages, size in grouped.iter_rows()
    }


def _describe(total: tuple[int, int] | None) -> str:
    return f"{total[1]} B in {total[0]} messages" if total else "nothing"


def _first(pair: Pair, window: Window) -> list[str]:
    """Return the first assignment whose messages differ, as text."""
    one, two = (_by_id(_counted_messages(run, window)) for run in pair.runs)
    for key in sorted(one.keys() | two.keys()):
        if one.get(key) != two.get(key):
            return [
                f"first at id {key}: real {one.get(key, 'nothing')}   sim {two.get(key, 'nothing')}"
            ]
    return []


def _by_id(frame: pl.DataFrame) -> dict[int, str]:
    found: dict[int, list[Any]] = {}
    for key, direction, payload, size in (
        frame.select("id", "direction", "payload", "message_bytes").sort(pl.all()).iter_rows()
    ):
        found.setdefault(key, []).append(f"{direction} {payload} {size} B")
    return {key: ", ".join(texts) for key, texts in found.items()}


def _resent(pair: Pair) -> str:
    again = pair.real.frame("comm", "payload", "message_bytes").filter(pl.col("payload") == RESEND)[
        "message_bytes"
    ]
    return f"; {again.len()} repeated messages of {again.sum()} B left out" if again.len() else ""
