#pragma once
/*
 * input.h - the records in the input queue of a rule with state. Everything that can change the state is one of them, so the same
 * records always give the same results.
 *
 *   ROWS    kind1 shape4 depth1 from_site1 arrived6 { side1 time6 len4 inputs }     the inputs are a list, as record.h has it
 *   READINGS  as ROWS, with received6 len2 topic [site8] [identity_time6 identity8] before the rows,
 *             with enum origin_flag in `from_site`, and with enum row_flag in `side`
 *   TICK    kind1 shape4 reached6 running_since6 late4 max_bytes8 lacks2 { site8 wait1 }     with enum site_wait
 *   DEVICE_TICK  as TICK, with clocks1 before the sites: 1 for has_device_clocks, 2 with follows_sole_site
 *   SITE    kind1 site8 until6 is_current1
 *   GAP     kind1 from6 to6 lacks2 [site8]
 *   PAUSE   kind1 from6
 *   WAITED  kind1 { site8 duration6 }
 *
 * The first DEVICE_TICK also changes the form in which the state is saved.
 *
 * Units      ms since 1970.
 * Threads    any.
 */
#include "broker/lib/expr/expression.h"

enum input_kind {
    INPUT_ROWS = 1,
    INPUT_TICK,
    INPUT_SITE,
    INPUT_GAP,
    INPUT_PAUSE,
    INPUT_READINGS,
    INPUT_DEVICE_TICK,
    INPUT_WAITED,
};

/* Such a row only marks the results of its key, unless the statement adjusts its time. */
enum row_flag { ROW_WITHOUT_TIME = 1 << 6, ROW_FAILED = 1 << 7 };

/* Why a result may lack input. The bits are stored. */
enum lack {
    LACK_LATE = 1 << 0,
    LACK_MEMORY_FULL = 1 << 1,
    LACK_QUEUE_FULL = 1 << 2,
    LACK_SITE_MISSING = 1 << 3,
    LACK_SITE_DROPPED = 1 << 4,
    LACK_RULE_CHANGED = 1 << 5,
    LACK_RULE_STOPPED = 1 << 6,
    LACK_RESTART = 1 << 7,
    LACK_CLOCK_STEP = 1 << 8,
    LACK_ONE_NODE = 1 << 9,
    LACK_TABLE_MISSING = 1 << 10,
    LACK_NOT_REPLAYED = 1 << 11,
    LACK_WRONG_TIME = 1 << 12,
    LACK_ADJUSTED = 1 << 13,
    LACK_UNREADABLE = 1 << 14,
    LACK_COUNTER_JUMP = 1 << 15,
    LACK_COLLECT_FULL = 1 << 16,    /* only of results and parts: see put_lacks() */
};
/* Of one bit; NULL: there is no such reason. */
const char *lack_name(unsigned bit);

/* What a target recognises a record by. A replay gives the same one. */
struct result_identity {
    uint64_t time_ms;    /* 0: there is none */
    uint64_t n;
};

enum origin_flag { ORIGIN_IS_SITE = 1 << 0, ORIGIN_HAS_IDENTITY = 1 << 1 };

struct input_origin {
    int64_t     arrived_ms;
    unsigned    depth;    /* how many rules have led to the message */
    bool        is_from_site;
    struct view topic;          /* p NULL: the record gets the form of release 0.3.0 */
    int64_t     received_ms;    /* by its first broker; only with a topic, as are the next two */
    uint64_t    site;           /* with `is_from_site`; 0: not known */
    struct result_identity identity;    /* of a message that a stream has */
};

/* Which keys wait for a site. Its own keys are those that nobody else sends. */
enum site_wait {
    SITE_AWAITED,
    SITE_MISSING,                /* none, until it has caught up */
    SITE_AWAITED_BY_OWN_KEYS,
    SITE_SILENT,                 /* none, until one of its own keys gets a row: then SITE_AWAITED_BY_OWN_KEYS */
    SITE_WAITS
};

/* Whether `next` waits less. A tick makes no other change. */
static inline bool site_wait_is_shorter(enum site_wait next, enum site_wait current)
{
    static const uint8_t ranks[SITE_WAITS] = { [SITE_AWAITED_BY_OWN_KEYS] = 1, [SITE_SILENT] = 2, [SITE_MISSING] = 3 };

    return ranks[next] > ranks[current];
}

/* What the owner knows and the log does not. */
struct input_tick {
    int64_t  reached_ms;          /* the event time that an idle input is taken to have; 0: none */
    int64_t  running_since_ms;    /* ends a pause that began before it */
    int64_t  late_ms;
    uint64_t max_bytes;
    unsigned lacks;               /* of every result */
    bool     is_for_0_3;          /* nodes of that release have to read the record and the state */
    bool     has_device_clocks;   /* false: all keys follow one clock, which gives results in the order of time */
    bool     follows_sole_site;   /* a statement without keys that reads one site counts as its key */
};

void input_begin_rows(struct buffer *out, uint32_t shape, struct input_origin origin);
/* False: the inputs are nested too deeply, or too large. */
MUST_USE bool input_add_row(struct buffer *out, unsigned side_and_flags, int64_t time_ms, const struct value *inputs);

void input_begin_tick(struct buffer *out, uint32_t shape, const struct input_tick *tick);
/* A site that no tick names is forgotten. */
void input_add_site(struct buffer *out, uint64_t site, enum site_wait wait);

/* All that the site received before `until_ms` lies before this record. `is_current`: it has no backlog. */
void input_put_site(struct buffer *out, uint64_t site, int64_t until_ms, bool is_current);
/* The owner has waited this much longer for the site. `out` is empty, or has such a record for other sites. */
void input_add_waited(struct buffer *out, uint64_t site, uint64_t duration_ms);
/* Input of these times is lost. */
void input_put_gap(struct buffer *out, int64_t from_ms, int64_t to_ms, unsigned lacks);
/* The same for the input of one site. */
void input_put_site_gap(struct buffer *out, uint64_t site, int64_t from_ms, int64_t to_ms);
/* The rule has not gathered input since then. */
void input_put_pause(struct buffer *out, int64_t from_ms);
