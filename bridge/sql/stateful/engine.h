#pragma once
/*
 * engine.h - the state of one rule with a window, a join or history, as a deterministic state machine.
 *
 *      engine_feed(g, record, logged_ms);
 *      while (engine_step(g, &output))
 *          ...
 *
 * The engine reads no clock; ticks tell it the time. With TIMESTAMP BY, each key follows the clocks of its own devices (lanes.c).
 * Otherwise all keys share one watermark: the latest time of any row or tick, but not beyond what the slowest federation site has
 * sent, less LateArrival(). A window closes when its watermark reaches its end.
 *
 * Every possible result gets the next number, whether HAVING or WHERE wants it or not. A saved state that is fed the same records
 * therefore gives each result the same number again, even if SELECT or HAVING have changed.
 *
 * Ownership  the engine takes references to its statements. A record is borrowed until engine_step() returns false.
 * Threads    one at a time. A step may call a function that waits if sql_is_slow().
 * Units      ms since 1970.
 */
#include "bridge/sql/sql.h"
#include "bridge/sql/stateful/input.h"

#define ENGINE_EARLY_MS (5 * 60 * 1000)    /* a row that is further ahead of the clock is dropped */

struct engine;

struct engine_result {
    uint64_t            number;      /* from 1 */
    unsigned            depth;       /* of the message that caused it; 0 for a window */
    unsigned            lacks;       /* enum lack */
    const struct value *selected;    /* lies in the evaluation */
    struct result_identity identity;
    bool                is_resent;   /* it was given before, and now has a further mark */
};

struct engine_drop {
    unsigned    lack;         /* one enum lack */
    struct view topic;        /* empty: not known */
    int64_t     offset_ms;    /* the reading's time less its arrival */
};

/* A row that is missing from a result. */
struct engine_loss {
    uint64_t site;         /* that sent it; 0: none, or not known */
    bool     is_direct;    /* it came neither from a site nor from another rule */
    int64_t  from_ms;      /* its arrival, or the start of its first window; 0: not known */
};

struct engine_output {
    void (*result)(void *arg, struct eval *e, const struct engine_result *result);
    /* An evaluation has failed, and a row, one of its values or a result is left out. */
    void (*failure)(void *arg, const char *why);
    /* A reading is left out of a result, or its time is adjusted. May be NULL. */
    void (*drop)(void *arg, const struct engine_drop *drop);
    void             *arg;
    struct sql_input *columns;    /* what a window's result can read besides: node, metadata */
    uint64_t          stored;     /* results up to this number are not computed again */
    uint64_t          unwanted, late, full;    /* counted up: results or rows that a condition refused; dropped rows */
    uint64_t          misplaced;               /* likewise: rows that are kept, but too late for a result of their time */
    uint64_t          computed, failed;        /* likewise: results, wanted or not; those whose expressions failed */
    struct engine_loss loss;                   /* set by a step that counts an arriving row as late, full or misplaced */
};

struct engine_site {
    uint64_t id;
    int64_t  until_ms;
    int64_t  missing_from_ms;
    enum site_wait wait;
    /* Cleared whenever the site is current, or ends its silence. Time without an owner does not count. */
    struct site_wait_time {
        uint64_t recorded_ms; /* the sum of the WAITED records of all owners; only this field is saved */
        uint64_t since_ms;    /* set by the owner: the monotonic time at which it began to wait */
        uint64_t appended_ms; /* set by the owner: how much of its own wait it has put into WAITED records */
    } waited;
};

/* The owner may read it between steps. */
struct engine_status {
    uint64_t            id;               /* of this state, from its creation on */
    uint64_t            results;          /* the last number */
    int64_t             since_ms;         /* the rule saw no message before */
    int64_t             watermark_ms;
    int64_t             newest_ms;        /* of all rows and ticks; 0: none */
    int64_t             newest_logged_ms; /* when that was appended */
    int64_t             paused_ms;        /* 0: the rule gathers input */
    int64_t             late_ms;
    uint64_t            max_bytes;
    unsigned            lacks;
    bool                is_for_0_3;       /* see struct input_tick */
    bool                allows_device_clocks, has_device_clocks, follows_sole_site;
    int64_t             clock_ms;         /* of the latest tick */
    /* not saved */
    uint32_t            shape;            /* of the statement that the state belongs to */
    uint64_t            bytes;
    uint64_t            clock_bytes;      /* of the keys' clocks, besides */
    uint64_t            advances;         /* how often a row has raised newest_ms */
    int64_t             held_ms;          /* by the sites; INT64_MAX: none is waited for */
    struct engine_site *sites;
    size_t              site_count;
};

/* `lacks`: why input from before `since_ms` is lost, if it is. The first record has to be a tick. */
struct engine *engine_new(const struct sql *s, uint64_t id, int64_t since_ms, unsigned lacks);
void           engine_free(struct engine *g);    /* NULL does nothing */
/* All keys follow the shared watermark, so results come in the order of time, and each key still has its own marks. Call it after the
 * first tick. Such a state is never saved. */
void engine_keep_time_order(struct engine *g);
/* A statement of another shape takes over with its first record, and gets what sql_compare() says of the state. That is
 * not possible while `is_for_0_3`. */
void engine_use(struct engine *g, const struct sql *s);

/* A malformed record is reported as a failure. */
void engine_feed(struct engine *g, struct view record, int64_t logged_ms);
/* Takes one row, or fires one timer. False: the record is done, and nothing is due. */
bool engine_step(struct engine *g, struct engine_output *out);
/* There will be no more input: the next steps close everything. */
void engine_end_input(struct engine *g);

const struct engine_status *engine_status(const struct engine *g);
/* The shared watermark at which the next step has work; INT64_MAX: none. */
int64_t engine_next_due_ms(const struct engine *g);
/* The time of a tick that gives work to a key with its own clock; INT64_MAX: none. */
int64_t engine_next_tick_ms(const struct engine *g);
/* The earliest event time at which any key has work, such as the end of an open window; INT64_MAX: none. It looks at every key.
 * For a key whose clock is far behind, it is the time by the broker's clock. The keys that only known sites have sent count in
 * `of_sites_ms`, which has an element for each of status.sites. The return value is for all other keys. */
int64_t engine_earliest_timer_ms(const struct engine *g, int64_t *of_sites_ms);

/* Whether the statement is there to give a result when messages stop: it has a LEFT JOIN, a session or KeyTimeout(). Counters and
 * states need one of the last two anyway, so with them it also takes HAVING. */
bool engine_detects_silence(const struct engine *g);

/* Between records. */
void engine_save(const struct engine *g, struct buffer *out);
/* The state of a statement of another shape is loaded as by engine_use(). ST_NOT_FOUND: that is not possible. ST_CORRUPT. */
MUST_USE enum status engine_load(const struct sql *s, struct view saved, struct engine **out);
