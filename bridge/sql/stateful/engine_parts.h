#pragma once
/*
 * engine_parts.h - what the files of the engine share; nobody else includes it.
 *
 *   engine.c      records and steps; rows.c: whether a row is in time, and the rows that wait for their turn
 *   watermark.c   the shared time, sites, and the gaps in the input
 *   lanes.c       the time of each key, from the clocks of its devices (device_clock.c); lane_marks.c: what its results lack
 *   lane_sites.c  the sites that a key waits for; resend.c: recent results, for the mark of a late reading
 *   timers.c      all state is a timer in the heap of its lane, which gives the order of all work and of a saved state
 *   join.c, history.c ─► result.c: WHERE ─► window.c (grid.c, parts.c, carried.c) ─► result.c: SELECT, HAVING
 *   snapshot.c    the saved form; edit.c: the change to another statement
 *
 * Memory is counted by formulas that give the same sum after a restart, because the limit decides which rows are dropped.
 */
#include "bridge/sql/sql_plan.h"
#include "bridge/sql/stateful/engine.h"
#include "broker/lib/base/list.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/table.h"

enum {
    ALLOCATION_BYTES = 32,    /* counted for each block: the allocator's overhead, and its place in a heap or table */
    GAPS_MAX = 64,
    DEVICE_PAUSE_MAX_MS = 5 * 60 * 1000,    /* between two batches */
    SLOW_CLOCK_MS = 30 * 60 * 1000,         /* readings that are further behind are taken for old data */
};

/* Timers that are due at the same time fire in this order. The numbers are stored. */
enum timer_kind { TIMER_JOIN_ROW, TIMER_GROUP, TIMER_PARTITION, TIMER_WAITING_ROW, TIMER_KINDS, TIMER_LANE };

struct engine_timer {
    int64_t         due_ms;
    uint64_t        serial;    /* ... and then in the order of their creation */
    struct lane    *lane;
    uint32_t        position;
    enum timer_kind kind;
};

struct timer_heap {
    struct engine_timer **items;
    uint32_t              count, room;
};

struct timer_ops {
    /* Removes the timer, or moves it to a later time. */
    void (*fire)(struct engine *g, struct engine_timer *t);
    void (*save)(const struct engine *g, const struct engine_timer *t, struct buffer *out);
    /* Adds the timer like a new one. False: damaged. */
    bool (*load)(struct engine *g, struct cursor *c, int64_t due_ms);
    void (*remove)(struct engine *g, struct engine_timer *t);
};
extern const struct timer_ops join_row_ops, group_ops, partition_ops, waiting_row_ops;
extern const struct timer_ops *const timer_ops[TIMER_KINDS];

/* The head of a state that is found by its key. */
struct keyed {
    struct table_item item;
    struct view       key;
};

struct gap {
    int64_t  from_ms, to_ms;    /* both belong to it */
    unsigned lacks;
    uint64_t site;              /* whose input it is; 0: not one site's */
};

#define GAP_NONE ((struct gap){ .from_ms = PLAN_TIME_MAX_MS, .to_ms = -1 })

/* A row as the queue has it. */
struct stored_row {
    int64_t     time_ms;
    uint8_t     side, depth;
    uint16_t    lacks;
    struct view inputs;
    struct result_identity identity;
};

/* What a result is made of, besides the values of its row. */
struct result_basis {
    int64_t                from_ms, to_ms;    /* a reading of these times may have changed it; both belong to them */
    int64_t                start_ms;          /* of a window */
    struct result_identity identity;
    unsigned               lacks, depth;
};

/* Of some sites; INT64_MAX: there is no such site. */
struct site_bounds {
    int64_t held_ms;            /* those that are waited for have sent this time */
    int64_t missing_from_ms;    /* the earliest of the others */
};

struct grid_cache {
    int64_t number, start_ms, end_ms;
};

/* What a lane waits for. Each state has a heap, whose order is given here. The numbers are stored. */
enum lane_state {
    LANE_IDLE,              /* it has no timer; when it may be forgotten */
    LANE_WAITS_FOR_TICK,    /* the time that the tick needs */
    LANE_WAITS_FOR_SITES,   /* the time that the sites have to reach */
    LANE_TOUCHED,           /* it waits for the end of the current record */
    LANE_READY,             /* the time of its first timer, which is due */
    LANE_STATES
};

/* The readings that a lane has lost or changed. */
struct lane_marks {
    struct gap    gap;
    unsigned      pending;    /* for the next result, because those that the readings belonged to are given */
    struct buffer topics;     /* { len2 topic } */
};

/* The state of one key, and its time. */
struct lane {
    struct keyed        keyed;
    struct engine_timer place;    /* in the heap of its state */
    enum lane_state     state;
    uint32_t            site_count;
    struct lane_site   *sites;           /* that have sent its key */
    int64_t             unknown_site_ms; /* when it last took a row of another site; 0: long ago */
    struct list         kept;            /* resend.c */
    struct timer_heap   timers;
    struct list         devices;
    uint32_t            device_count;
    uint32_t            unsurveyed;      /* rows since floor_ms and delay_ms were computed */
    uint32_t            waiting_rows;
    int64_t             floor_ms;        /* all its devices have sent this time */
    int64_t             delay_ms;        /* the most by which one of them is behind the clock */
    int64_t             reach_ms;        /* timers up to here are due; a backlog can lower it */
    int64_t             watermark_ms;    /* of the last timer that has fired */
    int64_t             first_ms;        /* of its earliest row */
    int64_t             active_ms;       /* when it last took a row */
    struct lane_marks  *marks;           /* NULL: none */
};

/* What the steps do besides following the watermarks. */
enum engine_phase {
    PHASE_RUNNING,
    PHASE_ENDING,        /* all timers fire */
    PHASE_REWINDING,     /* likewise, because the clock was set back */
    PHASE_GIVING_OUT,    /* likewise, before an edit that keeps nothing */
    PHASE_FLUSHING,      /* the waiting rows are taken, before an edit that needs more of them than they have */
};

/* While the state is saved for another statement: which of its aggregates, functions with OVER and inputs were which. */
struct state_map {
    const struct plan *plan;
    int               *aggregates, *history, *inputs;    /* -1: it is new */
};

struct engine {
    struct sql           *sql;
    struct sql           *next_sql;    /* NULL, or of another shape */
    struct sql           *later_sql;   /* NULL, or what engine_use() got during the change to next_sql */
    const struct plan    *plan;
    struct engine_status  status;
    uint64_t              serial;
    struct gap            gaps[GAPS_MAX];
    size_t                gap_count;
    int64_t               missing_from_ms;    /* the earliest of the missing sites; INT64_MAX: none */
    int64_t               keys_held_ms;       /* as status.held_ms, with the sites that only their own keys wait for */
    int64_t               edited_ms;
    bool                  keeps_time_order;   /* all lanes follow status.watermark_ms */
    struct lane           shared;             /* of the state that follows status.watermark_ms; it is in no heap */
    struct timer_heap     lane_heaps[LANE_STATES];
    struct gap            forgotten;          /* lanes that are gone may have given results for these times */
    struct table          lanes, devices, groups, partitions, buckets;
    const struct state_map *map;              /* NULL but during an edit */
    struct grid_cache     grid;
    struct list           kept;               /* resend.c */
    uint64_t              kept_bytes;

    /* the current record */
    struct cursor         rows;
    struct input_origin   origin;
    int64_t               logged_ms;
    int64_t               newest_row_ms;
    const char           *problem;     /* to be reported by the next step */
    enum engine_phase     phase;
    struct view           deferred;    /* the first record of next_sql */

    /* the current step */
    struct engine_output *out;
    struct lane          *lane;            /* of the row or timer */
    int64_t               open_from_ms;    /* for this row, the windows that end by then are closed */
    struct view           topic;           /* of the row, if the statement has a counter; else empty */
    struct eval           row_eval, partner_eval, result_eval;
    struct sql_input      row_columns;
    char                  error[200];
    struct buffer         key, scratch;
};

static inline int64_t earlier(int64_t a, int64_t b)
{
    return a < b ? a : b;
}

static inline int64_t later(int64_t a, int64_t b)
{
    return a > b ? a : b;
}

/* Two bytes, as release 0.7.0 reads them. FF FF announces four more. */
static inline void put_lacks(struct buffer *out, unsigned lacks)
{
    put_le(out, min_u32(lacks, UINT16_MAX), 2);
    if (lacks >= UINT16_MAX)
        put_le(out, lacks, 4);
}

static inline unsigned read_lacks(struct cursor *c)
{
    uint64_t lacks = read_le(c, 2);

    return (unsigned)(lacks == UINT16_MAX ? read_le(c, 4) : lacks);
}

static inline void put_signed(struct buffer *out, int64_t n)
{
    put_le(out, (uint64_t)n, 8);
}

static inline int64_t read_signed(struct cursor *c)
{
    return (int64_t)read_le(c, 8);
}

static inline int64_t read_time(struct cursor *c)
{
    return earlier((int64_t)read_le(c, 6), PLAN_TIME_MAX_MS);
}

static inline enum site_wait read_site_wait(struct cursor *c)
{
    unsigned wait = read_u8(c);

    return wait < SITE_WAITS ? (enum site_wait)wait : SITE_MISSING;
}

static inline int64_t heap_first_ms(const struct timer_heap *h)
{
    return h->count > 0 ? h->items[0]->due_ms : INT64_MAX;
}

static inline bool engine_is_closing(const struct engine *g)
{
    return g->phase != PHASE_RUNNING && g->phase != PHASE_FLUSHING;
}

static inline void site_bounds_add(struct site_bounds *bounds, const struct engine_site *site)
{
    if (site->wait != SITE_AWAITED)
        bounds->missing_from_ms = earlier(bounds->missing_from_ms, site->missing_from_ms);
    else
        bounds->held_ms = earlier(bounds->held_ms, site->until_ms);
}

static inline uint64_t fnv_add_number(uint64_t hash, uint64_t n)
{
    uint8_t bytes[8];

    (void)le_put(bytes, n, sizeof(bytes));
    return fnv_add(hash, (struct view){ (const char *)bytes, sizeof(bytes) });
}

/* Either clock may be wrong, and the later one drops less. */
static inline int64_t engine_present_ms(const struct engine *g)
{
    return later(g->origin.arrived_ms, g->logged_ms);
}

/* ---- engine.c ---- */

void engine_enter_phase(struct engine *g, enum engine_phase phase);
void engine_set_statement(struct engine *g, const struct sql *s);
/* False: the row is counted as dropped, and its time becomes a gap. */
bool engine_has_room(struct engine *g, size_t bytes, int64_t time_ms);
/* Reports g->error. */
void engine_report_failure(struct engine *g);
/* The same where it costs a whole row, whose results are marked. */
void engine_lose_row(struct engine *g, int64_t time_ms);
/* Decodes into `e`, which begins anew. NULL: the row is damaged. */
const struct value *engine_decode_inputs(const struct engine *g, struct eval *e, const struct stored_row *row);
/* The same, but it reports the failure. */
const struct value *engine_read_inputs(struct engine *g, struct eval *e, const struct stored_row *row);

/* ---- rows.c ---- */

/* The next row of the current record. */
void rows_take_next(struct engine *g);
/* Puts the key of the lane of a waiting row, or of a row of a join, into g->key. */
void rows_put_lane_key(struct engine *g, const struct engine_timer *t);
void                stored_row_save(const struct engine *g, const struct stored_row *row, struct buffer *out);
MUST_USE bool       stored_row_load(const struct engine *g, struct cursor *c, struct stored_row *out);

/* ---- timers.c ---- */

void heap_add(struct timer_heap *h, struct engine_timer *t);
void heap_remove(struct timer_heap *h, struct engine_timer *t);

/* To g->lane. */
void timer_add(struct engine *g, struct engine_timer *t, enum timer_kind kind, int64_t due_ms);
void timer_move(struct engine *g, struct engine_timer *t, int64_t due_ms);
void timer_remove(struct engine *g, struct engine_timer *t);
/* Moves it to g->lane. */
void timer_adopt(struct engine *g, struct engine_timer *t);
/* A copy in the order of their creation, which the caller frees. */
struct engine_timer **timers_by_serial(struct engine_timer *const *timers, size_t count);

struct keyed *keyed_find(const struct table *table, struct view key);
/* Allocates `size` bytes, all zero, which begin with a struct keyed, and a copy of the key behind them. */
void *keyed_new(struct engine *g, struct table *table, size_t size, struct view key);
void  keyed_free(struct engine *g, struct table *table, size_t size, struct keyed *k);

static inline size_t keyed_bytes(size_t size, struct view key)
{
    return ALLOCATION_BYTES + size + key.len;
}

/* ---- lanes.c ---- */

/* Appends to g->key the values of the lane keys. Without such keys, that is nothing. */
void lane_put_key(struct engine *g, struct value *keys);
/* Finds or creates the lane, makes it g->lane, and has it placed anew after the record. */
void lane_touch(struct engine *g, struct view key);
/* g->lane has taken a row with this time. */
void lane_note_row(struct engine *g, int64_t time_ms);
/* From now on each key has its own clock. `has_site_rows`: any site may have sent what the state has. */
void lanes_start(struct engine *g, bool has_site_rows);
/* After the site has advanced. */
void lanes_touch_site(struct engine *g, const struct engine_site *site);
/* After a change that concerns all of them. */
void lanes_touch_all(struct engine *g);
/* After a record. */
void lanes_settle(struct engine *g);
/* Fires one timer. False: none is due. */
bool lanes_fire_next(struct engine *g);
void lanes_clear(struct engine *g);
/* In the order of their creation; the caller frees the list. */
struct engine_timer **lanes_in_order(const struct engine *g);
/* Without its timers. Loading makes it g->lane. */
void          lane_save(const struct lane *l, struct buffer *out);
MUST_USE bool lane_load(struct engine *g, struct cursor *c);

/* ---- device_clock.c; of g->lane ---- */

struct device_clock;

/* NULL: it has sent no row to this lane. */
struct device_clock *device_find(struct engine *g, struct view name);
/* `d` may be NULL. The row is one of the current record. */
void    device_note_row(struct engine *g, struct device_clock *d, struct view name, int64_t time_ms);
int64_t device_newest_ms(const struct device_clock *d);
/* What the device's clock shows when the current record arrives. `d` may be NULL. */
int64_t device_present_ms(const struct engine *g, const struct device_clock *d);
/* Computes the lane's floor_ms and delay_ms. */
void          devices_survey(struct engine *g, struct lane *l);
void          devices_clear(struct engine *g, struct lane *l);
void          devices_save(const struct lane *l, struct buffer *out);
MUST_USE bool devices_load(struct engine *g, struct cursor *c);

/* ---- lane_sites.c ---- */

/* g->lane has got a row of the current record. */
void lane_note_site(struct engine *g);
/* `id` 0: on any site. */
bool               lane_depends_on_site(const struct engine *g, const struct lane *l, uint64_t id);
/* The site that alone has sent its key, or NULL. */
struct engine_site *lane_sole_site(const struct engine *g, const struct lane *l);
struct site_bounds lane_site_bounds(const struct engine *g, const struct lane *l);
/* Lowers the elements of the lane's sites to `time_ms`. False: the lane may also have rows of other senders. */
bool               lane_limit_site_times(const struct engine *g, const struct lane *l, int64_t time_ms, int64_t *of_sites_ms);
void               lane_sites_clear(struct engine *g, struct lane *l);
void               lane_sites_save(const struct lane *l, struct buffer *out);
void               lane_sites_load(struct engine *g, struct cursor *c);

/* ---- resend.c; of g->lane ---- */

/* Uses g->scratch. */
void resend_keep(struct engine *g, const struct row *row, const struct result_basis *basis);
/* Gives the kept results that depend on this time again, unless they have that mark. False: none depends on it. */
bool          resend_marked(struct engine *g, int64_t time_ms, unsigned lack);
void          resend_clear(struct engine *g, struct lane *l);
void          resend_save(const struct engine *g, struct buffer *out);
MUST_USE bool resend_load(struct engine *g, struct cursor *c);

/* ---- lane_marks.c ---- */

/* Marks the results of g->lane that depend on these times, and with `marks_next` also its next one. `topic` may be empty. */
void lane_mark(struct engine *g, struct gap gap, struct view topic, bool marks_next);
/* Names the device behind a mark that the results of this time get in another way. */
void lane_blame(struct engine *g, int64_t time_ms, struct view topic);
/* Adds the field incomplete_topics, if g->lane knows the devices behind these reasons. */
MUST_USE bool lane_name_topics(const struct engine *g, struct eval *e, unsigned lacks, struct value *selected);
void          lane_marks_clear(struct engine *g, struct lane *l);
void          lane_marks_save(const struct lane *l, struct buffer *out);
void          lane_marks_load(struct engine *g, struct cursor *c);

/* ---- snapshot.c, edit.c ---- */

void snapshot_begin_timer(const struct engine_timer *t, struct buffer *out);
/* All lanes and timers, in the current form. */
void          snapshot_save_lanes(const struct engine *g, struct buffer *out);
MUST_USE bool snapshot_load_lanes(struct engine *g, struct cursor *c);
/* The first record of next_sql has come. The steps then prepare the state, and edit_finish() follows. */
void edit_begin(struct engine *g, struct view record);
void edit_finish(struct engine *g);

/* ---- watermark.c ---- */

/* After a record of rows. */
void watermark_follow_rows(struct engine *g);
/* These read the rest of a record. */
void watermark_take_tick(struct engine *g, struct cursor *c, bool is_for_0_3);
void watermark_take_site(struct engine *g, struct cursor *c);
void watermark_take_waited(struct engine *g, struct cursor *c);
void watermark_take_pause(struct engine *g, struct cursor *c);
/* The clock was set back: time begins again. The state is empty. */
void watermark_rewind(struct engine *g);
/* Calls lanes_start() if the statement needs that. */
void watermark_choose_clocks(struct engine *g, bool has_site_rows);
/* After a change of the sites. */
void watermark_weigh_sites(struct engine *g);

/* Its position, from `from` on; site_count if it is unknown. */
size_t watermark_find_site(const struct engine_status *s, uint64_t id, size_t from);

void gap_widen(struct gap *gap, const struct gap *by);
void gaps_add(struct engine *g, int64_t from_ms, int64_t to_ms, unsigned lacks);
void gaps_insert(struct engine *g, const struct gap *added);
/* What a result of g->lane lacks that depends on the input between these times, both included. */
unsigned gaps_find(const struct engine *g, int64_t from_ms, int64_t to_ms);

/* ---- result.c ---- */

/* Begins to evaluate over the row, in `e`. */
void result_begin_run(struct engine *g, struct eval *e, struct run *run, const struct row *row);
/* Appends the values of a list of expressions as a record. */
MUST_USE bool result_put_key(struct eval *e, const struct sql_node *keys, size_t count, struct buffer *out);
/* A row that has passed the join or the history goes to its window, or becomes a result. */
void result_take_row(struct engine *g, const struct row *row, struct result_basis basis);
/* Takes the next number, and evaluates SELECT unless that result is stored already. A window's row has the time of its end. */
void result_give(struct engine *g, const struct row *row, struct result_basis basis);
void result_resend(struct engine *g, const struct row *row, const struct result_basis *basis);

/* ---- the operators ---- */

void join_take_row(struct engine *g, const struct stored_row *stored, const struct value *inputs);
const struct stored_row *join_row_of(const struct engine_timer *t);
/* Sets row->history, and adds to *basis. False: the failure is reported. */
bool history_evaluate(struct engine *g, struct row *row, struct result_basis *basis);
/* `e` runs over the row. */
void window_take_row(struct engine *g, struct eval *e, int64_t time_ms, unsigned lacks);
bool window_has_counter(const struct plan *plan);
/* Puts the key of the lane of a group into g->key. */
void window_put_lane_key(struct engine *g, const struct engine_timer *t);

/* ---- parts.c: aggregates over a run of numbered parts ---- */

struct part {
    int64_t            number;
    unsigned           lacks;
    struct accumulator all[];    /* one for each aggregate */
};

struct parts {
    struct part          **items;    /* ascending */
    uint32_t               count;
    uint32_t               room;
    uint32_t               skipped;    /* places of the allocation before `items` */
    uint32_t               width;      /* the aggregates of each */
    struct part_summaries *summaries;  /* NULL: none; they are not saved */
};

/* What a new part adds to the state. */
size_t parts_bytes_of_one(size_t width);
/* Where the part is, or belongs. */
uint32_t parts_position(const struct parts *p, int64_t number);
bool     parts_have(const struct parts *p, int64_t number);
/* Finds or creates it, for a change. */
struct part *parts_open(struct engine *g, struct parts *p, int64_t number);
/* `v` is what aggregate_argument() gives. Only collect() takes a null. */
void part_add(struct engine *g, struct accumulator *to, const struct aggregate_call *call, const struct value *v,
              int64_t time_ms);
void parts_drop_first(struct engine *g, struct parts *p, uint32_t count);
void parts_fini(struct engine *g, struct parts *p);
/* The result of each call over the first `count` parts. Adds to *lacks. False: the evaluation has failed. */
MUST_USE bool parts_compute(struct parts *p, const struct aggregate_call *calls, uint32_t count, struct eval *e,
                            struct value *results, unsigned *lacks);
/* `order`: for each of `width` places, the aggregate that is saved there, or -1 for an empty one. NULL: all as they are. */
void          parts_save(const struct parts *p, const int *order, size_t width, struct buffer *out);
MUST_USE bool parts_load(struct engine *g, struct parts *p, const struct aggregate_call *calls, struct cursor *c);

/* ---- carried.c: the values that go from one row to the next ---- */

struct carried {
    double  value;         /* increase(): the previous reading. time_in_state(): whether the condition holds */
    double  largest_step;  /* increase() */
    double  before_reset;  /* increase(): the reading before `value`, if a reset lay between them; else 0 */
    int64_t counted_ms;    /* time_in_state(): up to when that is counted */
    int64_t set_ms;
    bool    is_set;
};

/* How far the counter has risen. *is_doubtful: neither a rise, a wrap nor a reset clearly explains the reading. */
double carried_step(struct carried *c, const struct aggregate_call *a, double reading, int64_t timeouts,
                    bool *is_doubtful);
void   carried_save(const struct carried *c, bool is_for_0_3, struct buffer *out);
void   carried_load(struct carried *c, bool is_for_0_3, int64_t last_ms, struct cursor *from);

/* ---- grid.c: time in parts, each as long as a hop ---- */

int64_t grid_part_at(struct engine *g, int64_t time_ms);
int64_t grid_start_of(const struct grouping *group, int64_t part);
