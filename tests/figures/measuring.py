"""Finds texts that overlap or are cut off, without flame's own geometry.

It notes each line of text that the renderer is given, as a rectangle that turns with it.
"""

from itertools import combinations

import numpy as np
from matplotlib.backends.backend_agg import RendererAgg

from flame.figures.styles import styled

DPI = 300


class Noting(RendererAgg):
    def __init__(self, width, height):
        super().__init__(width, height, DPI)
        self.lines = []

    def draw_text(self, gc, x, y, s, prop, angle, ismath=False, mtext=None):
        width, height, descent = self.get_text_width_height_descent(s, prop, ismath)
        top, turn = height - descent, np.radians(angle)
        corners = np.array([(0, -descent), (width, -descent), (width, top), (0, top)])
        turned = corners @ [(np.cos(turn), np.sin(turn)), (-np.sin(turn), np.cos(turn))]
        self.lines.append((s, prop.get_size_in_points(), turned + np.array([x, self.height - y])))


def printed(figure, style=None):
    """Return each line of text with its size and its corners."""
    figure.set_dpi(DPI)
    renderer = Noting(*figure.bbox.size)
    with styled(style):
        figure.draw(renderer)
    return [line for line in renderer.lines if line[0].strip()]


def are_apart(one, other):
    """Two rectangles are, if their shadows on one of their edges are."""
    edges = [*np.diff(one[:3], axis=0), *np.diff(other[:3], axis=0)]
    shadows = ((one @ edge, other @ edge) for edge in edges)
    return any(a.max() <= b.min() or b.max() <= a.min() for a, b in shadows)


def faults(figure, style=None):
    """Return what is under 7 points, cut off, or over another text."""
    lines = printed(figure, style)
    found = [f"small: {text}" for text, size, _ in lines if size < 7]
    found += [f"cut: {text}" for text, _, box in lines if figure.bbox.count_contains(box) < 4]
    pairs = combinations(lines, 2)
    return found + [f"{a[0]} / {b[0]}" for a, b in pairs if not are_apart(a[2], b[2])]
