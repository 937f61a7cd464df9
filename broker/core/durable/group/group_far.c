/* group_far.c - members of a shared group on all nodes, as its desk sees them. */
#include "broker/core/durable/group/group_far.h"

#include <stdlib.h>

#include "broker/core/durable/group/group_roll.h"
#include "broker/core/durable/group/group_word.h"
#include "broker/core/durable/group/log_group_parts.h"
#include "broker/core/worker.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/mqtt/message.h"
#include "broker/loss/message_loss.h"

/* ---- giving ---- */

struct far_gift group_far_gift(struct group_entry *e, const struct shared_member *member)
{
    const struct far_member *far = CONTAINER_OF(member, const struct far_member, member);

    e->site = far->site;
    e->number = far->number;
    return (struct far_gift){
        .site = far->site, .member = far->number, .fid = e->fid, .n = e->n, .assigned = e->assigned, .shard = e->shard
    };
}

void group_far_give(struct worker *w, struct shared_group *g, const struct far_gift *gift, struct message *m)
{
    struct group_word word = { .kind = WORD_GIVE,
                               .room = (uint16_t)(1 + shared_publisher(m)),
                               .shard = gift->shard,
                               .group = g->log_name,
                               .member = gift->member,
                               .fid = gift->fid,
                               .n = gift->n,
                               .assigned = gift->assigned };
    uint32_t          left_s;

    if (message_remaining(m, w->now_ms, &left_s)) {
        group_tell(w, gift->site, &word, m);
    } else {
        delivery_report_drop(w, m, METRIC_DELIVERY_DROPPED_EXPIRED, 1);
        if (m->qos > 0 && m->has_default_expiry)
            message_loss_count(REFUSAL_AT(DELIVERY, NO_COUNTER, .reason = "expired", .topic = message_topic(m)));
        (void)log_group_done(w, g, m);
    }
    message_unref(m);
}

/* ---- members; under the lock ---- */

/* A publisher that has moved on to another member meanwhile stays there. */
static void restore_sticky_picks(struct shared_group *g, uint64_t member_id, uint64_t publishers)
{
    for (; publishers; publishers &= publishers - 1) {
        uint64_t                   *pick = &g->stuck[__builtin_ctzll(publishers)];
        const struct shared_member *current = shared_member_find(g, *pick);

        if (!current || !shared_is_here(current))
            *pick = member_id;
    }
}

static void note_member(struct shared_group *g, uint64_t from, const struct group_word *word)
{
    struct far_member *m = shared_far_find(g, from, word->member);

    if (!m) {
        m = mem_zalloc(sizeof(*m));
        m->site = from;
        m->number = word->member;
        m->member.client_hash = word->fid;
        shared_far_add(g, m);
    }
    m->is_here = word->flag;
    m->member.room = word->room;
    m->member.full = false;
    restore_sticky_picks(g, m->member.id, word->assigned);
    m->asked = word->n ? word->n : group_roll_newest();    /* who joins while others still answer has not gone */
}

static void forget_member(struct shared_group *g, uint64_t from, const struct group_word *word)
{
    struct far_member *m = shared_far_find(g, from, word->member);

    if (m)
        shared_far_remove(g, m);    /* what it has it may still complete */
}

bool group_far_has_members(struct shared_group *g)
{
    bool some;

    (void)pthread_mutex_lock(&g->lock);
    some = g->count > 0;
    (void)pthread_mutex_unlock(&g->lock);
    return some;
}

bool group_far_has_silent(struct shared_group *g)
{
    bool found = false;

    (void)pthread_mutex_lock(&g->lock);
    for (uint32_t i = 0; i < g->count && !found; i++)
        found = shared_is_here(g->members[i]) && g->members[i]->full && g->members[i]->given == 0;
    (void)pthread_mutex_unlock(&g->lock);
    return found;
}

bool group_far_is_full(struct shared_group *g, uint64_t *done)
{
    const struct log_group *lg = shared_log(g);
    bool                    is_full = false;

    *done = 0;
    (void)pthread_mutex_lock(&g->lock);
    if (lg) {
        *done = lg->done;
        is_full = lg->share_bytes > 0 || (lg->waiting_count > 0 && !shared_has_room(g));
    }
    (void)pthread_mutex_unlock(&g->lock);
    return is_full;
}

/* ---- messages; under the lock ---- */

/* One that its node has since an earlier desk gave it. */
static void note_held(struct shared_group *g, uint64_t from, const struct group_word *word)
{
    struct log_group   *lg = shared_log(g);
    struct group_number at = { word->shard, word->fid, word->n };
    struct group_entry *e = group_entry_numbered(lg, &at);
    struct far_member  *m = shared_far_find(g, from, word->member);

    if (e && e->state == ENTRY_DOUBTFUL && e->site == from && e->number == word->member)
        e->state = ENTRY_GIVEN;
    if (e && e->state != ENTRY_WAITING)
        return;
    if (e) {
        group_entry_remove(lg, e);
    } else {
        e = mem_zalloc(sizeof(*e));
        *e = (struct group_entry){ .shard = word->shard, .fid = word->fid, .n = word->n };
        group_entry_add(lg, e);
    }
    e->state = ENTRY_GIVEN;
    e->assigned = word->assigned;
    e->site = from;
    e->number = word->member;
    e->member = m ? m->member.id : UINT64_MAX;
    if (m)
        m->member.given++;
}

static void note_done(struct shared_group *g, const struct group_word *word)
{
    struct log_group   *lg = shared_log(g);
    struct group_entry *e = group_entry_numbered(lg, &(struct group_number){ word->shard, word->fid, word->n });

    if (!e || e->state == ENTRY_COMPLETED)
        return;
    lg->done++;
    group_entry_release(g, e, false);
    if (e->message)
        group_entry_forget(lg, e);
    else
        e->state = ENTRY_COMPLETED;    /* it is passed over when it is read */
}

static bool is_open_at(const struct group_entry *e, uint64_t site)
{
    return (e->state == ENTRY_GIVEN || e->state == ENTRY_DOUBTFUL) && e->site == site;
}

static void note_back(struct shared_group *g, uint64_t from, const struct group_word *word)
{
    struct group_entry *e =
        group_entry_numbered(shared_log(g), &(struct group_number){ word->shard, word->fid, word->n });

    if (!e || !is_open_at(e, from) || e->number != word->member)    /* others have it by now */
        return;
    e->assigned = word->assigned;
    group_entry_put_back(g, e, word->flag ? RETURN_NO_ROOM : RETURN_UNSENT); /* that node has counted it */
}

/* What the node has, or only what it is doubted to have. */
static void take_back_from(struct shared_group *g, struct log_group *lg, uint64_t site, bool doubtful)
{
    for (size_t i = 0; i < lg->numbers.bucket_count; i++) {
        for (struct table_item *it = lg->numbers.buckets[i], *next; it; it = next) {
            struct group_entry *e = CONTAINER_OF(it, struct group_entry, number_item);

            next = it->next;
            if (is_open_at(e, site) && (!doubtful || e->state == ENTRY_DOUBTFUL))
                group_entry_put_back(g, e, RETURN_UNACKNOWLEDGED);
        }
    }
}

void group_far_lose(struct shared_group *g, uint64_t site)
{
    struct log_group *lg = shared_log(g);

    (void)pthread_mutex_lock(&g->lock);
    if (lg)
        take_back_from(g, lg, site, false);
    for (uint32_t i = g->count; i-- > 0;) {
        struct far_member *m = CONTAINER_OF(g->members[i], struct far_member, member);

        if (m->site == site)
            shared_far_remove(g, m);
    }
    (void)pthread_mutex_unlock(&g->lock);
    if (lg)
        log_group_pump_soon(g);
}

void group_far_doubt(struct shared_group *g, uint64_t site)
{
    struct log_group *lg = shared_log(g);

    if (!lg)
        return;
    (void)pthread_mutex_lock(&g->lock);
    for (size_t i = 0; i < lg->numbers.bucket_count; i++) {
        for (struct table_item *it = lg->numbers.buckets[i]; it; it = it->next) {
            struct group_entry *e = CONTAINER_OF(it, struct group_entry, number_item);

            if (is_open_at(e, site))
                e->state = ENTRY_DOUBTFUL;
        }
    }
    (void)pthread_mutex_unlock(&g->lock);
}

void group_far_keep_answered(struct shared_group *g, uint64_t site, uint64_t question)
{
    struct log_group *lg = shared_log(g);

    (void)pthread_mutex_lock(&g->lock);
    for (uint32_t i = g->count; i-- > 0;) {
        struct far_member *m = CONTAINER_OF(g->members[i], struct far_member, member);

        if (m->site == site && m->asked < question)
            shared_far_remove(g, m);
    }
    if (lg)
        take_back_from(g, lg, site, true);
    (void)pthread_mutex_unlock(&g->lock);
    if (lg)
        log_group_pump_soon(g);
}

/* ---- words ---- */

void group_far_hear(struct worker *w, struct shared_group *g, uint64_t from, const struct group_word *word)
{
    if (word->kind == WORD_DONE && word->flag)
        group_progress_add(w, word->shard, word->fid, word->n, word->assigned != 0);
    (void)pthread_mutex_lock(&g->lock);
    if (word->kind == WORD_MEMBER)
        note_member(g, from, word);
    else if (word->kind == WORD_LEFT)
        forget_member(g, from, word);
    else if (shared_log(g) && word->kind == WORD_HOLDS)
        note_held(g, from, word);
    else if (shared_log(g) && word->kind == WORD_DONE)
        note_done(g, word);
    else if (shared_log(g) && word->kind == WORD_BACK)
        note_back(g, from, word);
    (void)pthread_mutex_unlock(&g->lock);
    if (shared_log(g))
        log_group_pump_soon(g);
}
