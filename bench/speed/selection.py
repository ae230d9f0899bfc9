"""Measures what each selector costs among few and among many clients, also where times vary.

    python -m bench.speed.selection [SELECTOR ...] [--clients FEW MANY] [--updates N]

The model is tiny. A cell has the CPU milliseconds for an update, with few clients and with
many: that of a whole run, less that of a run of one round. `all` and `oracle` are left out, since
they use every client by definition.
"""

import warnings
from argparse import ArgumentParser, RawDescriptionHelpFormatter
from pathlib import Path
from tempfile import TemporaryDirectory
from time import process_time
from typing import Any

import flame

GOAL = 10
AT_EACH_UPDATE = ["random", "fedbuff", "async_oort"]
IN_ROUNDS = ["oort", "refl", "feddance", "power_of_choice", "with_replacement", "poisson"]


class Jitter(flame.SystemModel):
    def apply(self, jobs: Any) -> None:
        for job in jobs:
            job.work_s *= job.rng.exponential()


def variations(folder: Path) -> dict[str, dict[str, Any]]:
    """Return the settings of each column."""
    (folder / "link").write_text("0 1\n5 4\n10 2\n")
    return {
        "steady": {},
        "speeds": {"speed_variation": {"sd": 0.3}},
        "link traces": {"network": {"up_trace": str(folder / "link")}},
        "system model": {"system_model": Jitter()},
    }


def cpu_s(selector: str, clients: int, updates: int, settings: dict[str, Any]) -> float:
    rate = {"rate": GOAL / clients} if selector == "poisson" else {}
    condition = flame.Condition(
        baseline="fedbuff" if selector in AT_EACH_UPDATE else "fedavg",
        task={"type": "toy", "features": 2, "classes": 2, "samples": 8},
        method={"steps": 1},
        select={"type": selector} | rate,
        clients=clients,
        goal=GOAL,
        delays={"lognormal": {}},
        eval={"every": 0},
        stop={"accepts": updates},
        **settings,
    )
    with TemporaryDirectory() as runs:
        began = process_time()
        run = flame.run(condition, runs=runs)
        assert run.verdict == "COMPLETED", run.reason
        return process_time() - began


def update_ms(selector: str, clients: int, updates: int, settings: dict[str, Any]) -> float:
    short, whole = (cpu_s(selector, clients, n, settings) for n in (GOAL, GOAL + updates))
    return 1e3 * (whole - short) / updates


def main() -> None:
    parser = ArgumentParser(description=__doc__, formatter_class=RawDescriptionHelpFormatter)
    parser.add_argument("selectors", nargs="*", default=[*AT_EACH_UPDATE, *IN_ROUNDS])
    parser.add_argument("--clients", type=int, nargs=2, default=[100, 5_000])
    parser.add_argument("--updates", type=int, default=600)
    given = parser.parse_args()
    warnings.simplefilter("ignore")
    cpu_s("random", GOAL, GOAL, {})  # which imports everything
    with TemporaryDirectory() as folder:
        columns = variations(Path(folder))
        print(" " * 16, *(f"{name:>14}" for name in columns))
        for selector in given.selectors:
            print(f"{selector:16}", end="")
            for settings in columns.values():
                few, many = (update_ms(selector, n, given.updates, settings) for n in given.clients)
                print(f"{few:9.1f}{many:6.1f}", end="", flush=True)
            print()


if __name__ == "__main__":
    main()
