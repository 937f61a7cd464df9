/* candidacy.c - see candidacy.h. */
#include "bridge/devices/service/candidacy.h"

#include <inttypes.h>

#include "bridge/devices/model/quality.h"
#include "bridge/devices/service/process.h"
#include "bridge/devices/service/summary.h"
#include "broker/core/broker.h"
#include "broker/lib/base/backoff.h"

enum { ATTEMPT_MS = 5000, FIRST_PAUSE_MS = 60000, LONGEST_PAUSE_MS = 600000 };

constexpr uint64_t PROBE_MS = 15000;  /* plus the device's timeout */
constexpr uint64_t REPORT_MS = 2000; /* for an owner to report that it reads again */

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
    if (bus && s->enable) /* a disabled device never fails, so it must not hold a bus on its node */
        (void)snprintf(c->unit, sizeof(c->unit), BUS_PREFIX "%016" PRIx64, bus);
    else
        (void)snprintf(c->unit, sizeof(c->unit), "%s", s->name);
}

static bool is_on_bus(const struct live_device *d)
{
    return d->candidacy.unit[0] == BUS_PREFIX[0];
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

void candidacy_update(struct live_device *d, const struct owner_row *owner, uint64_t now_ms)
{
    struct candidacy *c = &d->candidacy;

    name_unit(c, d->settings);
    if (d->process && service_reads(d)) {
        judge_attempt(c, d->model, now_ms);
        return;
    }
    c->offline_ms = 0;
    if (is_on_bus(d) && owner && owner->number > RANK_READY && now_ms >= c->retry_ms)
        c->has_failed = false;
}

/* ---- probes ---- */

enum owner_health : uint8_t { OWNER_UNKNOWN, OWNER_READS, OWNER_FAILS };

static enum owner_health health_of(const struct live_device *d, const struct owner_row *owner)
{
    struct device_status status;

    if (!owner || owner->number != RANK_READY)
        return owner && (owner->number == RANK_LOST || owner->number == RANK_NEVER_READ) ? OWNER_FAILS : OWNER_UNKNOWN;
    status = summary_status_of(d);
    if (!status.is_known || status.state == DEVICE_CONNECTING)
        return OWNER_UNKNOWN;
    return status.state == DEVICE_ONLINE || quality_is_halt_reason(status.reason) ? OWNER_READS : OWNER_FAILS;
}

/* The device gets a new id, so that late frames of the probe are ignored. */
static void move_probe(struct live_device *d, enum probe_state next, uint64_t until_ms)
{
    struct probe *p = &d->candidacy.probe;

    assert(d->role == ROLE_STANDBY && (d->process != nullptr) == (p->state == PROBE_RUNNING));
    if (p->state == PROBE_RUNNING) {
        process_remove_device(d);
        service_stand_by(d);
    }
    if (next == PROBE_RUNNING)
        process_add_device(d);
    p->state = next;
    p->until_ms = until_ms;
    p->has_answer = false;
}

void candidacy_end_probe(struct live_device *d)
{
    if (d->candidacy.probe.state != PROBE_NONE)
        move_probe(d, PROBE_NONE, 0);
}

/* The device may just have returned for all nodes, and a move would end the owner's OPC UA session. So the owner gets the time for
 * its next attempt. Its pauses double, and are never longer than the outage has lasted. */
static uint64_t owner_grace_ms(const struct live_device *d, uint64_t now_ms)
{
    return min_u64(2 * (now_ms - d->candidacy.probe.outage_ms),
                   DEVICE_RETRY_MAX_MS + d->settings->timeout_ms + REPORT_MS);
}

void candidacy_probe(struct live_device *d, const struct owner_row *owner, uint64_t epoch, uint64_t now_ms)
{
    struct candidacy *c = &d->candidacy;
    struct probe     *p = &c->probe;
    uint64_t          end_ms = now_ms + PROBE_MS + d->settings->timeout_ms;
    enum owner_health health;

    if (d->gateway || !d->settings->enable || is_on_bus(d) || !candidacy_is_allowed(d->settings))
        return;
    health = health_of(d, owner);
    if (health == OWNER_READS) { /* if it has moved, this node has failed where another has not */
        c->has_failed |= p->state != PROBE_NONE && p->state != PROBE_REACHED && p->epoch != epoch;
        candidacy_end_probe(d);
    } else if (health == OWNER_FAILS && (p->state == PROBE_NONE || p->epoch != epoch)) {
        p->epoch = epoch;
        p->outage_ms = now_ms;
        p->pause_ms = 0;
        move_probe(d, PROBE_RUNNING, end_ms);
    } else if (p->state == PROBE_RUNNING && p->has_answer) {
        c->has_failed = false;
        move_probe(d, PROBE_REACHED, now_ms + owner_grace_ms(d, now_ms));
    } else if (p->state == PROBE_RUNNING && now_ms >= p->until_ms) {
        p->pause_ms = backoff_next_ms(p->pause_ms, FIRST_PAUSE_MS, LONGEST_PAUSE_MS);
        move_probe(d, PROBE_PAUSED, now_ms + p->pause_ms);
    } else if (p->state == PROBE_PAUSED && health == OWNER_FAILS && now_ms >= p->until_ms) {
        move_probe(d, PROBE_RUNNING, end_ms);
    } else if (p->state == PROBE_REACHED && !owner) {
        p->until_ms = now_ms;
    }
}

/* ---- ranks ---- */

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
    if (c->probe.state != PROBE_NONE && (c->probe.state != PROBE_REACHED || now_ms < c->probe.until_ms))
        return RANK_NEVER_READ;
    if (!c->has_failed)
        return RANK_READY;
    return c->has_read ? RANK_LOST : RANK_NEVER_READ;
}

enum candidate_rank candidacy_rank(const struct live_device *d, uint64_t now_ms)
{
    enum candidate_rank best = rank_of(d, now_ms);

    for (size_t i = 0; i < service.count && best > RANK_READY && is_on_bus(d); i++) {
        if (strcmp(service.devices[i]->candidacy.unit, d->candidacy.unit) == 0)
            best = (enum candidate_rank)min_u32(best, rank_of(service.devices[i], now_ms));
    }
    return best;
}
