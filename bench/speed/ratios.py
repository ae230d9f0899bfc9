"""CPU time of usual studies in flame, with default settings, over that of a plain torch loop.

    python -m bench.speed.ratios [--only NAME ...] [--turns 3] [--trees FOLDER[,SETTING=VALUE] ...]
    python -m bench.speed.ratios --whole 5 --only lenet --trees . OTHER_RELEASE

Each side has a process of its own, on one thread. They take turns after every round, since the
speed of a machine drifts within seconds. The figures are medians of whole runs.

round   a further round with its evaluation, over the loop's. Below 1, flame wins.
run     the short run as a whole, with flame's opening, trial and records, but without imports.
gap     the distance of flame's weights to the loop's, over the way that training has moved them.

`--whole` instead prints the CPU seconds of so many rounds, from the start of Python to its end.

The loop is a good one: tensors in memory, no `DataLoader`, channels-last where the model allows it,
and evaluation in inference mode, in batches that fit the cache. The exit code is 1 if results
differ.
"""

import json
import os
import subprocess
import sys
import time
from argparse import SUPPRESS, ArgumentParser, RawDescriptionHelpFormatter
from contextlib import ExitStack, closing
from dataclasses import replace
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory

import numpy as np
import torch
from torch.nn.functional import cross_entropy

from bench.speed.workloads import WORKLOADS

ROOT = Path(__file__).parents[2]
LARGEST_GAP, ACCURACY_APART, LIMIT_S = 0.02, 0.08, 600


def by_loop(work, train, test, rows, settings, end_round):
    model, (x, y), draws = work.first_model(), train, np.random.default_rng(1)
    layout = torch.channels_last if work.channels_last else torch.preserve_format
    model.to(memory_format=layout)
    trained = [each for each in model.parameters() if each.requires_grad]
    sent = [each.detach() for each in (*trained, *model.buffers()) if each.is_floating_point()]
    options = dict(work.optimizer)
    make = getattr(torch.optim, options.pop("type"))

    def load(weights):
        for each, value in zip(sent, weights, strict=True):
            each.copy_(value)

    def fit(own):
        optimizer = make(trained, lr=work.lr, **options)
        for _ in range(work.epochs):
            for batch in torch.from_numpy(draws.permutation(own)).split(work.batch):
                logits = model(x[batch].to(memory_format=layout))
                loss = cross_entropy(logits, y[batch])
                optimizer.zero_grad()
                (loss + work.penalty(logits) if work.penalty else loss).backward()
                optimizer.step()

    server = [each.clone() for each in sent]
    for _ in range(work.rounds):
        cohort = [rows[each] for each in draws.choice(work.clients, work.cohort, replace=False)]
        total, mean = sum(map(len, cohort)), [torch.zeros_like(each) for each in sent]
        model.train()
        for own in cohort:
            load(server)
            fit(own)
            for each, value in zip(mean, sent, strict=True):
                each.add_(value, alpha=len(own) / total)
        load(server := mean)
        model.eval()
        with torch.inference_mode():
            batches = test[0].split(work.eval_batch)
            logits = torch.cat([model(each.to(memory_format=layout)) for each in batches])
            accuracy = (logits.argmax(1) == test[1]).float().mean().item()
            cross_entropy(logits, test[1]).item()
        end_round()
    return accuracy, lambda: model


def by_flame(work, train, test, rows, settings, end_round):
    import flame

    class Data(flame.Task):
        def model(self):
            return work.first_model()

        def train(self):
            return train

        def test(self):
            return test

        def clients(self, count):
            return rows

    class Penalised(flame.Algorithm):
        def fit(self, client):
            for x, y in client.batches():
                logits = client.model(x)
                client.step(client.loss(logits, y) + work.penalty(logits))

    class OwnServer(flame.Algorithm):
        def combine(self, server, replies):
            server.weights.update(server.mean(replies))

    class Clock(flame.Callback):
        def on_evaluation(self, round, metrics):
            if round:
                end_round()

    method = {"lr": work.lr, "optimizer": work.optimizer}
    method |= {"batch_size": work.batch, "epochs": work.epochs}
    own = Penalised if work.penalty else OwnServer if work.has_own_server else None
    chosen = {"method": own(**method)} if own else {"baseline": work.baseline, "method": method}
    chosen |= {"clients": work.clients, "buffer_size": work.cohort, "concurrency": work.cohort}
    chosen |= {"stop": {"rounds": work.rounds}, "eval": {"every": 1}}
    run = flame.run(flame.Condition(task=Data(), **chosen, **settings), log=Clock())
    return run.curve()["score"][-1], run.model


def flat(model):
    weights = [value.reshape(-1) for _, value in sorted(model.named_parameters())]
    return torch.cat(weights).detach().double()


def cpu_seconds():
    return time.process_time() + os.times().children_user + os.times().children_system


def serve(tree, written):
    """Answer one request a line: a workload, and its rounds; null for the check of results.

    After each round it answers null, and waits for an empty line.
    """
    answers, held, ends = os.dup(1), {}, []

    def end_round():
        ends.append(cpu_seconds())
        os.write(answers, b"null\n")
        sys.stdin.readline()

    os.dup2(2, 1)
    torch.set_num_threads(1)
    sys.path[:0] = [tree] if tree else []
    side, settings = by_flame if tree else by_loop, dict(each.split("=") for each in written)
    for name, rounds in map(json.loads, sys.stdin):
        work = WORKLOADS[name]
        work = replace(work, rounds=rounds) if rounds else work.without_shuffling()
        if (name, rounds) not in held:
            held = {(name, rounds): work.drawn()}
        begun, ends[:] = cpu_seconds(), []
        accuracy, model = side(work, *held[name, rounds], settings, end_round)
        seconds, round_s = cpu_seconds() - begun, (ends[-1] - ends[0]) / max(1, len(ends) - 1)
        if not rounds and work.baseline == "fedavg":
            torch.save(flat(model()) - flat(work.first_model()), "moved.pt")
        os.write(answers, f"{json.dumps([seconds, round_s, accuracy])}\n".encode())


class Side:
    """The process of one checkout of flame; without a tree, that of the plain loop."""

    def __init__(self, tree=""):
        path, *settings = tree.split(",")
        self.label, self._temporary = tree, TemporaryDirectory()
        self.folder = Path(self._temporary.name)
        own = {"OMP_NUM_THREADS": "1", "XDG_STATE_HOME": str(self.folder), "PYTHONPATH": str(ROOT)}
        served = [path and str(Path(path).resolve()), *settings]
        with (self.folder / "log").open("w") as log:
            self._process = subprocess.Popen(
                [sys.executable, "-m", "bench.speed.ratios", "--serve", *served],
                cwd=self.folder,
                env=os.environ | own,
                text=True,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
            )

    def ask(self, line):
        print(line, file=self._process.stdin, flush=True)
        answer = self._process.stdout.readline()
        return json.loads(answer or sys.exit((self.folder / "log").read_text()[-3000:]))

    def close(self):
        self._process.communicate(timeout=LIMIT_S)
        self._temporary.cleanup()


def in_turns(sides, name, rounds):
    """Run a workload on all sides, a round at a time, and return their answers."""
    answers = {side: side.ask(json.dumps([name, rounds])) for side in sides}
    while waiting := [side for side in sides if answers[side] is None]:
        answers |= {side: side.ask("") for side in waiting}
    return answers


def measure(name, loop, flames, turns):
    """Print a line for each flame, and yield whether its results are the loop's."""
    work, found = WORKLOADS[name], {side: [] for side in flames}
    in_turns([loop, *flames], name, None)  # it also pays for imports
    for turn in range(turns):
        answers = in_turns([loop, *flames[:: (-1) ** turn]], name, work.rounds)
        plain_s, plain_round_s, expected = answers[loop]
        for side in flames:
            whole_s, round_s, accuracy = answers[side]
            found[side].append((round_s / plain_round_s, whole_s / plain_s, accuracy))
    for side in flames:
        a_round, run, accuracy = map(median, zip(*found[side], strict=True))
        agrees, results = True, ""
        if work.baseline == "fedavg":
            moved, right = (torch.load(each.folder / "moved.pt") for each in (side, loop))
            gap = float((moved - right).norm() / right.norm())
            agrees = gap <= LARGEST_GAP and abs(accuracy - expected) <= ACCURACY_APART
            results = f"{accuracy:.3f} {expected:.3f} {gap:6.0e}"
        verdict = "" if agrees else "  DIFFERS"
        print(
            f"{name:14}{a_round:5.2f} {run:5.2f}  {results:18}  {side.label}{verdict}", flush=True
        )
        yield agrees


def whole_seconds(tree, name, rounds):
    begun = cpu_seconds()
    with closing(Side(tree)) as side:
        in_turns([side], name, rounds)
    return cpu_seconds() - begun


def main():
    parser = ArgumentParser(description=__doc__, formatter_class=RawDescriptionHelpFormatter)
    parser.add_argument("--only", nargs="+", choices=WORKLOADS, default=[*WORKLOADS])
    parser.add_argument("--turns", type=int, default=3)
    parser.add_argument("--trees", nargs="+", default=[str(ROOT)])
    parser.add_argument("--whole", type=int, metavar="ROUNDS")
    parser.add_argument("--serve", nargs="+", help=SUPPRESS)
    asked = parser.parse_args()
    if asked.serve:
        return serve(asked.serve[0], asked.serve[1:])
    if asked.whole:
        for name in asked.only:
            turns = [
                [whole_seconds(tree, name, asked.whole) for tree in asked.trees]
                for _ in range(asked.turns)
            ]
            for tree, seconds in zip(asked.trees, zip(*turns, strict=True), strict=True):
                print(f"{name:14}{median(seconds):6.2f} s  {tree}", flush=True)
        return 0
    print("workload      round   run  accuracies     gap")
    with ExitStack() as sides:
        loop, *flames = (sides.enter_context(closing(Side(tree))) for tree in ("", *asked.trees))
        agreed = [each for name in asked.only for each in measure(name, loop, flames, asked.turns)]
    return int(not all(agreed))


if __name__ == "__main__":
    sys.exit(main())
