#pragma once
/*
 * model.h - what several tests compare with: random numbers that come again,
 * random topics and filters of few words, so that they meet, and matching as
 * section 4.7 is written.
 */
#include <stdint.h>
#include <string.h>

#include "broker/lib/base/base.h"

/* Set it to begin; the same seed gives the same run. */
static uint32_t rnd_state;

static inline uint32_t rnd(uint32_t n)
{
    rnd_state = rnd_state * 1664525u + 1013904223u;
    return (uint32_t)((uint64_t)rnd_state * n >> 32);
}

/* How many of its seeds a model on one thread walks through: ThreadSanitizer finds nothing there, and takes ten times as long. */
#ifdef __SANITIZE_THREAD__
#define MODEL_SEEDS(n) ((n) / 20u + 1u)
#else
#define MODEL_SEEDS(n) (n)
#endif

/* ---- matching: 4.7.1 and 4.7.2, level by level ---- */

static inline bool model_levels_match(const char *f, const char *t)
{
    size_t fl = strcspn(f, "/");
    size_t tl = strcspn(t, "/");

    if (fl == 1 && f[0] == '#')
        return true;
    if (!(fl == 1 && f[0] == '+') && !(fl == tl && memcmp(f, t, fl) == 0))
        return false;
    if (!f[fl] && !t[tl])
        return true;
    if (f[fl] && !t[tl])
        return strcmp(f + fl, "/#") == 0;
    return f[fl] && t[tl] && model_levels_match(f + fl + 1, t + tl + 1);
}

static inline bool model_match(const char *f, const char *t)
{
    return !(t[0] == '$' && (f[0] == '+' || f[0] == '#')) && model_levels_match(f, t);
}

/* ---- topics and filters; never empty ---- */

#define MODEL_TOPIC_SIZE 80    /* five levels of the longest word, and the end */

static const char *const model_words[] = { "a", "b", "cc", "", "$s", "a b", "a long level" };

static inline void random_topic(char out[static MODEL_TOPIC_SIZE])
{
    unsigned levels = 1 + rnd(5);

    *out = '\0';
    for (unsigned i = 0; i < levels; i++) {
        strcat(out, i ? "/" : "");
        strcat(out, model_words[rnd(ARRAY_LEN(model_words))]);
    }
    if (!*out)
        strcpy(out, "a");
}

static inline void random_filter(char out[static MODEL_TOPIC_SIZE])
{
    unsigned levels = 1 + rnd(5);

    *out = '\0';
    for (unsigned i = 0; i < levels; i++) {
        unsigned kind = rnd(8);

        strcat(out, i ? "/" : "");
        if (kind == 0 || (kind == 1 && i > 0)) {
            strcat(out, "#");
            return;
        }
        strcat(out, kind < 4 ? "+" : model_words[rnd(ARRAY_LEN(model_words))]);
    }
    if (!*out)
        strcpy(out, "b");
}
