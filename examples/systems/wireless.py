"""A wireless cell with fading and turns to send, and an algorithm that chooses frequency and power.

The costs are those of FEDL (Dinh et al., arXiv 1910.13067): C cycles at the frequency f take C / f
seconds and kappa C f^2 joules, and the power p gives a rate of B log2(1 + p h / N).
"""

import numpy as np

import flame
from flame.examples.algorithms.handwriting import Digits

KAPPA, TOP_HZ = 1e-28, 2e9
BAND_HZ, NOISE_W, TOP_W = 1e6, 1e-10, 1.0


def gain(seed, client, version):
    """Path loss and Rayleigh fading. The algorithm knows the channel by calling this too."""
    metres = 5 + client % 12
    return 1e-4 / metres**4 * np.random.default_rng([seed, client, version]).exponential()


def bits_per_s(power, channel):
    return BAND_HZ * np.log2(1 + power * channel / NOISE_W)


class Cell(flame.SystemModel):
    """One client sends at a time. Without controls, devices use their top frequency and power."""

    def apply(self, jobs):
        for job in jobs:
            hz, power = job.controls.get("hz", TOP_HZ), job.controls.get("power", TOP_W)
            job.work_s *= TOP_HZ / hz
            job.up_mbit = bits_per_s(power, gain(job.seed, job.client, job.version)) / 1e6
            job.watts.update(computing=KAPPA * hz**3, sending=power)
        for job in sorted(jobs, key=lambda job: job.ready_s):
            if not job.is_question:
                self.book(job)

    def book(self, job):
        """Give a job the first gap on the channel that is long enough."""
        booked = [(begin, end) for begin, end in job.shared.get("turns", []) if end > job.time_s]
        start, length = job.ready_s, 8e-6 * job.up_bytes / job.up_mbit
        for begin, end in sorted(booked):
            if start + length > begin:
                start = max(start, end)
        job.send_at_s, job.shared["turns"] = start, [*booked, (start, start + length)]


class Frugal(flame.Algorithm):
    """FedAvg that minimizes joules + `price` * seconds, for computing and for each upload."""

    price: float = 0.5

    def send(self, server, client):
        cycles = {each: TOP_HZ * server.cost(each).work_s for each in server.cohort}
        # All end at the time T that minimizes the sum of kappa C^3 / T^2, plus price * T.
        best_s = (2 * KAPPA * sum(each**3 for each in cycles.values()) / self.price) ** (1 / 3)
        hz = cycles[client] / max(best_s, max(cycles.values()) / TOP_HZ)
        powers = np.linspace(0.01, TOP_W, 100)
        rates = bits_per_s(powers, gain(server.seed, client, server.version))
        power = powers[np.argmin((powers + self.price) / rates)]
        return flame.Message(server.weights, controls={"hz": hz, "power": power})


SETTINGS = {
    "task": Digits(),
    "system_model": Cell(watts={"computing": 0.8, "sending": 1, "receiving": 0, "waiting": 0.01}),
    "delays": {"values": [0.02, 0.04, 0.08]},  # of a step at the top frequency
    "clients": 12,
    "clients_per_round": 4,
    "select": {"type": "random", "every": "commit"},  # so all arms train the same models
    "stop": {"rounds": 12},
}


def main():
    from matplotlib.figure import Figure

    methods = {"FedAvg": flame.FedAvg(lr=0.2, steps=10)}
    for price in (5, 1, 0.3, 0.1):
        methods[f"Frugal, {price} J/s"] = Frugal(lr=0.2, steps=10, price=price)
    figure = Figure(figsize=(5.5, 3.4), layout="constrained")
    axes = figure.subplots()
    for name, method in methods.items():
        curve = flame.run(flame.Condition(method=method, **SETTINGS)).curve()
        seconds, joules, score = curve["time", "energy", "score"].row(-1)
        print(f"{name:16} {seconds:5.1f} s {joules:5.1f} J   accuracy {score:.3f}")
        axes.plot([0, *curve["time"]], [0, *curve["energy"]], "o-", markevery=[-1], label=name)
    axes.set(xlabel="simulated time (s)", ylabel="energy of all clients (J)", xlim=0, ylim=0)
    axes.legend(frameon=False)
    figure.savefig("wireless.png", dpi=120)


if __name__ == "__main__":
    main()
