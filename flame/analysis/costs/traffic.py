"""The network traffic of a run: bytes by direction and kind of payload, and weights that were sent
twice.
"""

import polars as pl

from flame.analysis.costs.job_table import COUNTED
from flame.analysis.costs.ledger import RESEND
from flame.store.rundir import RunDir


def by_kind(run: RunDir) -> pl.DataFrame:
    """Return a row per direction and kind: messages, bytes, and mean size."""
    comm = run.telemetry.frame("comm").with_columns(COUNTED)
    kinds = comm.group_by("direction", "payload").agg(
        messages=pl.len(),
        bytes=pl.col("message_bytes").sum(),
        mean_bytes=pl.col("message_bytes").mean(),
    )
    return kinds.sort("direction", "payload")


def sent_weights(run: RunDir) -> pl.DataFrame:
    """Return each message with weights, in order. held: whether the client already had this
    version.
    """
    sizes = (
        run.telemetry.frame("comm")
        .filter((pl.col("direction") == "down") & (pl.col("payload") != RESEND))
        .unique("id")
        .with_columns(COUNTED)
    )
    assigns = run.telemetry.frame("dispatch").sort("_seq").filter(payload="full")
    sent = assigns.select("id", "trainer", "model_version", "payload", "stamp_ns").join(
        sizes.select("id", "message_bytes"), on="id", maintain_order="left"
    )
    before = pl.col("model_version").shift(1).over("trainer")
    return sent.with_columns(held=(before == pl.col("model_version")).fill_null(False))


def redundancy(run: RunDir) -> pl.DataFrame:
    """Return one row: messages with weights, redundant ones, and model versions."""
    sent = sent_weights(run)
    spare = sent.filter("held")
    versions = sent["model_version"].n_unique()
    total, wasted = int(sent["message_bytes"].sum()), int(spare["message_bytes"].sum())
    return pl.DataFrame(
        {
            "run": [run.label],
            "weights_sent": [sent.height],
            "bytes": [total],
            "held_already": [spare.height],
            "redundant_bytes": [wasted],
            "redundant_share": [wasted / total if total else None],
            "versions": [versions],
            "sends_a_version": [sent.height / versions if versions else None],
        }
    )
