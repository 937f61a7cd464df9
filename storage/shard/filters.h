#pragma once
/*
 * filters.h - tables F and N: the filters of a topic shard, and which client shards want them.
 *
 * F and its N rows are one struct filter in memory, loaded at open. Rows are
 * written when a checkpoint freezes, and only of filters that were touched; N
 * is small and rarely more than one.
 *
 *                     floor                       head
 *      ordinals  1 ... f | f+1  f+2  ...           h        floor = min of N's floors, or what a limit says
 *                 gone   |  kept: bodies, tail
 *
 * Ownership  struct filters owns its filters; pointers are good until the filter's last IDEL.
 * Threads    the state thread.
 */
#include "broker/lib/base/cursor.h"
#include "broker/lib/base/table.h"
#include "storage/shard/command.h"
#include "storage/shard/filter_match.h"
#include "storage/shard/filter_table.h"
#include "storage/shard/shard.h"
#include "storage/state/state_machine.h"

struct shard;
struct tail;

/* An N row: a client shard wants the filter. */
struct want {
    uint64_t token;           /* of its last IADD; a removal must carry it */
    uint64_t floor;           /* the client shard needs nothing up to here */
    uint32_t max_len;         /* 0: no limit */
    uint16_t client_shard;
    uint8_t  wants;           /* enum filter_wants */
    bool     dirty;           /* the row is older */
};

/* One for each session that is away, as a rule: widest first, so that no byte is lost. */
struct filter {
    uint64_t     fid;
    uint64_t     head;            /* newest ordinal; 0: none yet */
    uint64_t     floor;
    uint64_t     kept_bytes;      /* of the messages above the floor, as stored; estimated: filter_uncharge() */
    uint64_t     run_last;        /* n_last of the oldest I run; 0: no run */
    struct tail *tail;            /* index.h; NULL: empty */
    union {
        struct want  one;
        struct want *many;
    };
    uint32_t     run_generation;  /* of the oldest I run, so that reading it needs no lookup */
    uint32_t     oldest_s;        /* nothing above the floor came before, UTC; this replica's own guess */
    uint16_t     want_count;      /* up to one it is `one` */
    uint16_t     text_len;
    uint8_t      watchers;
    uint8_t      kind;            /* enum filter_row_kind */
    uint8_t      trimmed_by;      /* enum trim_reason: what took messages last that somebody wanted */
    bool         wide : 1;
    bool         has_blobs : 1;   /* a message above the floor names one: blobs.h */
    bool         touched : 1;     /* on the list of filters whose rows are older */
    bool         has_qos0 : 1;    /* marks in filters.qos0 */
    bool         has_copies : 1;  /* copies.h */
    bool is_collection : 1; /* the index of a stream or queue: collection/collections.h */
    bool is_spread : 1; /* wide only because the placement is spread */
    char         text[];
};
_Static_assert(offsetof(struct filter, text) <= 88, "with a filter of 8 bytes one size class of 96, with 24 of 112");

struct filters {
    struct filter_table by_fid;
    struct match_table  match;
    uint64_t           *touched;       /* fids, may be gone by now */
    size_t              touched_count;
    size_t              touched_room;
    struct table        qos0;          /* qos0.h */
    struct table        copies;        /* copies.h */
    uint64_t            kept_bytes;    /* of all */
    size_t              shared_count;  /* of them, those of shared groups */
    size_t              spread_count;  /* of them, those with is_spread */
    struct filter **collections; /* those with is_collection, in no order */
    size_t collection_count;
};

static inline struct view filter_text(const struct filter *f)
{
    return (struct view){ f->text, f->text_len };
}

static inline struct filter_name filter_name(const struct filter *f)
{
    return (struct filter_name){ filter_text(f), f->kind, f->wide };
}

/* What topics are matched with: of a shared group, what stands behind $share/group/. */
struct view filter_pattern(const struct filter *f);

static inline struct want *filter_wants_of(struct filter *f)
{
    return f->want_count > 1 ? f->many : &f->one;
}

/* NULL: that client shard does not want it. */
struct want *filter_find_want(struct filter *f, uint16_t client_shard);
/* Every subscription to this plain filter has unsubscribed, so it takes no new message. */
bool filter_is_left(struct filter *f);
/* Of all that want it, together: enum filter_wants. It is WANTS_LEFT alone only if filter_is_left(). */
uint8_t filter_wants(struct filter *f);
/* Nobody needs the ordinals up to this one. The floor is higher if a limit has raised it. */
uint64_t filter_lowest_floor(struct filter *f);
/* What the index may hold: when everybody has a limit, the largest (sessions.md §5.1, TRIM); 0: no limit. */
uint32_t filter_max_len(struct filter *f);
struct filter *filters_find(const struct filters *fs, uint64_t fid);
/* A new one, which nobody wants yet; and somebody who does, behind the others. */
struct filter *filters_add(struct filters *fs, uint64_t fid, uint8_t kind, bool wide, struct view text);
struct want   *filter_add_want(struct filter *f, uint16_t client_shard);
/* The same with room for a struct collection_index. */
struct filter *filters_add_collection(struct filters *fs, uint64_t fid, uint8_t kind, bool wide, struct view text);
/* With its index and rows; listeners are told. */
void filter_remove(struct shard *s, struct filter *f);
void filter_tell_added(struct shard *s, struct filter *f);
void filter_tell_wants(struct shard *s, struct filter *f);
/* Its rows will be written by the next freeze. */
void filters_touch(struct filters *fs, struct filter *f);
/* Calls fn for each filter that was touched; none is any more. */
void filters_take_touched(struct shard *s, void (*fn)(struct shard *s, struct filter *f, void *arg), void *arg);
/* Takes the messages from the dense floor (copies.h) up to `last` out of kept_bytes. */
void filter_uncharge(struct shard *s, struct filter *f, uint64_t last);
/* F.floor = max(F.floor, min(floor, head)), and what lies below is reclaimed. Returns how many messages went by it. */
uint64_t filter_raise_floor(struct shard *s, struct filter *f, uint64_t floor);
/* N.floor = max(N.floor, min(n, head)); F.floor follows the lowest. */
void filters_raise_want(struct shard *s, const struct floor_item *item);

/* Listeners hear of all there are, or that all of them go. */
void filters_tell_all(struct shard *s);
void filters_tell_gone(struct shard *s);

/* ---- commands ---- */

void filters_iadd(struct shard *s, const struct apply_context *at, struct cursor *body, struct answer *out);
void filters_idel(struct shard *s, const struct apply_context *at, struct cursor *body, struct answer *out);
void filters_ileave(struct shard *s, const struct apply_context *at, struct cursor *body, struct answer *out);
void filters_floors(struct shard *s, const struct apply_context *at, struct cursor *body, struct answer *out);
void filters_trim(struct shard *s, const struct apply_context *at, struct cursor *body, struct answer *out);

/* ---- rows: filter_rows.c ---- */

/* Reads F and N. False: a row is damaged; logged. */
MUST_USE bool filters_load(struct shard *s);
/* Its F row, and those N rows that are older than it, into s->rows. */
void filter_write_rows(struct shard *s, struct filter *f);
/* Of all filters that were touched. They stay touched. */
void filters_write_rows(struct shard *s);

/* ---- all of them ---- */

void filters_fini(struct filters *fs);
/* All fids, in no order; *count of them, to be freed. The same, ascending. */
uint64_t *filters_fids(const struct filters *fs, size_t *count);
uint64_t *filters_sorted(const struct filters *fs, size_t *count);
