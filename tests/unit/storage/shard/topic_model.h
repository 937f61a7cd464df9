#pragma once
/*
 * topic_model.h - a topic shard as lists that are walked from end to end: dull, and obviously right (sessions.md §5.1).
 *
 * Each model_*() does what one command does and answers what it should. Nothing
 * is ever written; everything ever appended stays, and the floor is a number.
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include <cmocka.h>

#include "storage/shard/command.h"
#include "tests/unit/model.h"

enum {
    M_FILTERS = 64,
    M_WANTS = 6,
    M_MESSAGES = 4000,
    M_PRODUCERS = 8,
    M_SESSIONS = 8,
    M_IDS = 16,
    M_TOPICS = 64,
    M_DELAYED = 512,
    M_HOUR_MS = 3600 * 1000,
};

struct m_message {
    char     topic[MODEL_TOPIC_SIZE];
    char     payload[16];
    uint8_t  flags;
    uint64_t deadline_ms;
};

struct m_want {
    uint16_t c;
    uint64_t token;
    uint64_t floor;
    uint32_t max_len;
    uint8_t  wants;
};

struct m_filter {
    uint64_t      fid;    /* 0: gone */
    uint8_t       kind;
    char          text[MODEL_TOPIC_SIZE + 16];
    uint64_t      head;
    uint64_t      floor;
    struct m_want wants[M_WANTS];
    unsigned      want_count;
    unsigned      messages[M_MESSAGES];    /* [n - 1]: which of model.messages */
    bool          lesser[M_MESSAGES + 1];  /* [n]: it yields, and came under a limit */
    uint64_t      gone;                    /* nobody reads those up to here */
};

struct m_producer {
    bool            there;
    struct producer who;
    uint64_t        last;
    uint64_t        used_ms;
};

struct m_session {
    bool     there;
    uint64_t sid;
    uint32_t epoch;
    uint64_t used_ms;
    uint16_t ids[M_IDS];
    unsigned id_count;
};

struct m_delayed {
    bool             there;
    uint64_t         due_ms;
    struct m_message message;
};

struct model {
    struct m_filter   filters[M_FILTERS];      /* in the order they were made */
    unsigned          filter_count;
    struct m_message  messages[M_MESSAGES];
    unsigned          message_count;
    struct m_producer producers[M_PRODUCERS];
    struct m_session  sessions[M_SESSIONS];
    struct m_message  retained[M_TOPICS];      /* topic empty: free */
    struct m_delayed  delayed[M_DELAYED];      /* in the order they came */
    unsigned          delayed_count;
    uint64_t          time_ms;
};

/* ---- time ---- */

/* Without receipts, but for that of a will. */
static bool model_is_unused(const struct m_session *s)
{
    return s->id_count == 0 || (s->id_count == 1 && s->ids[0] == 0);
}

/* An hour unused: producers are looked at each minute, a session in the minute its client shard has in the hour. */
static void model_time(struct model *m, uint64_t time_ms)
{
    uint64_t from = m->time_ms / 60000;
    uint64_t to = time_ms / 60000;

    m->time_ms = time_ms;
    for (unsigned i = 0; i < M_PRODUCERS && from < to; i++) {
        struct m_producer *p = &m->producers[i];

        if (p->there && !(p->who.lane & PRODUCER_LINK) && p->used_ms + M_HOUR_MS <= time_ms)
            p->there = false;
    }
    for (uint64_t minute = from + 1; minute <= to; minute++) {
        for (unsigned i = 0; i < M_SESSIONS; i++) {
            struct m_session *s = &m->sessions[i];

            if (s->there && (s->sid >> 48) % 60 == minute % 60 && model_is_unused(s) &&
                s->used_ms + M_HOUR_MS <= time_ms)
                s->there = false;
        }
    }
}

/* ---- filters ---- */

static struct m_filter *model_filter(struct model *m, uint64_t fid)
{
    for (unsigned i = 0; i < m->filter_count; i++)
        if (fid && m->filters[i].fid == fid)
            return &m->filters[i];
    return NULL;
}

static struct m_want *model_want(struct m_filter *f, uint16_t c)
{
    for (unsigned i = 0; f && i < f->want_count; i++)
        if (f->wants[i].c == c)
            return &f->wants[i];
    return NULL;
}

static void model_raise(struct m_filter *f, uint64_t n)
{
    if (n > f->head)
        n = f->head;
    if (n > f->floor)
        f->floor = n;
}

static uint64_t model_lowest(const struct m_filter *f)
{
    uint64_t lowest = UINT64_MAX;

    for (unsigned i = 0; i < f->want_count; i++)
        if (f->wants[i].floor < lowest)
            lowest = f->wants[i].floor;
    return lowest;
}

/* NULL: there is no room in the model for another one. */
static struct m_filter *model_iadd(struct model *m, uint64_t place, uint8_t kind, const char *text, uint16_t c,
                                   uint32_t max_len, uint8_t wants)
{
    struct m_filter *f = NULL;
    struct m_want   *w;

    for (unsigned i = 0; i < m->filter_count; i++)
        if (m->filters[i].fid && m->filters[i].kind == kind && strcmp(m->filters[i].text, text) == 0)
            f = &m->filters[i];
    if (!f) {
        f = &m->filters[m->filter_count++];
        f->fid = place;
        f->kind = kind;
        strcpy(f->text, text);
    }
    w = model_want(f, c);
    if (!w) {
        w = &f->wants[f->want_count++];
        *w = (struct m_want){ .c = c, .floor = f->head, .max_len = max_len };
    }
    w->token = place;
    w->max_len = !max_len || !w->max_len ? 0 : max_len > w->max_len ? max_len : w->max_len;
    w->wants |= wants;
    return f;
}

static void model_idel(struct model *m, uint64_t fid, uint16_t c, uint64_t token)
{
    struct m_filter *f = model_filter(m, fid);
    struct m_want   *w = model_want(f, c);

    if (!w || w->token != token)
        return;
    *w = f->wants[--f->want_count];
    if (f->want_count == 0)
        f->fid = 0;
    else
        model_raise(f, model_lowest(f));
}

static void model_floor(struct model *m, uint64_t fid, uint16_t c, uint64_t n)
{
    struct m_filter *f = model_filter(m, fid);
    struct m_want   *w = model_want(f, c);

    if (!w)
        return;
    if (n > f->head)
        n = f->head;
    if (n <= w->floor)
        return;
    w->floor = n;
    model_raise(f, model_lowest(f));
}

static void model_trim(struct model *m, uint64_t fid, uint64_t n)
{
    struct m_filter *f = model_filter(m, fid);

    if (f)
        model_raise(f, n);
}

/* ---- publishing ---- */

static const char *model_pattern(const struct m_filter *f)
{
    return f->kind == 1 ? strchr(f->text + strlen("$share/"), '/') + 1 : f->text;
}

static bool model_is_gone(const struct m_filter *f, uint64_t n)
{
    return n <= f->gone && f->lesser[n];
}

static uint64_t model_left(const struct m_filter *f)
{
    uint64_t left = 0;

    for (uint64_t n = f->floor + 1; n <= f->head; n++)
        left += !model_is_gone(f, n);
    return left;
}

/* The oldest that is left goes, and what went before it. */
static void model_raise_over(struct m_filter *f)
{
    while (model_is_gone(f, f->floor + 1))
        model_raise(f, f->floor + 1);
    model_raise(f, f->floor + 1);
}

static void model_keep_length(struct m_filter *f, const struct m_message *newest)
{
    uint32_t longest = 0;
    bool     raised = false;

    for (unsigned i = 0; i < f->want_count; i++) {
        if (f->wants[i].max_len == 0)
            return;
        if (f->wants[i].max_len > longest)
            longest = f->wants[i].max_len;
    }
    f->lesser[f->head] = f->kind == 0 && newest->flags & STORED_YIELDS;
    if (f->head - f->floor <= longest)
        return;
    while (model_left(f) > longest) {
        uint64_t n = f->gone > f->floor ? f->gone + 1 : f->floor + 1;

        while (n <= f->head && !f->lesser[n])
            n++;
        if (n <= f->head)
            f->gone = n;
        else
            model_raise_over(f);
        raised = n > f->head;
    }
    if (!raised && f->head - f->floor - model_left(f) > longest * 8)
        model_raise_over(f);
    while (model_is_gone(f, f->floor + 1))
        model_raise(f, f->floor + 1);
}

static void model_retain(struct model *m, const struct m_message *message)
{
    struct m_message *slot = NULL;

    for (unsigned i = 0; i < M_TOPICS; i++)
        if (strcmp(m->retained[i].topic, message->topic) == 0)
            slot = &m->retained[i];
    for (unsigned i = 0; i < M_TOPICS && !slot; i++)
        if (!m->retained[i].topic[0])
            slot = &m->retained[i];
    assert_non_null(slot);
    *slot = *message;
    if (!message->payload[0])
        slot->topic[0] = '\0';
}

static bool model_keeps(const struct m_filter *f, const struct m_message *message)
{
    for (unsigned i = 0; i < f->want_count; i++)
        if ((message->flags & (STORED_QOS | STORED_KEPT)) || (f->wants[i].wants & WANTS_QOS0))
            return true;
    return false;
}

static enum pub_result model_message(struct model *m, const struct m_message *message)
{
    bool     taken = false;
    unsigned which = m->message_count;

    if (message->deadline_ms && message->deadline_ms <= m->time_ms)
        return PUB_NOBODY;
    for (unsigned i = 0; i < m->filter_count; i++) {
        struct m_filter *f = &m->filters[i];

        if (!f->fid || !model_match(model_pattern(f), message->topic) || !model_keeps(f, message))
            continue;
        taken = true;
        f->messages[f->head++] = which;
        model_keep_length(f, message);
    }
    if (taken)
        m->messages[m->message_count++] = *message;
    if (message->flags & STORED_RETAIN) {
        model_retain(m, message);
        taken = taken || message->payload[0];
    }
    return taken ? PUB_STORED : PUB_NOBODY;
}

static unsigned model_number(struct model *m, const struct producer *who, uint64_t number)
{
    struct m_producer *p = NULL;

    for (unsigned i = 0; i < M_PRODUCERS; i++)
        if (m->producers[i].there && memcmp(&m->producers[i].who, who, sizeof(*who)) == 0)
            p = &m->producers[i];
    if (p && number <= p->last)
        return PUB_ALREADY;
    if (p && number > p->last + 1)
        return PUB_GAP;
    for (unsigned i = 0; i < M_PRODUCERS && !p; i++)
        if (!m->producers[i].there)
            p = &m->producers[i];
    *p = (struct m_producer){ true, *who, number, m->time_ms };
    return PUB_APPLIED;
}

static struct m_session *model_session(struct model *m, uint64_t sid)
{
    for (unsigned i = 0; i < M_SESSIONS; i++)
        if (m->sessions[i].there && m->sessions[i].sid == sid)
            return &m->sessions[i];
    return NULL;
}

static bool model_take_id(struct m_session *s, uint16_t id, bool remove)
{
    for (unsigned i = 0; i < s->id_count; i++) {
        if (s->ids[i] != id)
            continue;
        if (remove)
            s->ids[i] = s->ids[--s->id_count];
        return true;
    }
    return false;
}

/* Identifier 0 is a will's (sessions.md §7.10): a new epoch forgets it. */
static void model_forget_will(struct m_session *s, uint32_t epoch)
{
    if (s->epoch < epoch)
        (void)model_take_id(s, 0, true);
}

/* PUB_NOBODY: go on. */
static enum pub_result model_receipt(struct model *m, const struct pub_item *item)
{
    struct m_session *s = model_session(m, item->sid);

    for (unsigned i = 0; i < M_SESSIONS && !s; i++) {
        if (m->sessions[i].there)
            continue;
        s = &m->sessions[i];
        *s = (struct m_session){ .there = true, .sid = item->sid, .epoch = item->epoch };
    }
    if (s->epoch > item->epoch)
        return PUB_FENCED;
    model_forget_will(s, item->epoch);
    if (model_take_id(s, item->packet_id, false)) {
        if (s->epoch < item->epoch)
            s->used_ms = m->time_ms;
        s->epoch = item->epoch;
        return PUB_DUPLICATE;
    }
    s->epoch = item->epoch;
    s->used_ms = m->time_ms;
    s->ids[s->id_count++] = item->packet_id;
    return PUB_NOBODY;
}

static enum pub_result model_item(struct model *m, const struct pub_item *item, const struct m_message *message)
{
    enum pub_result receipt = item->flags & PUB_RECEIPT ? model_receipt(m, item) : PUB_NOBODY;

    if (receipt != PUB_NOBODY || (item->flags & PUB_RECEIPT_ONLY))
        return receipt;
    if (item->flags & PUB_DUE) {
        assert_true(m->delayed_count < M_DELAYED);
        m->delayed[m->delayed_count++] = (struct m_delayed){ true, item->due_ms, *message };
        return PUB_STORED;
    }
    return model_message(m, message);
}

/* 0, 1, or -1: fenced. */
static int model_rrel(struct model *m, const struct rrel *r)
{
    struct m_session *s = model_session(m, r->sid);

    if (!s)
        return 0;
    if (s->epoch > r->epoch)
        return -1;
    model_forget_will(s, r->epoch);
    s->epoch = r->epoch;
    s->used_ms = m->time_ms;
    return model_take_id(s, r->packet_id, true);
}

static void model_rdrop(struct model *m, uint64_t sid)
{
    struct m_session *s = model_session(m, sid);

    if (s)
        s->there = false;
}

static unsigned model_fire(struct model *m, uint64_t due_ms)
{
    unsigned fired = 0;

    if (due_ms > m->time_ms)
        due_ms = m->time_ms;
    for (;;) {
        struct m_delayed *first = NULL;

        for (unsigned i = 0; i < m->delayed_count; i++) {
            struct m_delayed *d = &m->delayed[i];

            if (d->there && d->due_ms <= due_ms && (!first || d->due_ms < first->due_ms))
                first = d;
        }
        if (!first)
            return fired;
        first->there = false;
        (void)model_message(m, &first->message);
        fired++;
    }
}
