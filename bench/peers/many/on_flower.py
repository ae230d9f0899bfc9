"""Flower's FedAvg on one actor of Ray, which keeps the model and the data.

It has a node for each place in a cohort, and not for each client, which saves it time.
"""

from importlib.metadata import version
from typing import Any

from flwr.app import ArrayRecord, ConfigRecord, Context, Message, MetricRecord, RecordDict
from flwr.clientapp import ClientApp
from flwr.serverapp import Grid, ServerApp
from flwr.serverapp.strategy import FedAvg
from flwr.simulation import run_simulation

from bench.peers.job import Job
from bench.peers.many.work import POPULATIONS, held_by_actor

client, server = ClientApp(), ServerApp()


@client.train()
def train(message: Message, context: Context) -> Message:
    config = message.content["config"]
    work, model, cohorts = held_by_actor(config["workload"])
    model.load_state_dict(message.content["arrays"].to_torch_state_dict())
    number = cohorts[config["server-round"] - 1][int(context.node_config["partition-id"])]
    work.train(model, number)
    samples = MetricRecord({"num-examples": int(work.sizes[number])})
    answer = RecordDict({"arrays": ArrayRecord(model.state_dict()), "metrics": samples})
    return Message(answer, reply_to=message)


class InTurns(FedAvg):
    def aggregate_train(self, server_round: int, replies: Any) -> Any:
        answer = super().aggregate_train(server_round, replies)
        job.end_round()
        return answer


@server.main()
def main(grid: Grid, context: Context) -> None:
    count = job.work.cohort
    found = InTurns(fraction_evaluate=0.0, min_train_nodes=count, min_available_nodes=count).start(
        grid=grid,
        initial_arrays=ArrayRecord(job.work.model().state_dict()),
        num_rounds=job.rounds,
        train_config=ConfigRecord({"workload": job.name}),
    )
    job.report(version("flwr"), found.arrays.to_torch_state_dict())


if __name__ == "__main__":
    job = Job(POPULATIONS)
    backend = {
        "client_resources": {"num_cpus": 1, "num_gpus": 0.0},
        "init_args": {"num_cpus": 1, "include_dashboard": False},
    }
    run_simulation(server, client, num_supernodes=job.work.cohort, backend_config=backend)
