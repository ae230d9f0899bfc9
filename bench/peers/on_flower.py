"""Flower's simulation on Ray, with one actor.

The actor keeps its model between messages, which is faster than building it as the examples do.
"""

from importlib.metadata import version
from typing import Any

from flwr.app import ArrayRecord, ConfigRecord, Context, Message, MetricRecord, RecordDict
from flwr.clientapp import ClientApp
from flwr.serverapp import Grid, ServerApp
from flwr.serverapp.strategy import FedAvg
from flwr.simulation import run_simulation

from bench.peers.job import Job
from bench.peers.work import WORKLOADS, loaded, shared

client, server = ClientApp(), ServerApp()


@client.train()
def train(message: Message, context: Context) -> Message:
    """Take a client's steps."""
    config = message.content["config"]
    work, model = WORKLOADS[config["workload"]], loaded(config["workload"])
    model.load_state_dict(message.content["arrays"].to_torch_state_dict(), strict=False)
    work.train(model, int(context.node_config["partition-id"]))
    answer = {
        "arrays": ArrayRecord(shared(model)),
        "metrics": MetricRecord({"num-examples": work.batch[0]}),
    }
    return Message(RecordDict(answer), reply_to=message)


class Timed(FedAvg):
    """FedAvg that ends a round after it has aggregated."""

    def aggregate_train(self, server_round: int, replies: Any) -> Any:
        """Aggregate the answers of a round."""
        answer = super().aggregate_train(server_round, replies)
        job.end_round()
        return answer


@server.main()
def main(grid: Grid, context: Context) -> None:
    """Train in rounds."""
    count = job.work.clients
    found = Timed(fraction_evaluate=0.0, min_train_nodes=count, min_available_nodes=count).start(
        grid=grid,
        initial_arrays=ArrayRecord(shared(job.work.model())),
        num_rounds=job.rounds,
        train_config=ConfigRecord({"workload": job.name}),
    )
    job.report(version("flwr"), found.arrays.to_torch_state_dict())


if __name__ == "__main__":
    job = Job()
    backend = {
        "client_resources": {"num_cpus": 1, "num_gpus": 0.0},
        "init_args": {"num_cpus": 1, "include_dashboard": False},
    }
    run_simulation(server, client, num_supernodes=job.work.clients, backend_config=backend)
