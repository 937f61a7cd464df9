/* whereabouts.c - see whereabouts.h. */
#include "cluster/consensus/whereabouts.h"

#include <stdlib.h>

#include "broker/lib/base/buffer.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"

/*
 * all1 | group2 term8 leads1 ...     little-endian
 * all: what is not in it the sender does not lead.
 */

struct listener {
    uint64_t site;
    bool     told;    /* all there is, but for what has changed in this turn */
};

struct whereabouts {
    struct whereabouts_config config;
    struct whereabout        *known;         /* [groups] as their leaders said */
    uint64_t                 *led;           /* [groups] the term in which this node leads; 0: it does not */
    uint64_t                 *last_led;      /* [groups] the last such term: it says what is over */
    bool                     *changed;       /* [groups] since the last turn */
    bool                      any_changed;
    bool                      any_untold;
    struct listener          *listeners;
    size_t                    listener_count;
};

/* ---- what this node leads ---- */

void whereabouts_lead(struct whereabouts *w, uint16_t group, uint64_t term)
{
    if (w->led[group] == term)
        return;
    w->led[group] = term;
    if (term)
        w->last_led[group] = term;
    w->changed[group] = w->any_changed = true;
}

static void put_group(const struct whereabouts *w, struct buffer *out, uint16_t group)
{
    put_le(out, group, 2);
    put_le(out, w->last_led[group], 8);
    put_le(out, w->led[group] != 0, 1);
}

static struct buffer write_word(const struct whereabouts *w, bool all)
{
    struct buffer b;

    buffer_init(&b);
    put_le(&b, all, 1);
    for (uint16_t i = 0; i < w->config.groups; i++) {
        if (all ? w->led[i] != 0 : w->changed[i])
            put_group(w, &b, i);
    }
    return b;
}

static void tell(struct whereabouts *w, bool told, const struct buffer *word)
{
    for (size_t i = 0; i < w->listener_count; i++) {
        struct listener *to = &w->listeners[i];

        if (to->told != told)
            continue;
        to->told = w->config.send(w->config.context, to->site, buffer_view(word));
        w->any_untold |= !to->told;
    }
}

void whereabouts_run(struct whereabouts *w)
{
    bool          untold = w->any_untold;
    struct buffer word;

    w->any_untold = false;
    if (untold) {
        word = write_word(w, true);
        tell(w, false, &word);
        buffer_fini(&word);
    }
    if (!w->any_changed)
        return;
    word = write_word(w, false);
    tell(w, true, &word);
    buffer_fini(&word);
    memset(w->changed, 0, w->config.groups * sizeof(w->changed[0]));
    w->any_changed = false;
}

/* ---- what others lead ---- */

static void forget(struct whereabouts *w, uint64_t site)
{
    for (unsigned i = 0; i < w->config.groups; i++) {
        if (w->known[i].leader == site)
            w->known[i].leader = 0;
    }
}

void whereabouts_peer(struct whereabouts *w, uint64_t site, bool up)
{
    size_t i = 0;

    while (i < w->listener_count && w->listeners[i].site != site)
        i++;
    if (i < w->listener_count)
        w->listeners[i] = w->listeners[--w->listener_count];
    forget(w, site);
    if (!up)
        return;
    w->listeners = mem_realloc(w->listeners, (w->listener_count + 1) * sizeof(*w->listeners));
    w->listeners[w->listener_count++] = (struct listener){ .site = site };
    w->any_untold = true;
}

static void hear(struct whereabout *at, uint64_t from, uint64_t term, bool leads)
{
    if (term < at->term)
        return;
    if (leads)
        *at = (struct whereabout){ from, term };
    else if (at->leader == from || term > at->term)
        *at = (struct whereabout){ 0, term };
}

void whereabouts_receive(struct whereabouts *w, uint64_t from, struct view message)
{
    struct cursor in = cursor_of(message);

    if (read_le(&in, 1) == 1)
        forget(w, from);
    while (cursor_left(&in) > 0) {
        uint16_t group = (uint16_t)read_le(&in, 2);
        uint64_t term = read_le(&in, 8);
        bool     leads = read_le(&in, 1) != 0;

        if (cursor_failed(&in) || group >= w->config.groups)
            break;
        hear(&w->known[group], from, term, leads);
    }
    if (cursor_failed(&in) || cursor_left(&in) > 0)
        log_limited(LOG_ERROR, NULL, "cluster_leaders_malformed from=%016llx bytes=%zu", (unsigned long long)from,
                    message.len);
}

struct whereabout whereabouts_of(const struct whereabouts *w, uint16_t group)
{
    return w->known[group];
}

/* ---- life ---- */

struct whereabouts *whereabouts_new(const struct whereabouts_config *config)
{
    struct whereabouts *w = mem_zalloc(sizeof(*w));

    w->config = *config;
    w->known = mem_zalloc((config->groups + 1u) * sizeof(*w->known));
    w->led = mem_zalloc((config->groups + 1u) * sizeof(*w->led));
    w->last_led = mem_zalloc((config->groups + 1u) * sizeof(*w->last_led));
    w->changed = mem_zalloc((config->groups + 1u) * sizeof(*w->changed));
    return w;
}

void whereabouts_free(struct whereabouts *w)
{
    if (!w)
        return;
    free(w->known);
    free(w->led);
    free(w->last_led);
    free(w->changed);
    free(w->listeners);
    free(w);
}
