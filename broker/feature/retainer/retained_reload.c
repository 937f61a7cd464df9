/* retained_reload.c - see retained_reload.h. */
#include "broker/feature/retainer/retained_reload.h"

#include "broker/core/broker.h"
#include "broker/core/durable/feed/retained_reader.h"
#include "broker/core/hook.h"
#include "broker/core/worker.h"
#include "broker/feature/retainer/retained_cache.h"
#include "broker/feature/retainer/retained_pending.h"
#include "broker/feature/retainer/retained_sweep.h"
#include "broker/feature/retainer/retained_topics.h"
#include "broker/feature/retainer/retainer.h"
#include "broker/lib/mqtt/message.h"

enum { PAUSE_MIN_MS = 30000, HOUR_MS = 3600000, DAY_MS = 24 * HOUR_MS, NODES_PER_LOCK = 256 };

static struct {
    struct retained_read *read; /* NULL: no pass is under way */
    unsigned              drops;
    uint64_t              dropped_ms;
    uint64_t              paused_ms; /* when the pause began */
    uint64_t              pause_ms;
    uint64_t              mean_bytes; /* of a message; an estimate */
    uint64_t              measured_bytes, measured_count;
    unsigned              workers_behind;
} reload;

static bool fits_with_margin(uint64_t bytes)
{
    return bytes <= retained_cache_room_bytes() / 4 * 3;
}

static void begin_pass(struct worker *w, void (*on_portion)(struct worker *w, void *arg))
{
    assert(!reload.read);
    reload.read = retainer_read(VIEW_NONE);
    retained_read_skip_remote(reload.read);
    retained_read_ask(reload.read, w, on_portion, NULL);
}

static void end_pass(const struct worker *w)
{
    retained_read_free(reload.read);
    reload.read = NULL;
    reload.paused_ms = w->now_ms;
}

/* ---- loading ---- */

/* A change since the read has either left a copy, which stays, or removed the topic. */
static void load_message(UNUSED struct view topic, struct message *m)
{
    if (!retained_topics_has(retainer_logged_topics(), m->topic_hash))
        return;
    retained_cache_load(m);
    retained_sweep_note(m);
}

static void load_portion(struct worker *w, UNUSED void *arg)
{
    struct message *m;

    while ((m = retained_read_take(reload.read)) != NULL) {
        m = retainer_with_life(m);
        if (m)
            retained_pending_unless_deleted(m, load_message);
        message_unref(m);
    }
    retained_cache_drop_if_too_large();
    if (retained_read_has_failed(reload.read))
        retained_cache_drop("unreadable");
    if (retained_read_has_ended(reload.read))
        retained_cache_end_loading();
    if (retained_cache_state() == CACHE_LOADING && !w->stopping)
        retained_read_ask(reload.read, w, load_portion, NULL);
    else
        end_pass(w);
}

/* The messages that were on their way to the log now stay in memory, and still lack the configured expiry interval. */
static void apply_configured_expiry(void)
{
    struct retained_iter *it = retained_iter_new(retainer_store(), VIEW_NONE);

    for (bool done = false; !done;) {
        struct message *found[NODES_PER_LOCK];
        size_t          count = retained_iter_next(it, NODES_PER_LOCK, found, ARRAY_LEN(found), &done);

        for (size_t i = 0; i < count; i++) {
            struct message *kept = retainer_with_life(message_ref(found[i]));

            if (kept && kept != found[i])
                retained_replace_message(retainer_store(), found[i], kept);
            message_unref(kept);
            message_unref(found[i]);
        }
    }
    retained_iter_free(it);
}

/* On worker 0, once for each worker. After the last, none can still be removing a copy because the cache was absent. */
static void count_worker(struct worker *w, UNUSED void *arg)
{
    if (--reload.workers_behind > 0 || w->stopping)
        return;
    apply_configured_expiry();
    begin_pass(w, load_portion);
}

static void confirm_loading(struct worker *w, UNUSED void *arg)
{
    if (!w->stopping)
        worker_call(w->broker->workers[0], count_worker, NULL);
}

static void begin_loading(const struct broker *b)
{
    if (!retained_cache_begin_loading())
        return;
    reload.workers_behind = b->worker_count;
    for (unsigned i = 0; i < b->worker_count; i++)
        worker_call(b->workers[i], confirm_loading, NULL);
}

/* ---- deciding ---- */

static void measure_portion(struct worker *w, UNUSED void *arg)
{
    struct message *m;
    bool            goes_on;

    while ((m = retained_read_take(reload.read)) != NULL) {
        reload.measured_bytes += message_size(m) + CACHE_BYTES_PER_MESSAGE;
        reload.measured_count++;
        message_unref(m);
    }
    goes_on = fits_with_margin(reload.measured_bytes) && !w->stopping;
    if (goes_on && !retained_read_has_ended(reload.read)) {
        retained_read_ask(reload.read, w, measure_portion, NULL);
        return;
    }
    reload.mean_bytes = reload.measured_bytes / max_u64(reload.measured_count, 1) + 1;
    if (retained_read_has_failed(reload.read))
        reload.pause_ms = HOUR_MS;
    else if (goes_on)
        begin_loading(w->broker);
    end_pass(w);
}

static void note_drop(const struct worker *w)
{
    bool is_repeated = reload.drops > 0 && w->now_ms - reload.dropped_ms < DAY_MS;

    reload.drops = retained_cache_drops();
    reload.pause_ms = is_repeated ? min_u64(reload.pause_ms * 2, HOUR_MS) : PAUSE_MIN_MS;
    reload.dropped_ms = reload.paused_ms = w->now_ms;
    reload.mean_bytes = retained_cache_mean_bytes();
}

/* Messages may have been replaced by smaller ones, so the estimate is trusted for only an hour. */
static bool is_worth_measuring(const struct worker *w)
{
    uint64_t waited_ms = w->now_ms - reload.paused_ms;
    uint64_t mean_bytes = waited_ms < HOUR_MS ? reload.mean_bytes : sizeof(struct message) + CACHE_BYTES_PER_MESSAGE;

    return waited_ms >= reload.pause_ms &&
           fits_with_margin(mean_bytes * retained_topics_count(retainer_logged_topics()));
}

static void on_tick(struct worker *w)
{
    if (w->index != 0 || w->stopping || retained_cache_state() != CACHE_ABSENT || !w->broker->durable)
        return;
    if (reload.drops != retained_cache_drops())
        note_drop(w);
    if (reload.read || reload.workers_behind > 0 || !is_worth_measuring(w))
        return;
    reload.measured_bytes = reload.measured_count = 0;
    begin_pass(w, measure_portion);
}

static void on_stopped(struct worker *w)
{
    if (w->index == 0)
        end_pass(w);
}

void retained_reload_start(void)
{
    hook_add_worker_tick(on_tick);
    hook_add_worker_stopped(on_stopped);
}
