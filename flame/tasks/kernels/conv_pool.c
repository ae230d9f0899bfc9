/* max_pool(conv(x), 2), compiled for filters of one SIDE, with INPUTS and OUTPUTS channels.

The pooling keeps one place of four, and a ReLU about half of those. The backward pass visits only
these, where torch multiplies all the zeros too. Each picture is copied into (height, width, channel)
with its padding, so that a line of a patch is contiguous. Both functions return 1 without memory. */

#define _POSIX_C_SOURCE 200112L
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#if defined __AVX512F__
enum { WIDEST = 16, HELD = 24 }; /* floats in a register, and registers for sums */
#elif defined __AVX__
enum { WIDEST = 8, HELD = 12 };
#else
enum { WIDEST = 4, HELD = 12 };
#endif

#define MIN(a, b) ((a) < (b) ? (a) : (b))
#define PARTS(whole, part) (((whole) + (part) - 1) / (part))
#define FOR(i, n) for (int64_t i = 0; i < (n); i++)
#define UNROLLED(i, n) _Pragma("GCC unroll 24") FOR(i, n)
#define VECTOR(lanes) __attribute__((vector_size(4 * (lanes)), aligned(4), may_alias))

enum { LINE = SIDE * INPUTS, PATCH = SIDE * LINE };
/* Forward, a lane is an output. The registers hold a GROUP of outputs at the four places of TILE windows. */
enum { LANES = MIN(WIDEST, OUTPUTS > 8 ? 16 : 8), DEPTH = OUTPUTS > LANES ? 2 : 1, GROUP = DEPTH * LANES };
enum { GROUPS = PARTS(OUTPUTS, GROUP), TILE = DEPTH > 1 ? HELD / 8 : 2, GROUP_SIZE = (PATCH + 1) * GROUP };
/* Backward, a lane is a value of a patch. The registers hold a RUN of pieces in each of some LINES. */
enum { PIECE = MIN(WIDEST, LINE > 8 ? 16 : 8), PIECES = PARTS(LINE, PIECE), RUNS = PARTS(PIECES, HELD) };
enum { RUN = PARTS(PIECES, RUNS), LINES = SIDE * PIECES <= HELD ? SIDE : 1, WIDE_LINE = RUNS * RUN * PIECE };

typedef float Outputs VECTOR(LANES);
typedef int32_t Bits VECTOR(LANES);
typedef float Piece VECTOR(PIECE);
/* rows, columns: of windows. across: the values in a row of a padded picture. */
typedef struct { int64_t count, height, width, padding, rows, columns, across; } Sizes;
typedef struct { float *at; int64_t picture, channel, row, column; } Strided;

#define AT(t, b, c, h, w) (t).at[(b) * (t).picture + (c) * (t).channel + (h) * (t).row + (w) * (t).column]
#define PADDED(s, c, h, w) (((h) + (s).padding) * (s).across + ((w) + (s).padding) * INPUTS + (c))

static float *zeros(int64_t count) {
    void *memory;
    return posix_memalign(&memory, 64, 4 * count) ? NULL : memset(memory, 0, 4 * count);
}

/* The last piece of a line may reach beyond the picture. */
static int64_t room_for_picture(Sizes s) {
    return PARTS((s.height + 2 * s.padding) * s.across + WIDE_LINE, 16) * 16;
}

static void load(Sizes s, Strided x, int64_t b, float *picture) {
    if (x.column == INPUTS && (INPUTS == 1 || x.channel == 1))
        FOR(h, s.height) memcpy(picture + PADDED(s, 0, h, 0), &AT(x, b, 0, h, 0), 4 * s.width * INPUTS);
    else
        FOR(h, s.height) FOR(w, s.width) UNROLLED(c, INPUTS) picture[PADDED(s, c, h, w)] = AT(x, b, c, h, w);
}

static inline void store(void *to, Bits values, int64_t first_output) {
    if (first_output + LANES <= OUTPUTS) *(Bits *)to = values;
    else if (first_output < OUTPUTS) memcpy(to, &values, 4 * (OUTPUTS % LANES));
}

/* corners: where each window begins. largest, starts: (window, output); a result, and where its patch begins. */
static void pool_group(Sizes s, const float *picture, const int32_t *corners, const Outputs *filters,
                       int64_t group, float *largest, int32_t *starts) {
    const int64_t windows = s.rows * s.columns, shift[4] = {0, INPUTS, s.across, s.across + INPUTS};
    for (int64_t first = 0; first < windows; first += TILE) {
        const float *at[TILE];
        Outputs sums[TILE][4][DEPTH];
        UNROLLED(t, TILE) at[t] = picture + corners[MIN(first + t, windows - 1)];
        UNROLLED(t, TILE) UNROLLED(q, 4) UNROLLED(d, DEPTH) sums[t][q][d] = filters[PATCH * DEPTH + d];
        _Pragma("GCC unroll 1") FOR(line, SIDE) _Pragma("GCC unroll 5") FOR(k, LINE)
            UNROLLED(t, TILE) UNROLLED(q, 4) UNROLLED(d, DEPTH)
                sums[t][q][d] += at[t][line * s.across + shift[q] + k] * filters[(line * LINE + k) * DEPTH + d];
        UNROLLED(t, TILE) UNROLLED(d, DEPTH) {
            Bits best = (Bits)sums[t][0][d], start = {0};
            UNROLLED(q, 3) { /* as in torch, the first of equals wins, and the last NaN */
                Outputs other = sums[t][q + 1][d];
                Bits wins = (other > (Outputs)best) | (other != other);
                best = (wins & (Bits)other) | (~wins & best);
                start = (wins & (int32_t)shift[q + 1]) | (~wins & start);
            }
            const int64_t output = group * GROUP + d * LANES, to = MIN(first + t, windows - 1) * OUTPUTS + output;
            store(largest + to, best, output);
            store(starts + to, start + (int32_t)(at[t] - picture), output);
        }
    }
}

int forward(const Sizes *sizes, const Strided *tensors, const float *weight, const float *bias, int32_t *starts) {
    const Sizes s = *sizes;
    const Strided x = tensors[0], y = tensors[1];
    const int64_t windows = s.rows * s.columns, room = room_for_picture(s);
    float *picture = zeros(room + GROUPS * GROUP_SIZE + windows * (OUTPUTS + 1));
    if (!picture) return 1;
    float *filters = picture + room, *aside = filters + GROUPS * GROUP_SIZE;
    int32_t *corners = (int32_t *)aside + windows * OUTPUTS;
    FOR(h, s.rows) FOR(w, s.columns) corners[h * s.columns + w] = 2 * (h * s.across + w * INPUTS);
    FOR(o, OUTPUTS) {
        float *lane = filters + o / GROUP * GROUP_SIZE + o % GROUP;
        FOR(c, INPUTS) FOR(k, SIDE * SIDE) lane[(k * INPUTS + c) * GROUP] = *weight++;
        lane[PATCH * GROUP] = bias ? bias[o] : 0;
    }
    FOR(b, s.count) {
        float *result = &AT(y, b, 0, 0, 0), *largest = y.channel == 1 ? result : aside;
        load(s, x, b, picture);
        FOR(g, GROUPS) pool_group(s, picture, corners, (Outputs *)(filters + g * GROUP_SIZE), g, largest, starts);
        if (largest == aside) FOR(o, OUTPUTS) FOR(w, windows) *result++ = aside[w * OUTPUTS + o];
        starts += windows * OUTPUTS;
    }
    free(picture);
    return 0;
}

/* The patches of one output whose slope isn't zero. */
typedef struct { int64_t count; float *slopes; int32_t *starts; } Patches;

#define EACH_BLOCK for (int64_t line = 0; line < SIDE; line += LINES) FOR(run, RUNS)
#define EACH_PIECE UNROLLED(i, LINES) UNROLLED(n, RUN)
#define PIECE_OF(values, across) ((Piece *)((values) + (line + i) * (across)))[run * RUN + n]

static void add_to_filter(Patches p, int64_t across, const float *picture, float *dfilter) {
    EACH_BLOCK {
        Piece sums[LINES][RUN];
        EACH_PIECE sums[i][n] = (Piece){0};
        FOR(e, p.count) EACH_PIECE sums[i][n] += p.slopes[e] * PIECE_OF(picture + p.starts[e], across);
        EACH_PIECE PIECE_OF(dfilter, WIDE_LINE) += sums[i][n];
    }
}

static void add_to_picture(Patches p, int64_t across, const float *filter, float *dpicture) {
    EACH_BLOCK {
        Piece held[LINES][RUN];
        EACH_PIECE held[i][n] = PIECE_OF(filter, WIDE_LINE);
        FOR(e, p.count) {
            float slope = p.slopes[e], *patch = dpicture + p.starts[e];
            EACH_PIECE PIECE_OF(patch, across) += slope * held[i][n];
        }
    }
}

#define EACH_WEIGHT FOR(o, OUTPUTS) FOR(c, INPUTS) FOR(i, SIDE) FOR(j, SIDE)
#define WEIGHT_IN(filters) (filters)[(o * SIDE + i) * WIDE_LINE + j * INPUTS + c]

/* dx may be missing. */
int backward(const Sizes *sizes, const Strided *tensors, const float *weight, const int32_t *starts,
             float *dweight, float *dbias) {
    const Sizes s = *sizes;
    const Strided x = tensors[0], dy = tensors[1], dx = tensors[2];
    const int64_t windows = s.rows * s.columns, room = room_for_picture(s), filter = SIDE * WIDE_LINE;
    float *picture = zeros(2 * (room + OUTPUTS * filter + windows));
    if (!picture) return 1;
    float *dpicture = picture + room, *filters = dpicture + room, *dfilters = filters + OUTPUTS * filter;
    float *slopes = dfilters + OUTPUTS * filter;
    if (dx.at) EACH_WEIGHT WEIGHT_IN(filters) = *weight++;
    FOR(o, OUTPUTS) dbias[o] = 0;
    FOR(b, s.count) {
        load(s, x, b, picture);
        if (dx.at) memset(dpicture, 0, 4 * room);
        FOR(o, OUTPUTS) {
            Patches p = {0, slopes, (int32_t *)slopes + windows};
            float total = 0;
            FOR(h, s.rows) FOR(w, s.columns) {
                const float slope = p.slopes[p.count] = AT(dy, b, o, h, w);
                p.starts[p.count] = starts[(b * windows + h * s.columns + w) * OUTPUTS + o];
                p.count += slope != 0;
                total += slope;
            }
            dbias[o] += total;
            add_to_filter(p, s.across, picture, dfilters + o * filter);
            if (dx.at) add_to_picture(p, s.across, filters + o * filter, dpicture);
        }
        if (dx.at) FOR(h, s.height) FOR(w, s.width) UNROLLED(c, INPUTS)
            AT(dx, b, c, h, w) = dpicture[PADDED(s, c, h, w)];
    }
    EACH_WEIGHT *dweight++ = WEIGHT_IN(dfilters);
    free(picture);
    return 0;
}
