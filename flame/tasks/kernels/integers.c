/* x W^T + b in 16-bit integers, of which AVX2 multiplies twice as many at a time as floats.

Each row of x and of W is rounded to multiples of a step of its own. The step is so large that the
integers have a norm below 2^15.5, so by the Cauchy-Schwarz inequality no sum leaves 32 bits. Sums
are therefore exact, and the result for a row doesn't depend on the other rows.

Rounded rows are stored in panels. A panel has the first two values of each of its rows, then the
next two of each, and so on. integers.py allocates all arrays, and has the same three sizes. */

#include <float.h>
#include <immintrin.h>
#include <math.h>
#include <stdint.h>
#include <string.h>

#define LANES 8    /* a row's width is a multiple of this */
#define X_PANEL 5  /* rows in a panel of x, whose sums must all fit into registers */
#define W_PANEL 16 /* rows in a panel of W */

#define CACHED_ROWS (4 * W_PANEL) /* so many rows of W stay in the cache while all of x passes */
#define LARGEST_NORM 46340.0
#define MIN(a, b) ((a) < (b) ? (a) : (b))

typedef int32_t Pair; /* two neighbouring values of a row */
typedef int32_t Sums __attribute__((vector_size(4 * LANES)));

/* Returns NaN if a value isn't finite. */
static float step_of(const float *row, long width) {
    __m256d low_squares = {0}, high_squares = {0};
    __m256 largest = {0};
    for (long at = 0; at < width; at += LANES) {
        __m256 values = _mm256_loadu_ps(row + at);
        __m256d low = _mm256_cvtps_pd(_mm_loadu_ps(row + at));
        __m256d high = _mm256_cvtps_pd(_mm_loadu_ps(row + at + LANES / 2));
        low_squares += low * low;
        high_squares += high * high;
        largest = _mm256_max_ps(largest, _mm256_max_ps(values, -values));
    }
    __m256d squares = low_squares + high_squares;
    double norm = sqrt(squares[0] + squares[1] + squares[2] + squares[3]);
    if (!isfinite(norm)) return NAN;
    /* Rounding can add a half to every value. */
    float step = norm / (LARGEST_NORM - sqrt(width) / 2);
    for (int lane = 0; lane < LANES; lane++)
        if (step < largest[lane] / INT16_MAX) step = largest[lane] / INT16_MAX;
    return step < FLT_MIN ? 0 : step;
}

/* Fills whole panels and their steps. Rows beyond the last are zeros. */
void round_rows(const float *x, long rows, long width, long panel, Pair *panels, float *steps) {
    for (long row = 0; row < rows || row % panel; row++) {
        float step = steps[row] = row < rows ? step_of(x + row * width, width) : 0;
        Pair *pairs = panels + (row - row % panel) * width / 2 + row % panel;
        for (long at = 0; at < width; at += LANES) {
            __m256i wide = {0};
            if (step > 0) wide = _mm256_cvtps_epi32(_mm256_loadu_ps(x + row * width + at) / step);
            Sums narrow = (Sums)_mm256_packs_epi32(wide, _mm256_permute2x128_si256(wide, wide, 1));
            for (int pair = 0; pair < LANES / 2; pair++)
                pairs[(at / 2 + pair) * panel] = narrow[pair];
        }
    }
}

/* Sets `sums` to the products of each row of one panel with each row of the other. */
static void multiply_panels(const Pair *x, const Pair *w, long width, Sums sums[X_PANEL][2]) {
    memset(sums, 0, X_PANEL * sizeof *sums);
    for (long at = 0; at < width; at += 2, x += X_PANEL, w += W_PANEL) {
        __m256i left = _mm256_loadu_si256((const __m256i *)w);
        __m256i right = _mm256_loadu_si256((const __m256i *)(w + LANES));
        for (int row = 0; row < X_PANEL; row++) {
            __m256i pair = _mm256_set1_epi32(x[row]);
            sums[row][0] += (Sums)_mm256_madd_epi16(pair, left);
            sums[row][1] += (Sums)_mm256_madd_epi16(pair, right);
        }
    }
}

/* y is (rows, outputs), and both are whole panels. */
void multiply(const Pair *x, const float *x_steps, const Pair *w, const float *w_steps,
              const float *bias, float *y, long rows, long width, long outputs) {
    for (long first = 0; first < outputs; first += CACHED_ROWS)
        for (long top = 0; top < rows; top += X_PANEL)
            for (long left = first; left < MIN(outputs, first + CACHED_ROWS); left += W_PANEL) {
                for (int row = 0; row < X_PANEL; row++)
                    __builtin_prefetch(y + (top + row) * outputs + left, 1);
                Sums sums[X_PANEL][2];
                multiply_panels(x + top * width / 2, w + left * width / 2, width, sums);
                for (int row = 0; row < X_PANEL; row++)
                    for (int half = 0; half < 2; half++) {
                        long column = left + half * LANES;
                        __m256 values = _mm256_cvtepi32_ps((__m256i)sums[row][half]);
                        values *= _mm256_loadu_ps(w_steps + column);
                        values = values * x_steps[top + row] + _mm256_loadu_ps(bias + column);
                        _mm256_storeu_ps(y + (top + row) * outputs + column, values);
                    }
            }
}
