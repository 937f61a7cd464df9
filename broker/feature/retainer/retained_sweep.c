/* retained_sweep.c - see retained_sweep.h. */
#include "broker/feature/retainer/retained_sweep.h"

#include "broker/core/broker.h"
#include "broker/core/durable/feed/retained_ended.h"
#include "broker/core/hook.h"
#include "broker/core/worker.h"
#include "broker/feature/retainer/retained_expiring.h"
#include "broker/feature/retainer/retained_search.h"
#include "broker/feature/retainer/retainer.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/mqtt/message.h"

enum {
    FOUND_MAX = 256,
    NODES_PER_TURN = 4096,
    PAUSE_MIN_MS = 10000,
    PAUSE_MAX_MS = 3600000,
    PAUSE_FACTOR = 20,
    MESSAGES_PER_LOOKUP = 16, /* a scan passes so many at the cost of one lookup */
};

static _Atomic uint64_t first_expiry_ms =
    UINT64_MAX; /* monotonic; of the unlisted topics that were noted since the last scan began */
static atomic_size_t stored_count; /* retainer_count() at the last tick */

static struct {
    struct retained_search *search; /* NULL: none is under way */
    struct buffer           topics; /* that this sweep looks up; empty: it scans all */
    struct cursor           next_topic;
    uint64_t                began_ms, ended_ms;
    bool                    is_posted;
} sweep;

static void note_expiry(uint64_t at_ms)
{
    uint64_t known = atomic_load(&first_expiry_ms);

    while (at_ms < known && !atomic_compare_exchange_weak(&first_expiry_ms, &known, at_ms))
        continue;
}

void retained_sweep_note(const struct message *m)
{
    uint64_t at_ms;

    if (!(m->flags & MESSAGE_EXPIRES) || m->flags & MESSAGE_SYS)
        return;
    at_ms = m->received_ms + (uint64_t)m->expiry_s * 1000;
    if (at_ms < atomic_load(&first_expiry_ms))
        note_expiry(retained_expiring_add(message_topic(m), at_ms, atomic_load(&stored_count)));
}

/* Takes over the reference. */
static void remove_if_expired(struct message *m, uint64_t now_ms)
{
    uint32_t left_s;

    if (message_remaining(m, now_ms, &left_s))
        retained_sweep_note(m);
    else
        message_unref(retained_search_current(sweep.search, m, now_ms));
    message_unref(m);
}

static void end_sweep(const struct worker *w)
{
    retained_search_free(sweep.search);
    sweep.search = NULL;
    buffer_clear(&sweep.topics);
    buffer_release_if_empty(&sweep.topics);
    sweep.ended_ms = w->now_ms;
}

static void begin_search(void)
{
    struct view filter = cursor_left(&sweep.next_topic) > 0 ? read_le_view(&sweep.next_topic, 2) : VIEW_NONE;

    retained_search_free(sweep.search);
    sweep.search = retained_search_new(retainer_store(), filter);
    retained_search_skip_remote(sweep.search);
}

static void continue_sweep(struct worker *w, UNUSED void *arg)
{
    unsigned         nodes = min_u32(w->conf->retainer.msg_clear_limit, NODES_PER_TURN);
    enum search_step step = SEARCH_ON;

    sweep.is_posted = false;
    if (!sweep.search || w->stopping || retained_ended_is_busy())
        return; /* the next tick goes on */
    while (nodes > 0 && step == SEARCH_ON) {
        struct message *found[FOUND_MAX];
        size_t          count;

        step = retained_search_next(sweep.search, &nodes, found, FOUND_MAX, &count);
        for (size_t i = 0; i < count; i++)
            remove_if_expired(found[i], w->now_ms);
    }
    if (step == SEARCH_END && cursor_left(&sweep.next_topic) > 0) {
        begin_search();
        step = SEARCH_ON;
    }
    sweep.is_posted = step != SEARCH_END;
    switch (step) {
    case SEARCH_ON:   worker_call(w, continue_sweep, NULL); break;
    case SEARCH_DISK: retained_search_ask(sweep.search, w, continue_sweep, NULL); break;
    case SEARCH_END:  end_sweep(w); break;
    }
}

static bool is_pause_over(const struct worker *w)
{
    uint64_t interval_ms = w->conf->retainer.msg_clear_interval;
    uint64_t pause_ms = min_u64((sweep.ended_ms - sweep.began_ms) * PAUSE_FACTOR, PAUSE_MAX_MS);

    if (interval_ms > 0)
        return w->now_ms - sweep.began_ms >= interval_ms;
    return w->now_ms - sweep.ended_ms >= max_u64(pause_ms, PAUSE_MIN_MS);
}

static void begin_sweep_if_due(const struct worker *w)
{
    size_t due = retained_expiring_take(w->now_ms, &sweep.topics);
    bool   scans_all = w->conf->retainer.msg_clear_interval > 0 || w->now_ms >= atomic_load(&first_expiry_ms) ||
                     due * MESSAGES_PER_LOOKUP > retainer_count();

    if (!scans_all && due == 0)
        return;
    if (scans_all) { /* it lists the topics again, without those that have been deleted */
        (void)retained_expiring_take(UINT64_MAX, NULL);
        buffer_clear(&sweep.topics);
        atomic_store(&first_expiry_ms, UINT64_MAX);
    }
    sweep.next_topic = cursor_of(buffer_view(&sweep.topics));
    sweep.began_ms = w->now_ms;
    begin_search();
}

static void on_tick(struct worker *w)
{
    if (w->index != 0)
        return;
    retained_ended_tick(w);
    atomic_store(&stored_count, retainer_count());
    if (sweep.began_ms == 0)
        sweep.began_ms = sweep.ended_ms = w->now_ms;
    if (!sweep.search && is_pause_over(w))
        begin_sweep_if_due(w);
    if (!sweep.is_posted)
        continue_sweep(w, NULL);
}

static void on_stopped(struct worker *w)
{
    if (w->index == 0)
        end_sweep(w);
}

/* A message from disk gets its lifetime when it is read. */
static void on_conf_changed(UNUSED struct broker *b, const struct conf *before, const struct conf *after)
{
    if (before->retainer.msg_expiry_interval != after->retainer.msg_expiry_interval ||
        before->retainer.msg_expiry_interval_override != after->retainer.msg_expiry_interval_override)
        note_expiry(0);
}

void retained_sweep_start(void)
{
    hook_add_worker_tick(on_tick);
    hook_add_worker_stopped(on_stopped);
    hook_add_conf_changed(on_conf_changed);
}
