"""Payload `replay`: sends the commits since the client's version instead of weights.

    theta_{t+1} = server_opt(theta_t, G),   G = sum omega_i delta_i / n

Each delta_i is recomputed from (seed, scalars, choice). The client repeats the server's steps with
the same functions in the same order, so it gets the same bits. With `up: seeds` no vector is sent
except the first weights. The payload includes a digest of the last theta, so a processor that
computes other bits is detected.

Format, per commit: at (versions, 5) int32 (progress before it), counts (versions,) int32; per
upload in canonical order: seeds (n,) int64, rates (n,) float64, and its numbers, concatenated:
scalars (sum k,) in theta's dtype, choice (sum c,) uint8. If k differs between uploads, scalars_of
(n,) int32 has each one's length. choice_of does the same for c, which differs if the shares of a
`split` of `guided` have different numbers of tensors.

This payload needs `wire_dtype: f32`, `aggregate: mean` and a server step without state. A client
gets full weights if it has missed over 31 commits, or would have to draw over 60 million numbers.
"""

from collections import OrderedDict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import ClassVar, Literal

import numpy as np
from numpy.typing import NDArray

from flame.core.messages import Payload
from flame.core.progress import Progress
from flame.core.tensor import Tensor
from flame.methods.forward_gradient.perturb import PerturbRule, rebuilt
from flame.methods.forward_gradient.perturb.rule import Choice, choice_of
from flame.policies.payload import DownRule, MergedUpload, Shelf, Terms
from flame.policies.server_opt import StepView, stateless
from flame.vectors import array, ordered_sum, tensor, vector, weighted_mean

Numbers = NDArray[np.generic]

KEPT = 31
"""Number of commits that are kept; clients with an older version are sent full weights."""
HEADER = 64
"""Approximate overhead in bytes per tensor: its name, dtype and shape in the message header."""
DRAWN = 60_000_000
"""Limit on the random numbers for replaying one payload. A core draws about 3 x 10^7 a second, so 2
s.

A worker sends no heartbeat while a client replays, and is killed after `limits.grace_s` (15 s)
without one. So the limit must stay far below that, even on a slow or shared core.
"""


@dataclass(frozen=True, slots=True)
class LoggedUpload:
    """One upload of a commit. seed: of its probes; rate: omega."""

    seed: int
    rate: float
    scalars: Tensor
    choice: Choice


@dataclass(frozen=True, slots=True)
class Commit:
    """One commit. at: (round, bin, iteration, model_version, cycle) before it."""

    at: tuple[int, int, int, int, int]
    uploads: tuple[LoggedUpload, ...]


class Replay(DownRule):
    """Sends `none` or `replay`; or `full`, if the commits aren't kept, take too long, or are
    larger.
    """

    keeps: ClassVar[int] = KEPT
    type: Literal["replay"] = "replay"

    def payload(self, held: int | None, shelf: Shelf) -> Payload:
        if held == shelf.version:
            return Payload("none")
        full, noted = shelf.full(), None if held is None else shelf.notes(held)
        if noted is None or sum(drawn for _, drawn in noted) > DRAWN:
            return full
        log = Payload(
            "replay", pack_commits([commit for commit, _ in noted], full.tensors["theta"]), held
        )
        return log if _length(log) < _length(full) else full

    def note(
        self, at: Progress, uploads: Sequence[MergedUpload], terms: Terms
    ) -> tuple[Commit, int]:
        """Return the commit, and the number of random numbers needed to replay it."""
        logged = tuple(
            LoggedUpload(each.seed, each.rate, tensor(each.sent["scalars"]), choice_of(each.sent))
            for each in uploads
        )
        commit = Commit((at.round, at.bin, at.iteration, at.model_version, at.cycle), logged)
        return commit, len(logged) * terms.method.perturb.random_count(terms.layout)

    def follow(
        self, held: Mapping[str, Tensor], payload: Payload, at: tuple[int, int], terms: Terms
    ) -> dict[str, Tensor]:
        """Replay the commits.

        Raises ValueError if the result isn't the server's weights.
        """
        commits, digest = read(payload.tensors)
        theta, direction = held["theta"], held["theta"]
        for commit in commits:
            theta, direction = _STEPS.take(theta, commit, terms)
        if theta.digest != digest:
            raise ValueError(
                f"replaying {len(commits)} commits gave weights {theta.digest}, the server has"
                f" {digest}; this machine rounds differently from the server's: use"
                " `payload.down: once_per_version`"
            )
        return {"theta": theta} | (
            {"u": direction} if terms.method.perturb.wants_direction(*at) else {}
        )

    def misfit(self, terms: Terms, wire_dtype: str) -> str | None:
        """Check the requirements: scalars as uploads, exact weights, and a stateless server
        optimizer.
        """
        if getattr(terms.method, "up", None) != "seeds":
            return (
                "`payload.down: replay` needs uploads that only `method: {type:"
                " forward_gradient, up: seeds}` sends; use it, or `payload.down: once_per_version`"
            )
        if wire_dtype != "f32":
            return (
                "`payload.down: replay` needs exact weights, but `payload.wire_dtype:"
                f" {wire_dtype}` rounds them; use `f32`"
            )
        if not stateless(terms.server_opt):
            return (
                "`payload.down: replay` repeats the server's steps, but `server_opt:"
                f" {terms.server_opt.type}` has a state that clients don't have; use `sgd`,"
                " `trust_ratio` without `momentum` or a `clip` before one of them, or"
                " `payload.down: once_per_version`"
            )
        return None


def _length(payload: Payload) -> int:
    """Return the approximate size in bytes, the same on every machine."""
    return sum(tensor.nbytes + HEADER for tensor in payload.tensors.values())


class _StepCache:
    """Replayed commits, shared by all clients of this process."""

    def __init__(self) -> None:
        self._steps: OrderedDict[tuple[Tensor, Commit, Terms], tuple[Tensor, Tensor]] = (
            OrderedDict()
        )
        self._drawn = 0

    def take(self, theta: Tensor, commit: Commit, terms: Terms) -> tuple[Tensor, Tensor]:
        """Return theta and the sum of the uploads after a commit."""
        step = theta, commit, terms
        taken = self._steps.get(step)
        if taken is None:
            taken = self._steps[step] = _step(theta, commit, terms)
            self._drawn += self._cost(step)
        self._steps.move_to_end(step)
        while len(self._steps) > 1 and (self._drawn > DRAWN or len(self._steps) > KEPT + 1):
            self._drawn -= self._cost(self._steps.popitem(last=False)[0])
        return taken

    @staticmethod
    def _cost(step: tuple[Tensor, Commit, Terms]) -> int:
        _, commit, terms = step
        return len(commit.uploads) * int(terms.method.perturb.random_count(terms.layout))


_STEPS = _StepCache()


def _step(theta: Tensor, commit: Commit, terms: Terms) -> tuple[Tensor, Tensor]:
    perturb: PerturbRule = terms.method.perturb
    deltas = [
        rebuilt(perturb, each.seed, terms.layout, vector(each.scalars), each.choice)
        for each in commit.uploads
    ]
    aggregate = weighted_mean(deltas, [each.rate for each in commit.uploads])
    view = StepView(Progress(*commit.at), len(deltas), perturb.effective_probes)
    moved, _ = terms.server_opt.step(vector(theta), aggregate, view, None)
    return tensor(moved), tensor(ordered_sum(deltas).astype(terms.layout.dtype))


# ---- format


def pack_commits(commits: Sequence[Commit], theta: Tensor) -> dict[str, Tensor]:
    """Return the commits, and the digest of the resulting theta, as tensors."""
    uploads = [each for commit in commits for each in commit.uploads]
    return {
        "at": tensor(np.array([commit.at for commit in commits], np.int32)),
        "counts": tensor(np.array([len(commit.uploads) for commit in commits], np.int32)),
        "seeds": tensor(np.array([each.seed for each in uploads], np.uint64).view(np.int64)),
        "rates": tensor(np.array([each.rate for each in uploads], np.float64)),
        "digest": tensor(np.frombuffer(bytes.fromhex(theta.digest), np.uint8)),
        **_flat("scalars", [vector(each.scalars) for each in uploads]),
        **(
            _flat("choice", [np.array(each.choice, np.uint8) for each in uploads])
            if any(each.choice for each in uploads)
            else {}
        ),
    }


def _flat(name: str, pieces: Sequence[Numbers]) -> dict[str, Tensor]:
    lengths = [len(piece) for piece in pieces]
    sizes = {} if len(set(lengths)) == 1 else {f"{name}_of": tensor(np.array(lengths, np.int32))}
    return {name: tensor(np.concatenate(pieces))} | sizes


def read(parts: Mapping[str, Tensor]) -> tuple[list[Commit], str]:
    """Return the commits and the digest from `pack_commits`."""
    uploads, places = _uploads(parts), array(parts["at"]).tolist()
    counts = array(parts["counts"]).tolist()
    commits = [
        Commit(tuple(at), tuple(next(uploads) for _ in range(count)))
        for at, count in zip(places, counts, strict=True)
    ]
    return commits, bytes(parts["digest"].data).hex()


def _uploads(parts: Mapping[str, Tensor]) -> Iterator[LoggedUpload]:
    seeds = array(parts["seeds"]).view(np.uint64).tolist()
    rates, scalars = array(parts["rates"]).tolist(), _pieces("scalars", parts, len(seeds))
    choices = (
        [piece.tolist() for piece in _pieces("choice", parts, len(seeds))]
        if "choice" in parts
        else [()] * len(seeds)
    )
    for seed, rate, slopes, choice in zip(seeds, rates, scalars, choices, strict=True):
        yield LoggedUpload(seed, rate, tensor(slopes), tuple(choice))


def _pieces(name: str, parts: Mapping[str, Tensor], count: int) -> list[Numbers]:
    """Undo `_flat`."""
    numbers, lengths = array(parts[name]), parts.get(f"{name}_of")
    return np.split(numbers, count if lengths is None else np.cumsum(array(lengths))[:-1])
