"""The examples of the reference. Each cell stands under its name, and the tests run them all."""

# ruff: noqa: E402
# %% flame.Condition
import flame

condition = flame.Condition(
    task="toy",
    baseline="fedavg",
    method={"lr": 0.1, "epochs": 1},
    clients=20,
    clients_per_round=5,
    network={"up_mbit": 10},
    stop={"rounds": 5},
)

# %% flame.World
flame.run(condition, flame.World(device="cpu", checkpoint=1))

# %% flame.run
run = flame.run(condition, resume=True)  # returns the finished run, if there is one
print(run.verdict, run.virtual_s)

# %% Run.curve
curve = run.curve()
print(curve.select("rounds", "time", "score"))
accuracy = curve["score"][-1]

# %% flame.experiment
results = flame.experiment(
    ["fedavg", {"baseline": "fedprox", "method": {"mu": 1.0}}],
    seeds=[1, 2],
    run_set="proximal",
    task="toy",
    clients=20,
    clients_per_round=5,
    stop={"rounds": 5},
)

# %% flame.pair
pair = flame.pair(condition, wait=False)
assert pair.passed, pair.explain()

# %% flame.price
on_phones = flame.Condition(
    task={"type": "images", "data": "digits"},
    baseline="fedavg",
    hardware="phones",
    stop={"rounds": 1},
)
print(flame.price(on_phones).select("device", "seconds", "joules"))

# %% flame.open_runs
results = flame.open_runs("runs", run_set="proximal")

# %% Results.where
print(results.where({"method.mu": 1.0}, clients=20).paths)

# %% Results.finals
print(results.finals(target=0.6).select("baseline", "seed", "score", "time_to_target"))

# %% Results.table
table = results.table(target=0.6, metrics=["score", "time"], versus="fedavg")
print(table.latex())

# %% Results.plot
results.plot(x="time", y="loss").save("loss.pdf")


# %% flame.log
class Counting(flame.Policy):
    def reason(self, view, state):
        flame.log(uploads=view.uploads)
        return "always", state


counting = flame.Condition(task="toy", baseline="fwdllm", commit=[Counting()], stop={"cycles": 3})
print(flame.run(counting).curve()["server_uploads"])


# %% flame.Callback
class PrintScores(flame.Callback):
    def on_evaluation(self, round, metrics):
        print(round, metrics["score"])


flame.run(condition, log=PrintScores())

# %% flame.Task
from sklearn.datasets import load_digits
from torch import nn

X, Y = load_digits(return_X_y=True)


class Digits(flame.Task):
    def model(self):
        return nn.Linear(64, 10)

    def train(self):
        return X[:1500] / 16, Y[:1500]

    def test(self):
        return X[1500:] / 16, Y[1500:]


run = flame.run(flame.Condition(task=Digits(), baseline="fedavg", stop={"rounds": 2}))

# %% Run.model
weights = run.model().state_dict()  # of a run with a torch model, such as a `flame.Task`


# %% flame.Algorithm
class HalfStep(flame.Algorithm):
    def combine(self, server, replies):
        for name, change in server.mean_change(replies).items():
            server.weights[name] += 0.5 * change


flame.run(flame.Condition(task=Digits(), method=HalfStep(lr=0.2), stop={"rounds": 2}))


# %% flame.Message
class MoreStepsLater(flame.Algorithm):
    def send(self, server, client):
        return flame.Message(server.weights, steps=1 + server.version)


flame.run(flame.Condition(task=Digits(), method=MoreStepsLater(), stop={"rounds": 2}))
