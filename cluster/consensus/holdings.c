/* holdings.c - see holdings.h. */
#include "cluster/consensus/holdings.h"

#include <stdlib.h>

#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"

/* message: a bit for each group that runs, the lowest of the first byte is group 0; then one for each that is mute */

struct holder_site {
    uint64_t site;
    bool     told;     /* what runs here */
    uint8_t *runs;     /* bits; NULL: not heard yet */
};

struct holdings {
    struct holdings_config config;
    size_t                 bytes;    /* of a bit for each group; of both kinds: twice that */
    uint8_t               *own;
    struct holder_site    *sites;
    size_t                 site_count;
    bool                   any_untold;
};

static bool has_bit(const uint8_t *bits, uint16_t group)
{
    return bits[group / 8] >> group % 8 & 1;
}

static struct holder_site *find(const struct holdings *h, uint64_t site)
{
    for (size_t i = 0; i < h->site_count; i++) {
        if (h->sites[i].site == site)
            return &h->sites[i];
    }
    return NULL;
}

static void tell_again(struct holdings *h)
{
    for (size_t i = 0; i < h->site_count; i++)
        h->sites[i].told = false;
    h->any_untold = true;
}

void holdings_remove(struct holdings *h, uint16_t group)
{
    uint8_t others = (uint8_t) ~(1u << group % 8);

    h->own[group / 8] &= others;
    h->own[h->bytes + group / 8] &= others;
    tell_again(h);
}

void holdings_add(struct holdings *h, uint16_t group, bool mute)
{
    uint8_t bit = (uint8_t)(1u << group % 8);

    h->own[group / 8] |= bit;
    h->own[h->bytes + group / 8] =
        (uint8_t)(mute ? h->own[h->bytes + group / 8] | bit : h->own[h->bytes + group / 8] & ~bit);
    tell_again(h);
}

void holdings_peer_down(struct holdings *h, uint64_t site)
{
    struct holder_site *s = find(h, site);

    if (!s)
        return;
    free(s->runs);
    *s = h->sites[--h->site_count];
}

void holdings_peer_up(struct holdings *h, uint64_t site)
{
    holdings_peer_down(h, site);
    h->sites = mem_realloc(h->sites, (h->site_count + 1) * sizeof(*h->sites));
    h->sites[h->site_count++] = (struct holder_site){ .site = site };
    h->any_untold = true;
}

void holdings_receive(struct holdings *h, uint64_t from, struct view message)
{
    struct holder_site *s = find(h, from);

    if (message.len != 2 * h->bytes) {
        log_limited(LOG_ERROR, NULL, "cluster_holdings_malformed from=%016llx bytes=%zu", (unsigned long long)from,
                    message.len);
        return;
    }
    if (!s)
        return;    /* gone by now */
    if (!s->runs)
        s->runs = mem_alloc(2 * h->bytes);
    memcpy(s->runs, message.p, 2 * h->bytes);
}

enum holding holdings_of(const struct holdings *h, uint64_t site, uint16_t group)
{
    const struct holder_site *s = find(h, site);

    if (!s || !s->runs)
        return HOLDS_UNKNOWN;
    return !has_bit(s->runs, group) ? HOLDS_NOT : has_bit(s->runs + h->bytes, group) ? HOLDS_MUTE : HOLDS;
}

void holdings_run(struct holdings *h)
{
    if (!h->any_untold)
        return;
    h->any_untold = false;
    for (size_t i = 0; i < h->site_count; i++) {
        struct holder_site *s = &h->sites[i];

        if (!s->told)
            s->told = h->config.send(h->config.context, s->site, (struct view){ (const char *)h->own, 2 * h->bytes });
        h->any_untold |= !s->told;
    }
}

struct holdings *holdings_new(const struct holdings_config *config)
{
    struct holdings *h = mem_zalloc(sizeof(*h));

    h->config = *config;
    h->bytes = config->groups / 8u + 1;
    h->own = mem_zalloc(2 * h->bytes);
    return h;
}

void holdings_free(struct holdings *h)
{
    if (!h)
        return;
    for (size_t i = 0; i < h->site_count; i++)
        free(h->sites[i].runs);
    free(h->sites);
    free(h->own);
    free(h);
}
