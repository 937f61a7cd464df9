#pragma once
/*
 * memory_log.h - a struct log in memory for tests: requests wait until they are
 * flushed, and what was not flushed can be forgotten, as by a crash.
 */
#include <stdlib.h>
#include <string.h>

#include "broker/lib/base/buffer.h"
#include "broker/lib/base/mem.h"
#include "storage/log/log.h"

enum { MEMORY_LOG_GROUPS = 4 };

struct memory_group {
    uint64_t          term;
    uint64_t          vote;
    uint64_t          first;      /* index of entries[0] */
    size_t            count;
    size_t            room;
    struct log_entry *entries;    /* data.p: our own copies */
    uint64_t          snapshot_index;
    uint64_t          snapshot_term;
    uint64_t          configuration_index;
    struct buffer     configuration;
    struct buffer     descriptor;
};

struct memory_log {
    struct log           log;
    struct memory_group *groups;
    struct log_request  *oldest;
    struct log_request  *newest;
    unsigned             writes;
};

static void memory_log_cut(struct memory_group *g, uint64_t from)
{
    while (g->count > 0 && g->first + g->count > from) {
        g->count--;
        free((void *)(uintptr_t)g->entries[g->count].data.p);
    }
}

static void memory_log_trim(struct memory_group *g, uint64_t below)
{
    size_t gone = below > g->first ? min_size(g->count, (size_t)(below - g->first)) : 0;

    if (gone == 0)
        return;
    for (size_t i = 0; i < gone; i++)
        free((void *)(uintptr_t)g->entries[i].data.p);
    memmove(g->entries, g->entries + gone, (g->count - gone) * sizeof(g->entries[0]));
    g->count -= gone;
    g->first += gone;
}

static struct view memory_log_copy(struct view v)
{
    char *p = mem_alloc(v.len + 1);

    if (v.len)
        memcpy(p, v.p, v.len);
    return (struct view){ p, v.len };
}

static void memory_log_write(struct memory_group *g, const struct log_request *r)
{
    switch (r->kind) {
    case LOG_APPEND:
        if (g->count == 0)
            g->first = r->index;
        assert(r->index == g->first + g->count);
        for (unsigned i = 0; i < r->count; i++) {
            if (g->count == g->room) {
                g->room = g->room ? 2 * g->room : 64;
                g->entries = mem_realloc(g->entries, g->room * sizeof(g->entries[0]));
            }
            g->entries[g->count++] =
                (struct log_entry){ r->entries[i].term, r->entries[i].kind, memory_log_copy(r->entries[i].data) };
        }
        break;
    case LOG_TRUNCATE:
        memory_log_cut(g, r->index);
        break;
    case LOG_SNAPSHOT:
        g->snapshot_index = r->snapshot.index;
        g->snapshot_term = r->snapshot.term;
        g->configuration_index = r->snapshot.configuration_index;
        buffer_clear(&g->configuration);
        buffer_append_view(&g->configuration, r->snapshot.configuration);
        buffer_clear(&g->descriptor);
        buffer_append_view(&g->descriptor, r->snapshot.data);
        if (r->index == 0)
            memory_log_cut(g, 0);
        else
            memory_log_trim(g, r->index);
        break;
    }
}

static enum status memory_log_load(struct log *l, uint16_t group, struct log_image *out)
{
    struct memory_group *g = &((struct memory_log *)l)->groups[group];

    *out = (struct log_image){ .term = g->term, .vote = g->vote, .first = g->first, .count = g->count };
    out->snapshot = (struct log_snapshot){ g->snapshot_index, g->snapshot_term, g->configuration_index,
                                           buffer_view(&g->configuration), buffer_view(&g->descriptor) };
    out->entries = mem_alloc((g->count + 1) * sizeof(out->entries[0]));
    if (g->count > 0)
        memcpy(out->entries, g->entries, g->count * sizeof(out->entries[0]));
    return ST_OK;
}

static void memory_log_set_term(struct log *l, uint16_t group, uint64_t term, uint64_t vote)
{
    struct memory_group *g = &((struct memory_log *)l)->groups[group];

    assert(term > g->term || (term == g->term && (g->vote == 0 || g->vote == vote)));
    g->term = term;
    g->vote = vote;
}

static void memory_log_submit(struct log *l, struct log_request *r)
{
    struct memory_log *m = (struct memory_log *)l;

    r->next = NULL;
    if (m->newest)
        m->newest->next = r;
    else
        m->oldest = r;
    m->newest = r;
}

static const struct log_ops memory_log_ops = { .load = memory_log_load,
                                               .set_term = memory_log_set_term,
                                               .submit = memory_log_submit };

static void memory_log_init(struct memory_log *m)
{
    *m = (struct memory_log){ .log = { &memory_log_ops } };
    m->groups = mem_zalloc(MEMORY_LOG_GROUPS * sizeof(m->groups[0]));
}

static void memory_log_fini(struct memory_log *m)
{
    for (unsigned i = 0; i < MEMORY_LOG_GROUPS; i++) {
        memory_log_cut(&m->groups[i], 0);
        free(m->groups[i].entries);
        buffer_fini(&m->groups[i].configuration);
        buffer_fini(&m->groups[i].descriptor);
    }
    free(m->groups);
}

/* Everything queued becomes one write, then each is told. Returns how many there were. */
UNUSED static unsigned memory_log_flush(struct memory_log *m)
{
    struct log_request *r = m->oldest;
    unsigned            n = 0;

    m->oldest = m->newest = NULL;
    for (struct log_request *w = r; w; w = w->next)
        memory_log_write(&m->groups[w->group], w);
    m->writes += r != NULL;
    while (r) {
        struct log_request *next = r->next;

        r->done(r);
        r = next;
        n++;
    }
    return n;
}

/* A crash: what was not flushed never happened. */
UNUSED static void memory_log_forget(struct memory_log *m)
{
    m->oldest = m->newest = NULL;
}
