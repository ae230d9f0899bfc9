"""Keeps the frame of one kind of record in memory, compressed if it is long.

Telemetry is repetitive, so compressed Parquet takes about a twentieth of the memory. Rows are
packed in pieces, and unpacked when they are needed, with only the requested columns.
"""

from functools import cache
from io import BytesIO

import polars as pl

PIECE_BYTES = 4 << 20
"""Size at which rows are packed."""
MOST_CHUNKS = 32
"""A slow run has thousands of tiny blocks, and each operation on a frame visits all its chunks."""


class FrameCache:
    """The rows of one kind, in order."""

    def __init__(self, schema: dict[str, pl.DataType]) -> None:
        self._packed: list[bytes] = []
        self._open = _empty(tuple(schema.items()))

    def put(self, frame: pl.DataFrame) -> None:
        """Add rows with the columns of the schema."""
        self._open = pl.concat([self._open, frame]) if self._open.height else frame
        if self._open.estimated_size() >= PIECE_BYTES:
            self._packed.append(_pack(self._open))
            self._open = self._open.clear()
        elif self._open.n_chunks() > MOST_CHUNKS:
            self._open = self._open.rechunk()

    def take(self, *names: str) -> pl.DataFrame:
        """Return all rows, with the named columns or with all."""
        columns = list(names) or self._open.columns
        pieces = [
            pl.read_parquet(piece, columns=columns, glob=False).select(columns)
            for piece in self._packed
        ]
        rest = self._open[columns] if names else self._open.clone()  # `select` would start a query
        return pl.concat([*pieces, rest]) if pieces else rest


@cache
def _empty(schema: tuple[tuple[str, pl.DataType], ...]) -> pl.DataFrame:
    return pl.DataFrame(schema=schema)


def _pack(frame: pl.DataFrame) -> bytes:
    into = BytesIO()
    frame.write_parquet(into, compression="lz4", statistics=False)
    return into.getvalue()
