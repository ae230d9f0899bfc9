"""Checks that no text of a crowded figure is under 7 points, cut off, or over another.

    python -m bench.faults.crowded_figures [CASE...]

Each family gets 2 and 8 arms with names of 30 letters in a column, and 4 arms with names of 12
letters in a row of three. The texts are measured where the renderer prints them. It takes a few
minutes.
"""

import sys
from collections.abc import Iterator
from itertools import product
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.figures.crowded import CASES, WORDS, file_of, numbered, run_study
from tests.figures.measuring import faults
from tests.figures.reading import drawn

ONE_WORD = "WideMomentumAdaptiveAveraging_"
WITH_ONE_WORD = ("learning", "bars", "ablation", "bytes")
"""A name without spaces is tried in a legend, under bars, and beside them."""


def crowds(case: str) -> Iterator[tuple[list[str], list[str]]]:
    """Yield the names of arms, and the further panels of a row."""
    kinds = [WORDS, ONE_WORD] if case in WITH_ONE_WORD else [WORDS]
    for name, count in product(kinds, [4] if case == "ablation" else [2, 8]):
        yield numbered(name, 30, count), []
    for name in kinds if case not in ("below", "map") else ():  # these have two pairs of axes
        yield numbered(name, 12, 4), [case, case]


def main(cases: list[str]) -> int:
    """Print what is wrong with each figure. Returns 1 if anything is."""
    fits = []
    with TemporaryDirectory() as folder:
        run_study(Path(folder), arms=8)
        for case in cases:
            for names, panels in crowds(case):
                picture = drawn(file_of(Path(folder), case, names, panels), "one")
                width, height = picture.figure.get_size_inches()
                wrong = [*faults(picture.figure), *picture.misfits]
                wrong += ["another width"] * int(width != (7 if panels else 3.3))
                what = f"{case}, {len(names)} like `{names[0]}`, {width:g} x {height:.2f} inches"
                print(f"{what}: {'; '.join(wrong) or 'fits'}", flush=True)
                fits.append(not wrong)
    print(f"{sum(fits)} of {len(fits)} figures fit")
    return int(not all(fits))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:] or [*CASES]))
