"""Prints what each seed of the study in README.md needed to reach an accuracy of 0.8."""

import flame


def cell(run, cost, unit):
    reached = run[f"{cost}_to_target"]
    return "-" if reached is None else f"{float(f'{reached / unit:.3g}'):g}"


if __name__ == "__main__":
    finals = flame.open_runs("runs").finals(target=0.8).sort("baseline", "seed")
    print("| baseline | seconds | MB of traffic | kJ | MB of memory |\n|---|---|---|---|---|")
    for (baseline,), seeds in finals.group_by("baseline", maintain_order=True):
        runs = seeds.to_dicts()
        costs = ("time", 1), ("traffic", 1e6), ("energy", 1e3)
        cells = [", ".join(cell(run, *cost) for run in runs) for cost in costs]
        memory = f"{seeds['memory_to_target'].max() / 1e6:.0f}"
        print("|", " | ".join([baseline, *cells, memory]), "|")
