"""Flower's strategies, which get the replies of clients that train in a plain loop."""

import gc
from collections.abc import Callable
from typing import Any

from bench.references.conformance.plain import rounds_of, train
from bench.references.conformance.work import FIRST, SIZES, Cycles, Weights, loss_of


def strategy(name: str, local: dict[str, Any] | None = None, **options: Any) -> Callable[..., Any]:
    """Return the reference that calls a strategy. local: arguments of the clients' `train`."""

    def reference(cycles: Cycles) -> Weights:
        from flwr.app import ArrayRecord, ConfigRecord
        from flwr.serverapp import strategy as strategies

        # It draws no clients itself, and so needs no grid.
        server = getattr(strategies, name)(fraction_train=0.0, **options)
        w = FIRST
        gc.freeze()  # QFedAvg collects garbage for every reply, which takes seconds with torch
        try:
            for number, clients in enumerate(rounds_of(cycles), 1):
                server.configure_train(number, ArrayRecord([w]), ConfigRecord(), None)
                replies = [_reply(w, client, local or {}) for client in clients]
                [w] = server.aggregate_train(number, replies)[0].to_numpy_ndarrays()
        finally:
            gc.unfreeze()
        return w

    return reference


def _reply(w: Weights, client: int, local: dict[str, Any]) -> Any:
    from flwr.app import ArrayRecord, Message, Metadata, MetricRecord, RecordDict

    metrics = {"num-examples": SIZES[client], "train_loss": loss_of(w, client).item()}
    arrays = ArrayRecord([train(w, client, **local)])
    content = RecordDict({"arrays": arrays, "metrics": MetricRecord(metrics)})
    metadata = Metadata(
        run_id=1,
        message_id="reply",
        src_node_id=client + 2,
        dst_node_id=1,
        reply_to_message_id="assignment",
        group_id="",
        created_at=0.0,
        ttl=1.0,
        message_type="train",
    )
    return Message(content, metadata=metadata)
