/* A hash for each of many clients, and that of a large model, with the bits of hashlib (see client_draws.py). */

#include <stddef.h>
#include <stdint.h>
#include <string.h>

/* BLAKE2b (RFC 7693) of one block, with a digest of 8 bytes, for several texts at once */

#define LANES 4
#define BLOCK 128
typedef uint64_t Lanes __attribute__((vector_size(8 * LANES)));

static const uint64_t FIRST[8] = {
    0x6a09e667f3bcc908, 0xbb67ae8584caa73b, 0x3c6ef372fe94f82b, 0xa54ff53a5f1d36f1,
    0x510e527fade682d1, 0x9b05688c2b3e6c1f, 0x1f83d9abfb41bd6b, 0x5be0cd19137e2179};
static const uint8_t ORDER[10][16] = {
    {0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15},
    {14, 10, 4, 8, 9, 15, 13, 6, 1, 12, 0, 2, 11, 7, 5, 3},
    {11, 8, 12, 0, 5, 2, 15, 13, 10, 14, 3, 6, 7, 1, 9, 4},
    {7, 9, 3, 1, 13, 12, 11, 14, 2, 6, 5, 10, 4, 0, 15, 8},
    {9, 0, 5, 7, 2, 4, 10, 15, 14, 1, 11, 12, 6, 8, 3, 13},
    {2, 12, 6, 10, 0, 11, 8, 3, 4, 13, 7, 5, 15, 14, 1, 9},
    {12, 5, 1, 15, 14, 13, 4, 10, 0, 7, 6, 3, 9, 2, 8, 11},
    {13, 11, 7, 14, 12, 1, 3, 9, 5, 0, 15, 4, 8, 6, 2, 10},
    {6, 15, 14, 9, 11, 3, 0, 8, 12, 2, 13, 7, 1, 4, 10, 5},
    {10, 2, 8, 4, 7, 6, 1, 5, 15, 11, 9, 14, 3, 12, 13, 0}};
/* Fanout 1, depth 1, no key, 8 bytes. */
#define PARAMETERS 0x01010008

#define TURN(x, bits) ((x) >> (bits) | (x) << (64 - (bits)))
#define HALF_MIX(a, b, c, d, word, first, second) \
    v[a] += v[b] + (word), v[d] = TURN(v[d] ^ v[a], first), \
    v[c] += v[d], v[b] = TURN(v[b] ^ v[c], second)
#define MIX(round, step, a, b, c, d) \
    HALF_MIX(a, b, c, d, words[ORDER[round][2 * step]], 32, 24), \
    HALF_MIX(a, b, c, d, words[ORDER[round][2 * step + 1]], 16, 63)
#define ROUND(r) \
    MIX(r, 0, 0, 4, 8, 12), MIX(r, 1, 1, 5, 9, 13), MIX(r, 2, 2, 6, 10, 14), \
    MIX(r, 3, 3, 7, 11, 15), MIX(r, 4, 0, 5, 10, 15), MIX(r, 5, 1, 6, 11, 12), \
    MIX(r, 6, 2, 7, 8, 13), MIX(r, 7, 3, 4, 9, 14)

static void compress(const Lanes *words, const Lanes *length, Lanes *digest) {
    Lanes v[16];
    for (int at = 0; at < 16; at++) v[at] = (Lanes){0} + FIRST[at % 8];
    v[0] ^= PARAMETERS, v[12] ^= *length, v[14] = ~v[14];
    ROUND(0), ROUND(1), ROUND(2), ROUND(3), ROUND(4), ROUND(5);
    ROUND(6), ROUND(7), ROUND(8), ROUND(9), ROUND(0), ROUND(1);
    *digest = v[0] ^ v[8] ^ (FIRST[0] ^ PARAMETERS);
}

/* texts: `count` rows of `width` bytes, filled up with zeros. start + width <= BLOCK. */
void hash_each(const char *prefix, size_t start, const uint8_t *texts, size_t width, size_t count,
               uint64_t *found) {
    uint64_t block[BLOCK / 8] = {0};
    memcpy(block, prefix, start);
    for (size_t first = 0; first < count; first += LANES) {
        Lanes words[BLOCK / 8], length = (Lanes){0} + start, digest;
        for (int word = 0; word < BLOCK / 8; word++) words[word] = (Lanes){0} + block[word];
        size_t lanes = count - first < LANES ? count - first : LANES;
        for (size_t at = 0; at < width; at++) {
            Lanes bytes = {0};
            for (size_t lane = 0; lane < LANES; lane++)
                bytes[lane] = texts[(first + (lane < lanes ? lane : 0)) * width + at];
            words[(start + at) / 8] |= bytes << 8 * ((start + at) % 8);
            length += (bytes + 255) >> 8;
        }
        compress(words, &length, &digest);
        for (size_t lane = 0; lane < lanes; lane++)
            found[first + lane] = __builtin_bswap64(digest[lane]);
    }
}

/* The same for one long text, with a digest of 16 bytes */

static void add_block(uint64_t *state, const uint8_t *block, uint64_t length, int is_last) {
    uint64_t words[BLOCK / 8], v[16];
    memcpy(words, block, BLOCK);
    for (int at = 0; at < 8; at++) v[at] = state[at], v[at + 8] = FIRST[at];
    v[12] ^= length, v[14] ^= -(uint64_t)is_last;
    ROUND(0), ROUND(1), ROUND(2), ROUND(3), ROUND(4), ROUND(5);
    ROUND(6), ROUND(7), ROUND(8), ROUND(9), ROUND(0), ROUND(1);
    for (int at = 0; at < 8; at++) state[at] ^= v[at] ^ v[at + 8];
}

/* The text is `first`, a whole block, and then `rest`, which isn't empty. */
void hash_long(const uint8_t *first, const uint8_t *rest, size_t size, uint8_t *found) {
    uint64_t state[8];
    uint8_t last[BLOCK] = {0};
    memcpy(state, FIRST, sizeof state);
    state[0] ^= PARAMETERS + 8;
    add_block(state, first, BLOCK, 0);
    size_t at = 0;
    for (; at + BLOCK < size; at += BLOCK) add_block(state, rest + at, at + 2 * BLOCK, 0);
    memcpy(last, rest + at, size - at);
    add_block(state, last, BLOCK + size, 1);
    memcpy(found, state, 16);
}
