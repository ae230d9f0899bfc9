"""The arithmetic of `int16_product`, which numba compiles.

Each row is rounded to multiples of a step of its own. The step is so large that the integers have a
norm below 2^15.5, so by the Cauchy-Schwarz inequality no sum leaves 32 bits. Sums are therefore
exact, and the result for a row doesn't depend on the other rows.
"""

import numpy as np

from flame.tasks.kernels.register_tiles import Array, add_pair_products, compiled, read, write

X_PANEL, W_PANEL = 5, 16
"""The rows of x and of W that are multiplied at once. All their sums must fit into registers."""
CACHED = 4 * W_PANEL
"""So many rows of W stay in the cache while all of x passes."""
LARGEST_NORM, LARGEST, SMALLEST_STEP = 46340.0, 32767, float(np.finfo(np.float32).tiny)


def _round_rows(x: Array, integers: Array, steps: Array) -> None:
    """Overwrite zeros. A row with a value that isn't finite gets the step NaN."""
    width = x.shape[1]
    for row in range(len(x)):
        values, rounded = x[row], integers[row]
        # Without their sign, floats have the order of their bits, which is faster to compare.
        bits, most = values.view(np.int32), np.int32(0)
        squares = 0.0
        for at in range(width):
            squares += np.float64(values[at]) ** 2
            most = max(most, np.int32(bits[at] & 0x7FFFFFFF))
        # Rounding can add a half to every value.
        step = np.float32(np.sqrt(squares) / (LARGEST_NORM - np.sqrt(width) / 2))
        step = max(step, np.int32(most).view(np.float32) / np.float32(LARGEST))
        if not np.isfinite(squares):
            steps[row] = np.nan
        elif step >= SMALLEST_STEP:
            steps[row] = step
            for at in range(width):
                rounded[at] = np.int32(np.rint(values[at] / step))


def _multiply(x: Array, x_steps: Array, w: Array, w_steps: Array, bias: Array, y: Array) -> None:
    """x: (rows, pairs). w: (panels, pairs, W_PANEL). An element holds two integers."""
    pairs, zeros = x.shape[1], np.zeros(W_PANEL, np.float32)
    found = np.empty((X_PANEL, W_PANEL), np.int32)
    for first in range(0, len(bias), CACHED):
        for top in range(0, len(x), X_PANEL):
            for left in range(first, min(len(bias), first + CACHED), W_PANEL):
                sums = read(zeros, 0, 0, X_PANEL, W_PANEL)
                for at in range(pairs):
                    of_x = read(x, top * pairs + at, pairs, X_PANEL, 1)
                    of_w = read(w, left * pairs + at * W_PANEL, 0, 1, W_PANEL)
                    sums = add_pair_products(sums, of_x, of_w)
                write(found, 0, W_PANEL, sums)
                steps, shifts = w_steps[left:], bias[left:]
                for row in range(X_PANEL):
                    into, step = y[top + row, left:], x_steps[top + row]
                    for at in range(W_PANEL):
                        into[at] = np.float32(found[row, at]) * steps[at] * step + shifts[at]


# `reassoc` lets the squares be summed in several lanes.
round_rows = compiled(_round_rows, "f4[:, ::1], i2[:, ::1], f4[::1]", fastmath={"reassoc"})
multiply = compiled(_multiply, "i4[:, ::1], f4[::1], i4[:, :, ::1], f4[::1], f4[::1], f4[:, ::1]")
