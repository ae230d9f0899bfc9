"""BLAKE2b (RFC 7693) for many texts at once, each of one block and with a digest of 8 bytes."""

import numpy as np
from numpy.typing import NDArray

from flame.tensors.numba_cache import compiled

LANES = 64
"""So many texts are hashed side by side, which lets the processor use its vector registers."""
IV = np.frombuffer(
    bytes.fromhex(
        "6a09e667f3bcc908 bb67ae8584caa73b 3c6ef372fe94f82b a54ff53a5f1d36f1"
        "510e527fade682d1 9b05688c2b3e6c1f 1f83d9abfb41bd6b 5be0cd19137e2179"
    ),
    ">u8",
).astype(np.uint64)
FIRST_WORD = IV[0] ^ np.uint64(0x01010008)
"""The first word of the state has the parameters: fanout 1, depth 1, no key, and 8 bytes."""
SIGMA = (
    "0123456789abcdef ea489fd61c02b753 b8c052fdae367194 7931dcbe265a40f8 905724afe1bc683d "
    "2c6a0b834d75fe19 c51fed4a0763928b db7ec13950f4862a 6fe9b308c2d714a5 a2847615fb9e3cd0"
)
"""For each of ten rounds, the order in which it takes the words of the block."""
MIXED = "048c 159d 26ae 37bf 05af 16bc 278d 349e"
"""For each step of a round, the four words of the state that it mixes."""
_SIGMA, _MIXED = (
    np.array([[int(digit, 16) for digit in row] for row in table.split()])
    for table in (SIGMA, MIXED)
)

Bytes = NDArray[np.uint8]


def _hash_each(prefix: Bytes, texts: Bytes, found: NDArray[np.uint64]) -> None:
    """Hash the prefix with each row of `texts`, without the zeros at its end."""
    v, m = np.empty((16, LANES), np.uint64), np.empty((16, LANES), np.uint64)
    begun = np.zeros(16, np.uint64)
    for at, byte in enumerate(prefix):
        begun[at // 8] |= np.uint64(byte) << at % 8 * 8
    for first in range(0, len(texts), LANES):
        for word in range(16):
            v[word, :], m[word, :] = IV[word % 8], begun[word]
        v[0, :], v[14, :] = FIRST_WORD, ~IV[6]
        count = min(LANES, len(texts) - first)
        for i in range(count):
            length = len(prefix)
            for column in range(texts.shape[1]):
                if texts[first + i, column]:
                    place = len(prefix) + column
                    m[place // 8, i] |= np.uint64(texts[first + i, column]) << place % 8 * 8
                    length = place + 1
            v[12, i] ^= np.uint64(length)
        for step in range(12 * 8):
            mixed, order = _MIXED[step % 8], _SIGMA[step // 8 % 10]
            va, vb, vc, vd = v[mixed[0]], v[mixed[1]], v[mixed[2]], v[mixed[3]]
            x, y = m[order[step % 8 * 2]], m[order[step % 8 * 2 + 1]]
            for i in range(count):
                a = va[i] + vb[i] + x[i]
                d = (vd[i] ^ a) >> 32 | (vd[i] ^ a) << 32
                c = vc[i] + d
                b = (vb[i] ^ c) >> 24 | (vb[i] ^ c) << 40
                a = a + b + y[i]
                d = (d ^ a) >> 16 | (d ^ a) << 48
                c = c + d
                va[i], vb[i], vc[i], vd[i] = a, (b ^ c) >> 63 | (b ^ c) << 1, c, d
        for i in range(count):
            found[first + i] = FIRST_WORD ^ v[0, i] ^ v[8, i]


_BYTES = "Array(u1, {}, 'C', readonly=True)"
hash_each = compiled(_hash_each, f"void({_BYTES.format(1)}, {_BYTES.format(2)}, u8[::1])")
