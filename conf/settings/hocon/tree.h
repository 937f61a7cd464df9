#pragma once
/*
 * tree.h - building the trees of value.h. Private to conf/.
 *
 * The parser builds a tree that may still hold references (${path}) and
 * concatenations; hocon_resolve() makes of it one that holds neither.
 *
 * Ownership  everything lives in an arena and goes with it.
 * Threads    one.
 */
#include "conf/settings/hocon/value.h"

/* ---- arena ------------------------------------------------------------------------------------------------------- */

struct conf_arena {
    struct conf_arena_chunk *chunks;
    size_t                   bytes;    /* handed out; whoever grows without end checks it */
};

void  conf_arena_init(struct conf_arena *a);
void  conf_arena_fini(struct conf_arena *a);
void *conf_arena_alloc(struct conf_arena *a, size_t size) __attribute__((returns_nonnull));    /* zeroed */
char *conf_arena_text(struct conf_arena *a, struct view v) __attribute__((returns_nonnull));

/* ---- building ---------------------------------------------------------------------------------------------------- */

struct conf_value *conf_value_new(struct conf_arena *a, enum conf_value_type type, const char *file, uint32_t line);
struct conf_value *conf_value_string(struct conf_arena *a, const char *text, const char *file, uint32_t line);
void conf_value_append(struct conf_arena *a, struct conf_value *list, struct conf_value *item);

/* Later wins: two objects merge, an index map ({"1": ...}) goes into the array that was there, anything else replaces.
 * Takes the value over. */
void conf_value_put(struct conf_arena *a, struct conf_value *object, struct view key, struct conf_value *v);

/* The same at a.b.c, making the objects on the way. */
void conf_value_put_path(struct conf_arena *a, struct conf_value *object, const struct view *names, unsigned count,
                         struct conf_value *v);

/* A copy of a resolved object without `key`, or with `v` under that key at its end. It borrows `key` and the object's keys.
 * `v` may be NULL, and then so may `key`. */
struct conf_value *conf_value_with_last(struct conf_arena *a, const struct conf_value *object, const char *key,
                                        struct conf_value *v);

/* `over` laid over `base`, neither changed; both resolved, either may be NULL. */
struct conf_value *conf_value_merge(struct conf_arena *a, struct conf_value *base, struct conf_value *over);

/* {"1": x, "2": y} as [x, y]; anything else as it is. */
struct conf_value *conf_value_as_array(struct conf_arena *a, struct conf_value *v);
