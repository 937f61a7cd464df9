/* candidacy.c - see candidacy.h. */
#include "bridge/devices/service/candidacy.h"

#include <inttypes.h>

#include "bridge/devices/service/service.h"
#include "broker/core/broker.h"
#include "broker/lib/base/backoff.h"

enum { ATTEMPT_MS = 5000, FIRST_PAUSE_MS = 60000, LONGEST_PAUSE_MS = 600000 };

/* After a ThingsPro message. A standby's rank outlasts the owner's, so one message is enough for a move. */
enum { OWNER_RECEIVING_MS = 1000, STANDBY_RECEIVING_MS = 5000 };

#define BUS_PREFIX ".bus-" /* no device's name begins with a dot */

bool candidacy_is_allowed(const struct device_settings *s)
{
    bool is_allowed = s->nodes.count == 0 || !service_is_clustered();

    for (size_t i = 0; i < s->nodes.count; i++)
        is_allowed |= strcmp(s->nodes.items[i], service.broker->node_name) == 0;
    return is_allowed;
}

/* FNV-1a, because every node must get the same number. */
static uint64_t digest_of(const char *text)
{
    uint64_t digest = UINT64_C(0xcbf29ce484222325);

    while (*text)
        digest = (digest ^ (uint8_t)*text++) * UINT64_C(0x100000001b3);
    return digest;
}

/* A serial line can have another path on each node, so the nodes that are wired to it name it. */
static void name_unit(struct candidacy *c, const struct device_settings *s)
{
    uint64_t bus = 0;

    for (size_t i = 0; s->rtu && i < s->nodes.count; i++)
        bus += digest_of(s->nodes.items[i]);
    if (!s->rtu && s->framing == MODBUS_FRAMING_RTU)
        bus = digest_of(s->tcp ? s->tcp : s->endpoint);
    if (bus)
        (void)snprintf(c->unit, sizeof(c->unit), BUS_PREFIX "%016" PRIx64, bus);
    else
        (void)snprintf(c->unit, sizeof(c->unit), "%s", s->name);
}

/* A controller that reports STOP has been reached. */
static void judge_attempt(struct candidacy *c, const struct model *m, uint64_t now_ms)
{
    if (model_is_connected(m)) {
        c->has_read = true;
        c->has_failed = false;
        c->offline_ms = c->pause_ms = 0;
    } else if (m->state == DEVICE_CONNECTING) {
        c->has_failed = false;
        c->offline_ms = 0;
    } else if (!c->offline_ms) {
        c->offline_ms = now_ms;
    } else if (!c->has_failed && now_ms >= c->offline_ms + ATTEMPT_MS) {
        c->has_failed = true;
        c->pause_ms = backoff_next_ms(c->pause_ms, FIRST_PAUSE_MS, LONGEST_PAUSE_MS);
        c->retry_ms = now_ms + c->pause_ms;
    }
}

void candidacy_update(struct live_device *d, bool owner_fails, uint64_t now_ms)
{
    struct candidacy *c = &d->candidacy;

    name_unit(c, d->settings);
    if (d->process) {
        judge_attempt(c, d->model, now_ms);
        return;
    }
    c->offline_ms = 0;
    if (owner_fails && now_ms >= c->retry_ms)
        c->has_failed = false;
}

static enum candidate_rank rank_of(const struct live_device *d, uint64_t now_ms)
{
    const struct candidacy *c = &d->candidacy;
    uint64_t                receiving_ms = d->role == ROLE_STANDBY ? STANDBY_RECEIVING_MS : OWNER_RECEIVING_MS;

    if (c->received_ms && now_ms < c->received_ms + receiving_ms)
        return RANK_RECEIVING;
    if (c->received_ms && d->role == ROLE_OWNER)
        return RANK_RECEIVED;
    if (!candidacy_is_allowed(d->settings))
        return RANK_EXCLUDED;
    if (!c->has_failed)
        return RANK_READY;
    return c->has_read ? RANK_LOST : RANK_NEVER_READ;
}

enum candidate_rank candidacy_rank(const struct live_device *d, uint64_t now_ms)
{
    enum candidate_rank best = rank_of(d, now_ms);

    for (size_t i = 0; i < service.count && best > RANK_READY && d->candidacy.unit[0] == BUS_PREFIX[0]; i++) {
        if (strcmp(service.devices[i]->candidacy.unit, d->candidacy.unit) == 0)
            best = (enum candidate_rank)min_u32(best, rank_of(service.devices[i], now_ms));
    }
    return best;
}
