/* Sums over long vectors of float32, with the bits of NumPy (see vector_loops.py). */

#include <stddef.h>

/* A fused product would round once where NumPy rounds twice. GCC has none under -std=c99. */
#pragma STDC FP_CONTRACT OFF

/* A tensor within a message may begin at any byte. */
typedef float Single __attribute__((aligned(1)));

/* All vectors are added to so many sums at a time. */
#define TILE 128
/* A single vector is asked for so many values before they are read. */
#define AHEAD 1024

/* (first + weights[0] vectors[0] + ...) / divisor. Without `first` it begins at 0. */
typedef struct {
    const double *first;
    const Single **vectors;
    const double *weights;
    size_t count;
    double divisor;
} Sum;

static size_t tile_from(size_t at, size_t stop) { return stop - at < TILE ? stop - at : TILE; }

/* `count` is a constant, so that the compiler unrolls the inner loop. */
static inline void add(double *restrict tile, const Sum *sum, size_t first, int count, size_t at,
                       size_t size) {
    for (size_t i = 0; i < size; i++)
        for (int each = 0; each < count; each++)
            tile[i] += sum->vectors[first + each][at + i] * sum->weights[first + each];
}

static void fill(double *restrict tile, const Sum *sum, size_t at, size_t size) {
    for (size_t i = 0; i < size; i++) tile[i] = sum->first ? sum->first[at + i] : 0;
    /* Memory serves several vectors at once faster than one after the other. */
    for (size_t first = 0; first < sum->count; first += 4) switch (sum->count - first) {
            case 1: add(tile, sum, first, 1, at, size); break;
            case 2: add(tile, sum, first, 2, at, size); break;
            case 3: add(tile, sum, first, 3, at, size); break;
            default: add(tile, sum, first, 4, at, size);
        }
    double divisor = sum->divisor;
    if (divisor != 1)
        for (size_t i = 0; i < size; i++) tile[i] /= divisor;
}

/* NumPy's pairwise sum: halves that are multiples of 8, down to 128 values in 8 running sums. */
#define PAIRWISE_SQUARES(name, Value) \
    static double name(const Value *values, size_t size) { \
        size_t half = size / 16 * 8, at = 0; \
        if (size > 128) return name(values, half) + name(values + half, size - half); \
        for (int i = 0; i < 128; i += 16) __builtin_prefetch(values + AHEAD + i); \
        double r[8] = {0}; \
        for (; at + 8 <= size; at += 8) \
            for (int i = 0; i < 8; i++) r[i] += (double)values[at + i] * values[at + i]; \
        double sum = ((r[0] + r[1]) + (r[2] + r[3])) + ((r[4] + r[5]) + (r[6] + r[7])); \
        for (; at < size; at++) sum += (double)values[at] * values[at]; \
        return sum; \
    }
PAIRWISE_SQUARES(squares_of_singles, Single)
PAIRWISE_SQUARES(squares_of_doubles, double)

double squares(const Single *values, size_t start, size_t stop) {
    return squares_of_singles(values + start, stop - start);
}

double squares_of_gap(const Sum *one, const Sum *other, size_t start, size_t stop) {
    size_t size = stop - start, middle = start + size / 16 * 8;
    if (size > TILE)
        return squares_of_gap(one, other, start, middle) + squares_of_gap(one, other, middle, stop);
    double gap[TILE], tile[TILE];
    fill(gap, one, start, size), fill(tile, other, start, size);
    for (size_t i = 0; i < size; i++) gap[i] -= tile[i];
    return squares_of_doubles(gap, size);
}

void store_rounded(const Sum *sum, float *result, size_t start, size_t stop) {
    double tile[TILE];
    for (size_t at = start; at < stop; at += TILE) {
        size_t size = tile_from(at, stop);
        fill(tile, sum, at, size);
        for (size_t i = 0; i < size; i++) result[at + i] = tile[i];
    }
}

/* A result may be the `first` of its sum. */
void store_each(const Sum *sums, double **results, size_t count, size_t start, size_t stop) {
    double tile[TILE];
    for (size_t at = start; at < stop; at += TILE)
        for (size_t each = 0, size = tile_from(at, stop); each < count; each++) {
            fill(tile, sums + each, at, size);
            for (size_t i = 0; i < size; i++) results[each][at + i] = tile[i];
        }
}
