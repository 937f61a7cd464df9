/*
 * scale_routes.c - what one node knows of the subscriptions on all others, and what that costs a publisher.
 *
 * Every client has a topic of its own, `site/S/device/D/command`; every site an application that hears all its devices.
 */
#include <inttypes.h>
#include <malloc.h>
#include <stdio.h>
#include <stdlib.h>

#include "broker/core/peers/route_keys.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/qsbr.h"
#include "tests/sim/dice.h"
#include "tests/sim/scale/scale.h"

enum { DEVICES = 500, LOOKUPS = 200 * 1000, CHANGE_BYTES = 5 };

/* Client `c` of the node; topics of devices that are nowhere have clients beyond the last. */
static struct view topic_of(char room[static 80], unsigned node, uint64_t c)
{
    int len = snprintf(room, 80, "site/%u-%" PRIu64 "/device/%" PRIu64 "/command", node, c / DEVICES, c % DEVICES);

    return (struct view){ room, (size_t)len };
}

static void subscribe(struct key_set *s, struct view filter)
{
    unsigned depth;
    uint32_t key = route_key_of(filter, false, &depth);

    key_set_look_at(s, UINT64_C(1) << depth);
    key_set_add(s, key);
}

static void fill(struct key_set *s, unsigned node, uint64_t clients)
{
    char room[80];

    for (uint64_t c = 0; c < clients; c++) {
        subscribe(s, topic_of(room, node, c));
        if (c % DEVICES == 0) {
            int len = snprintf(room, sizeof(room), "site/%u-%" PRIu64 "/#", node, c / DEVICES);

            subscribe(s, (struct view){ room, (size_t)len });
        }
        if (c % 65536 == 0)
            qsbr_quiescent();
    }
}

/* As nodes_routes.c does for a topic it has not seen lately. */
static uint64_t wanting(const struct key_set *sets, unsigned nodes, struct view topic)
{
    struct topic_keys keys;
    uint64_t          bits = 0;

    keys.topic = topic;
    keys.qos0 = true;
    keys.known = 0;
    keys.levels.count = 0;
    for (unsigned i = 1; i < nodes; i++)
        key_set_fetch(&sets[i], &keys);
    for (unsigned i = 1; i < nodes; i++)
        bits |= (uint64_t)key_set_wants(&sets[i], &keys) << i;
    return bits;
}

struct found {
    unsigned missed;
    unsigned needless;    /* copies to nodes that want none */
    double   ns;          /* of processor time, each */
};

static struct found look_up(const struct key_set *sets, unsigned nodes, uint64_t clients, struct dice *dice)
{
    struct found f = { 0 };
    uint64_t     started = clock_thread_ms();
    char         room[80];

    for (unsigned i = 0; i < LOOKUPS; i++) {
        unsigned node = (unsigned)dice_between(dice, 1, nodes - 1);
        uint64_t bits = wanting(sets, nodes, topic_of(room, node, dice_below(dice, clients)));

        f.missed += !(bits & UINT64_C(1) << node);
        f.needless += (unsigned)__builtin_popcountll(bits & ~(UINT64_C(1) << node));
    }
    f.ns = 1e6 * (double)(clock_thread_ms() - started) / LOOKUPS;
    return f;
}

bool scale_routes(const struct scale *s)
{
    struct key_set *sets = mem_zalloc(s->nodes * sizeof(*sets));
    struct dice     dice = dice_new(s->seed, 2);
    uint64_t        each = s->clients / s->nodes, filters = 0, started = clock_thread_ms();
    size_t          bytes = 0;
    struct found    f;
    double          added_ns;
    bool            good;

    qsbr_register();
    for (unsigned i = 1; i < s->nodes; i++) {
        fill(&sets[i], i, each);
        bytes += malloc_usable_size(atomic_load_explicit(&sets[i].table, memory_order_relaxed));
        filters += each + (each + DEVICES - 1) / DEVICES;
    }
    added_ns = 1e6 * (double)(clock_thread_ms() - started) / (double)filters;
    f = look_up(sets, s->nodes, each, &dice);
    printf("routes: what each node knows of %" PRIu64 " filters on the %u others\n"
           "  memory %.0f MB, %.1f bytes a filter; %.0f ns to add one, %u bytes to tell each node of it\n"
           "  a topic looked up for the first time: %.1f us; needless copies: %.2f for 100 messages\n",
           filters, s->nodes - 1, (double)bytes / 1e6, (double)bytes / (double)filters, added_ns, CHANGE_BYTES,
           f.ns / 1e3, 100.0 * f.needless / LOOKUPS);
    good = scale_holds(f.missed == 0, "every node that wants a topic is found");
    good = scale_holds((double)f.needless <= 0.2 * LOOKUPS, "few messages go where nobody wants them") && good;
    good = scale_holds((double)bytes <= 16.5 * (double)filters, "a filter takes 16 bytes at most") && good;
    for (unsigned i = 1; i < s->nodes; i++)
        key_set_clear(&sets[i]);
    qsbr_quiescent();
    qsbr_unregister();
    free(sets);
    return good;
}
