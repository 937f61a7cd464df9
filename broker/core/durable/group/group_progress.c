/* group_progress.c - what members of shared groups have completed, on its way to the log in batches (GDONE). */
#include <stdlib.h>

#include "broker/core/broker.h"
#include "broker/core/durable/durable_parts.h"
#include "broker/core/durable/group/log_group.h"
#include "broker/core/worker.h"
#include "broker/lib/base/mem.h"
#include "storage/shard/placement.h"

enum {
    MARKS_MAX = 1024,      /* then it does not wait for the tick */
    PATIENCE_MS = 5000,    /* of those who wait: a desk begins without them before that (group_desk.c) */
};

static void add_range(struct worker *w, const struct group_mark *mark)
{
    struct durable_worker *dw = w->durable;

    if (dw->mark_count == dw->mark_room) {
        dw->mark_room = dw->mark_room ? dw->mark_room * 2 : 64;
        dw->marks = mem_realloc(dw->marks, dw->mark_room * sizeof(*dw->marks));
    }
    dw->marks[dw->mark_count++] = *mark;
}

void group_progress_add(struct worker *w, uint16_t shard, uint64_t fid, uint64_t n, bool assigned)
{
    if (!w->durable)    /* the node stops */
        return;
    add_range(w, &(struct group_mark){ .shard = shard, .assigned = assigned, .fid = fid, .first = n, .last = n });
    if (w->durable->mark_count >= MARKS_MAX)
        group_progress_commit(w);
}

static int compare(const void *a, const void *b)
{
    const struct group_mark *x = a, *y = b;

    if (x->shard != y->shard)
        return x->shard < y->shard ? -1 : 1;
    if (x->fid != y->fid)
        return x->fid < y->fid ? -1 : 1;
    if (x->assigned != y->assigned)
        return x->assigned ? 1 : -1;
    return (x->first > y->first) - (x->first < y->first);
}

/* ---- waiting for answers ---- */

/* A command under way. */
struct gdone {
    struct durable_request request;
    struct gdone          *next;      /* durable_worker.gdones */
    uint64_t               commit;    /* durable_worker.commits, when it went */
};

static bool is_awaited(const struct progress_wait *p, const struct gdone *g)
{
    return g->commit <= p->until && (p->is_wide || p->shard == g->request.proposal.group);
}

static bool is_there(const struct durable_worker *dw, const struct progress_wait *p)
{
    if (dw->commits < p->until)    /* something comes again, and has not gone yet */
        return false;
    for (const struct gdone *g = dw->gdones; g; g = g->next) {
        if (is_awaited(p, g))
            return false;
    }
    return true;
}

/* lost: a command whose answer will not come, or NULL. */
static void end_waits(struct worker *w, const struct gdone *lost)
{
    struct progress_wait **at = &w->durable->progress_waits, *p;

    while ((p = *at) != NULL) {
        bool is_lost = lost && is_awaited(p, lost);

        if (!is_lost && !is_there(w->durable, p) && w->now_ms - p->begun_ms < PATIENCE_MS) {
            at = &p->next;
            continue;
        }
        *at = p->next;
        p->done(p, w, !is_lost);
    }
}

void group_progress_wait(struct worker *w, struct view filter, struct progress_wait *p)
{
    struct durable_worker *dw = w->durable;

    p->is_wide = !placement_filter(&w->broker->durable->placement, filter, &p->shard);
    p->until = dw->commits;
    p->begun_ms = w->now_ms;
    if (is_there(dw, p)) {
        p->done(p, w, true);
        return;
    }
    p->next = dw->progress_waits;
    dw->progress_waits = p;
}

void group_progress_tick(struct worker *w)
{
    end_waits(w, NULL);
}

void group_progress_stop(struct worker *w)
{
    struct progress_wait *p;

    while ((p = w->durable->progress_waits) != NULL) {
        w->durable->progress_waits = p->next;
        p->done(p, w, false);
    }
    free(w->durable->marks);
}

/* ---- answers ---- */

/* Some lay too far beyond the oldest that is open: they come again, when others may have been told. Who waits for them waits for
 * that commit. */
static void add_again(struct worker *w, const struct gdone *g)
{
    struct cursor     c = cursor_of(buffer_view(&g->request.commands));
    struct gdone_item item;

    for (struct progress_wait *p = w->durable->progress_waits; p; p = p->next) {
        if (is_awaited(p, g))
            p->until = w->durable->commits + 1;
    }
    (void)read_bytes(&c, COMMAND_HEAD + 1);
    while (gdone_next(&c, &item))
        add_range(w, &(struct group_mark){ g->request.proposal.group, item.assigned, item.fid, item.first, item.last });
}

static void forget(struct durable_worker *dw, const struct gdone *g)
{
    struct gdone **at = &dw->gdones;

    while (*at != g)
        at = &(*at)->next;
    *at = g->next;
}

static void gdone_answered(struct durable_request *r, struct worker *w)
{
    struct gdone *g = CONTAINER_OF(r, struct gdone, request);

    if (w->durable) {
        forget(w->durable, g);
        if (r->proposal.status == ST_OK && r->answer.status == ST_AGAIN)
            add_again(w, g);
        end_waits(w, r->proposal.status == ST_CLOSED ? g : NULL);
    }
    durable_request_fini(r);
    free(g);
}

/* ---- GDONE ---- */

/* Neighbours become one range; an assigned one stays so short that a command has room for two. */
static bool join(struct group_mark *range, const struct group_mark *next)
{
    if (next->shard != range->shard || next->fid != range->fid || next->assigned != range->assigned ||
        next->first > range->last + 1 || (range->assigned && next->last - range->first >= GDONE_ASSIGNED_MAX / 2))
        return false;
    range->last = max_u64(range->last, next->last);
    return true;
}

static struct group_mark next_range(struct group_mark *marks, unsigned count, unsigned *at)
{
    struct group_mark range = marks[(*at)++];

    while (*at < count && join(&range, &marks[*at]))
        ++*at;
    return range;
}

static struct durable_request *new_gdone(struct durable_worker *dw, uint16_t shard)
{
    struct gdone *g = mem_zalloc(sizeof(*g));

    durable_request_init(&g->request, shard, gdone_answered);
    gdone_begin(durable_command(&g->request));
    g->commit = dw->commits;
    g->next = dw->gdones;
    dw->gdones = g;
    return &g->request;
}

void group_progress_commit(struct worker *w)
{
    struct durable_worker  *dw = w->durable;
    struct group_mark      *marks = dw->marks;
    unsigned                count = dw->mark_count;
    struct durable_request *r = NULL;
    uint64_t                assigned = 0;

    if (count == 0)
        return;
    dw->marks = NULL;
    dw->mark_count = dw->mark_room = 0;
    dw->commits++;
    qsort(marks, count, sizeof(*marks), compare);
    for (unsigned i = 0; i < count;) {
        struct group_mark range = next_range(marks, count, &i);
        uint64_t          of_these = range.assigned ? range.last - range.first + 1 : 0;

        if (r && (r->proposal.group != range.shard || assigned + of_these > GDONE_ASSIGNED_MAX)) {
            durable_propose(w, r);
            r = NULL;
        }
        if (!r) {
            r = new_gdone(dw, range.shard);
            assigned = 0;
        }
        assigned += of_these;
        gdone_add(&r->commands, &(struct gdone_item){ range.assigned, range.fid, range.first, range.last, false });
    }
    durable_propose(w, r);
    free(marks);
}
