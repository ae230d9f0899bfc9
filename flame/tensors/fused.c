/* Arithmetic on long float32 vectors, each formula in one pass over memory.
 *
 * Every function rounds where the NumPy or torch code beside its call does, and adds in the same
 * order, so both give the same bits. That needs -ffp-contract=off, and no -ffast-math.
 */
#include <math.h>
#include <stddef.h>
#include <stdint.h>

/* So many values are widened at a time. They stay in the processor's first cache. */
#define CHUNK 2048

typedef const float *const *Vectors;

/* NumPy's pairwise sum halves a range here, down to at most 128 values. */
static size_t half_of(size_t size) { return size / 16 * 8; }

/* The sum of the squares of some values, in the order of `numpy.add.reduce`. */
static double pairwise_squares(const double *values, size_t size) {
    if (size > 128) {
        size_t half = half_of(size);
        return pairwise_squares(values, half) + pairwise_squares(values + half, size - half);
    }
    double lanes[8] = {0};
    size_t at = 0;
    for (; at + 8 <= size; at += 8)
        for (size_t lane = 0; lane < 8; lane++) lanes[lane] += values[at + lane] * values[at + lane];
    double total = ((lanes[0] + lanes[1]) + (lanes[2] + lanes[3])) +
                   ((lanes[4] + lanes[5]) + (lanes[6] + lanes[7]));
    for (; at < size; at++) total += values[at] * values[at];
    return total;
}

/* Writes the values [start, start + size) of a vector that is never stored as a whole. */
typedef void Fill(const void *source, size_t start, size_t size, double *restrict chunk);

static double squares_of(Fill *fill, const void *source, size_t start, size_t size) {
    if (size > CHUNK) {
        size_t half = half_of(size);
        double first = squares_of(fill, source, start, half);
        return first + squares_of(fill, source, start + half, size - half);
    }
    double chunk[CHUNK];
    fill(source, start, size, chunk);
    return pairwise_squares(chunk, size);
}

static void widen(const void *source, size_t start, size_t size, double *restrict chunk) {
    const float *values = (const float *)source + start;
    for (size_t at = 0; at < size; at++) chunk[at] = values[at];
}

double squares(const float *values, size_t size) { return squares_of(widen, values, 0, size); }

/* ---- the mean of the first half of some vectors, less that of the others */

struct Halves {
    Vectors vectors;
    const double *first_sum, *second_sum;
    size_t count;
};

static void plain_mean(Vectors vectors, size_t count, size_t start, size_t size,
                       double *restrict chunk) {
    widen(vectors[0], start, size, chunk);
    if (count == 1) return;
    for (size_t number = 1; number < count; number++)
        for (size_t at = 0; at < size; at++) chunk[at] += vectors[number][start + at];
    for (size_t at = 0; at < size; at++) chunk[at] /= (double)count;
}

static void gap_of_vectors(const void *source, size_t start, size_t size, double *restrict chunk) {
    const struct Halves *halves = source;
    size_t half = halves->count / 2;
    double second[CHUNK];
    plain_mean(halves->vectors, half, start, size, chunk);
    plain_mean(halves->vectors + half, halves->count - half, start, size, second);
    for (size_t at = 0; at < size; at++) chunk[at] -= second[at];
}

static void gap_of_sums(const void *source, size_t start, size_t size, double *restrict chunk) {
    const struct Halves *halves = source;
    const double *first = halves->first_sum + start, *second = halves->second_sum + start;
    double half = halves->count / 2, rest = halves->count - half;
    for (size_t at = 0; at < size; at++) chunk[at] = first[at] / half - second[at] / rest;
}

double gap_squares(Vectors vectors, size_t count, size_t size) {
    struct Halves halves = {vectors, NULL, NULL, count};
    return squares_of(gap_of_vectors, &halves, 0, size);
}

double summed_gap_squares(const double *first, const double *second, size_t count, size_t size) {
    struct Halves halves = {NULL, first, second, count};
    return squares_of(gap_of_sums, &halves, 0, size);
}

/* ---- sums, means and steps */

void add_to_sums(const float *values, double weight, double *restrict plain,
                 double *restrict weighted, size_t size) {
    for (size_t at = 0; at < size; at++) {
        plain[at] += values[at];
        weighted[at] += values[at] * weight;
    }
}

void divide(const double *total, double divisor, float *restrict result, size_t size) {
    for (size_t at = 0; at < size; at++) result[at] = (float)(total[at] / divisor);
}

void weighted_mean(Vectors vectors, const double *weights, size_t count, double divisor,
                   float *restrict result, size_t size) {
    for (size_t start = 0; start < size; start += CHUNK) {
        size_t length = size - start < CHUNK ? size - start : CHUNK;
        double total[CHUNK] = {0};
        for (size_t number = 0; number < count; number++)
            for (size_t at = 0; at < length; at++)
                total[at] += vectors[number][start + at] * weights[number];
        divide(total, divisor, result + start, length);
    }
}

void step(const float *theta, float lr, const float *direction, float *restrict result,
          size_t size) {
    for (size_t at = 0; at < size; at++) result[at] = theta[at] - lr * direction[at];
}

void step_in_place(float *x, float lr, const float *gradient, size_t size) {
    for (size_t at = 0; at < size; at++) x[at] -= lr * gradient[at];
}

/* A step of `torch.optim.SGD` with momentum. torch rounds a + alpha b once, as `fmaf` does. */
void momentum_step(float *restrict x, const float *gradient, float *restrict velocity, float lr,
                   float momentum, float weight_decay, int is_first, size_t size) {
    for (size_t at = 0; at < size; at++) {
        float slope = weight_decay != 0 ? fmaf(weight_decay, x[at], gradient[at]) : gradient[at];
        velocity[at] = is_first ? slope : velocity[at] * momentum + slope;
        x[at] = fmaf(-lr, velocity[at], x[at]);
    }
}
