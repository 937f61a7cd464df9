/* group_roll.c - which nodes have members of a group, and whether they have answered. */
#include "broker/core/durable/group/group_roll.h"

#include <stdlib.h>

#include "broker/core/broker.h"
#include "broker/core/durable/durable.h"
#include "broker/core/durable/group/group_far.h"
#include "broker/core/durable/group/group_word.h"
#include "broker/core/peers/nodes.h"
#include "broker/core/routing/shared_sub.h"
#include "broker/core/worker.h"
#include "broker/lib/base/mem.h"
#include "cluster/consensus/cluster.h"

enum {
    SILENT_MS = 5000,    /* between questions to nodes whose members seem to have no room */
    STUCK_MS = 10000,    /* all members are full, and none has completed anything: what do they have? */
};

struct roll_site {
    uint64_t site;
    uint64_t connection;    /* of ours with it; 0: this node */
    uint64_t question;      /* the last, */
    unsigned answers;       /* by so many of its workers */
    bool     answered;      /* by all of them */
    bool     seen;          /* still has members */
};

static _Atomic uint64_t questions;    /* asked so far by all desks of this process */

void group_roll_begin(struct group_roll *r, struct shared_group *g, struct view filter)
{
    *r = (struct group_roll){ .group = g, .filter = filter };
}

void group_roll_end(struct group_roll *r)
{
    free(r->sites);
    *r = (struct group_roll){ 0 };
}

static struct roll_site *find_site(const struct group_roll *r, uint64_t site)
{
    for (unsigned i = 0; i < r->count; i++) {
        if (r->sites[i].site == site)
            return &r->sites[i];
    }
    return NULL;
}

/* ---- asking ---- */

static void ask(struct group_roll *r, struct worker *w, struct roll_site *s)
{
    const struct durable *d = w->broker->durable;
    uint64_t              name = r->group->log_name;
    struct group_word     word = { .kind = WORD_ASK, .group = name };

    word.n = s->question = atomic_fetch_add_explicit(&questions, 1, memory_order_relaxed) + 1;
    word.assigned = cluster_led_term(d->cluster, (uint16_t)(name % d->placement.shards));
    s->answers = 0;
    s->answered = false;
    r->asked_ms = w->now_ms;
    group_tell(w, s->site, &word, NULL);
}

/* ... and others get whatever it does not say that it has. */
static void ask_all(struct group_roll *r, struct worker *w, struct roll_site *s)
{
    group_far_doubt(r->group, s->site);
    ask(r, w, s);
}

static void lose(struct group_roll *r, struct roll_site *s)
{
    group_far_lose(r->group, s->site);
    *s = r->sites[--r->count];
}

/* ---- who is there ---- */

struct roll_call {
    struct group_roll *roll;
    struct worker     *worker;
};

/* Over a new connection it is asked again: what was under way is lost, and all it had if it began anew. */
static void see_site(void *arg, uint64_t site, uint64_t connection)
{
    const struct roll_call *call = arg;
    struct group_roll      *r = call->roll;
    struct roll_site       *s = find_site(r, site);

    if (s && s->connection != connection) {
        s->connection = connection;
        ask_all(r, call->worker, s);
    }
    if (!s) {
        r->sites = mem_realloc(r->sites, (r->count + 1) * sizeof(*r->sites));
        s = &r->sites[r->count++];
        *s = (struct roll_site){ .site = site, .connection = connection };
        ask(r, call->worker, s);
    }
    s->seen = true;
}

void group_roll_call(struct group_roll *r, struct worker *w)
{
    struct roll_call call = { r, w };

    for (unsigned i = 0; i < r->count; i++)
        r->sites[i].seen = false;
    see_site(&call, w->broker->durable->site, 0);
    nodes_with_group(w, r->filter, r->group->log_name, see_site, &call);
    for (unsigned i = r->count; i-- > 0;) {
        if (!r->sites[i].seen)
            lose(r, &r->sites[i]);
    }
}

bool group_roll_knows(struct group_roll *r, struct worker *w, uint64_t site)
{
    uint64_t connection;

    if (find_site(r, site))
        return true;
    connection = nodes_connection(w, site);
    if (connection)
        see_site(&(struct roll_call){ r, w }, site, connection);
    return false;
}

/* ---- answers ---- */

void group_roll_answered(struct group_roll *r, uint64_t site, const struct group_word *word)
{
    struct roll_site *s = find_site(r, site);

    if (word->n != s->question || ++s->answers < word->room)
        return;
    s->answered = true;
    group_far_keep_answered(r->group, site, s->question);
}

uint64_t group_roll_newest(void)
{
    return atomic_load_explicit(&questions, memory_order_relaxed);
}

bool group_roll_is_complete(const struct group_roll *r)
{
    for (unsigned i = 0; i < r->count; i++) {
        if (!r->sites[i].answered)
            return false;
    }
    return true;
}

/* ---- once a second ---- */

/* A slow member costs no more than a question now and then; one whose word was lost would hold up the group for good. */
static bool is_stuck(struct group_roll *r, const struct worker *w)
{
    uint64_t done;
    bool     is_full = group_far_is_full(r->group, &done);

    if (!is_full || done != r->done || r->done_ms == 0) {
        r->done = done;
        r->done_ms = w->now_ms;
    }
    return w->now_ms - r->done_ms >= STUCK_MS;
}

void group_roll_repeat(struct group_roll *r, struct worker *w)
{
    if (is_stuck(r, w)) {
        r->done_ms = w->now_ms;
        for (unsigned i = 0; i < r->count; i++)
            ask_all(r, w, &r->sites[i]);
    } else if (w->now_ms - r->asked_ms >= SILENT_MS && group_far_has_silent(r->group)) {
        for (unsigned i = 0; i < r->count; i++)
            ask(r, w, &r->sites[i]);
    }
}
