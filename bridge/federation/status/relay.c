/* relay.c - see relay.h. */
#include "bridge/federation/status/relay.h"

#include "bridge/federation/connection/heartbeat.h"
#include "bridge/federation/routing/policy.h"
#include "bridge/federation/status/relayed_progress.h"
#include "bridge/fleet/cloud/site_health.h"
#include "broker/core/broker.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/log.h"
#include "broker/lib/mqtt/utf8.h"
#include "broker/store/node_state.h"
#include "cluster/tables/tables.h"
#include "storage/shard/placement.h"

enum {
    LEAD_MS = 3000,         /* a round goes so long ahead of a heartbeat, which then proves it */
    HEALTH_ROUNDS = 30,     /* unchanged health is repeated, in case it was not stored */
    UNPACKED_MAX = 1 * MIB,
    HEARTBEAT_MAX_MS = 60 * 60 * 1000,
};

enum entry_flag { IS_LIVE = 1 << 0, KEEPS_ORDER = 1 << 1 };

/* ---- at the relay ---- */

/* False: the link is to learn nothing of this site. */
static bool put_entry(const struct fed_session *s, struct fed_peer *site, bool is_live, struct buffer *out)
{
    struct fed_heartbeat own = site->via ? fed_peer_report(site).relayed.heartbeat : fed_heartbeat_of(site);
    uint64_t             now_ms = clock_unix_ms();
    bool                 keeps_order, is_carried;

    fed_lock();
    keeps_order = !site->via || (site->report.relayed.keeps_order &&
                                 fed_rules_have_one_lane(buffer_view(&site->via->contract.inbound)));
    is_carried =
        site->report.connects > 0 && site->contract.broker_id != s->broker_id &&
        fed_rules_lanes_for(buffer_view(&s->policy->may_receive), buffer_view(&site->contract.inbound), LANES) != 0;
    put_le(out, now_ms, 6);
    put_le(out, (is_live ? IS_LIVE : 0u) | (keeps_order ? KEEPS_ORDER : 0u), 1);
    put_le(out, site->contract.broker_id, 8);
    put_le_view(out, view_of(site->name), 1);
    put_le_view(out, buffer_view(&site->contract.inbound), 4);
    put_le_view(out, (struct view){ (const char *)&site->report, offsetof(struct fed_report, relayed) }, 2);
    fed_unlock();
    put_le_view(out, (struct view){ (const char *)&own, sizeof(own) }, 2);
    return is_carried;
}

static void send_site(struct fed_session *s, struct fed_peer *site, bool with_health)
{
    struct buffer entry = { 0 }, health = { 0 }, body = { 0 };

    if (put_entry(s, site, fed_progress_is_live_site(site), &entry)) {
        if (with_health)
            fleet_health_read(site->name, &health);
        put_le_view(&entry, buffer_view(&health), 4);
        (void)fed_body_pack(s->link.codec, &s->relay.history, s->link.settings.compress, buffer_view(&entry), &body);
        fed_link_send(&s->link, &(struct fed_frame){ .type = FED_RELAY, .bytes = buffer_view(&body) });
    }
    buffer_fini(&entry);
    buffer_fini(&health);
    buffer_fini(&body);
}

void fed_relay_send(struct fed_session *s)
{
    struct fed_relay *relay = &s->relay;
    uint64_t          news = atomic_load(&fed.news);
    bool              is_round =
        relay->heartbeat_due_ms != s->heartbeat_due_ms && s->link.now.clock_ms + LEAD_MS >= s->heartbeat_due_ms;

    if (s->peer->role != FED_LINK || !fed_link_can(&s->link, FED_CAN_RELAY) || (!is_round && news == relay->news))
        return;
    if (is_round) {
        relay->heartbeat_due_ms = s->heartbeat_due_ms;
        relay->rounds++;
    }
    FED_EACH_KNOWN(site)
    {
        bool has_news = atomic_load(&site->news) > relay->news;

        if (site->role == FED_SITE && !fed_policy(site)->shares_fleet && (is_round || has_news))
            send_site(s, site, has_news || relay->rounds % HEALTH_ROUNDS == 0);
    }
    relay->news = news;
}

/* ---- at the receiver ---- */

/* A name that is too long ends in a hash of the whole. */
static struct fed_peer *find_or_add_site(struct fed_peer *relay, struct view own_name)
{
    enum { HASH_BYTES = 9 };
    struct buffer    name = { 0 };
    struct fed_peer *site;

    buffer_printf(&name, "%s:%.*s", relay->name, VIEW_ARG(own_name));
    if (buffer_len(&name) > FED_NAME_MAX) {
        unsigned hash = (unsigned)stable_hash(buffer_view(&name));

        name.end = name.start + FED_NAME_MAX - HASH_BYTES;
        buffer_printf(&name, "~%08x", hash);
    }
    site = strlen(relay->name) < FED_NAME_MAX - HASH_BYTES && utf8_valid(buffer_view(&name), false)
               ? fed_relayed_site(relay, buffer_view(&name), FED_RELAYED_MAX)
               : NULL;
    if (!site)
        log_limited(LOG_WARN, NULL, "federation_site_not_listed relay=%s site=%.*s", relay->name, VIEW_ARG(own_name));
    buffer_fini(&name);
    return site;
}

#define COPY_TEXT(to, from) fed_copy_text(to, sizeof(to), (struct view){ from, strnlen(from, sizeof(from)) })

static void copy_connection(const struct fed_session *s, const struct fed_claim *claim, const struct fed_report *said,
                            struct fed_report *to)
{
    to->connects = max_u64(to->connects, max_u64(said->connects, 1));
    to->is_connected = said->is_connected != 0;
    to->since_ms = fed_claim_time_ms(claim, said->since_ms);
    to->last_seen_ms = fed_claim_time_ms(claim, said->last_seen_ms);
    to->heartbeat_ms = min_u64(said->heartbeat_ms, HEARTBEAT_MAX_MS) + s->link.heartbeat_ms;
    to->cert_expires_ms = said->cert_expires_ms;
    to->rtt_ms = said->rtt_ms;
    to->send_rate = said->send_rate;
    to->receive_rate = said->receive_rate;
    to->sent = said->sent;
    to->received = said->received;
    to->remote = said->remote;
    to->capabilities = said->capabilities;
    COPY_TEXT(to->node, s->report.node);
    COPY_TEXT(to->address, said->address);
    COPY_TEXT(to->software, said->software);
    COPY_TEXT(to->reason, said->reason);
}

/* False: it is malformed. */
static bool take_entry(struct fed_session *s, struct cursor *c)
{
    uint64_t            relay_ms = read_le(c, 6), flags = read_u8(c), broker_id = read_le(c, 8);
    struct view         name = read_le_view(c, 1), up = read_le_view(c, 4), row = read_le_view(c, 2);
    struct view         heartbeat = read_le_view(c, 2), health = read_le_view(c, 4);
    struct fed_report   said, report;
    struct fed_claim    claim;
    struct fed_relayed *r;
    struct fed_peer    *site;

    if (cursor_failed(c) || !fed_site_name_is_valid(name) || !fed_rules_are_valid(up) ||
        heartbeat.len < sizeof(struct fed_heartbeat))
        return false;
    site = fed_relayed_is_granted(s, up) ? find_or_add_site(s->peer, name) : NULL;
    if (!site)
        return true;
    said = fed_report_of_row(row);
    claim = fed_claim_of(s, relay_ms, &said);
    report = fed_peer_report(site);
    r = fed_relayed_note_entry(s, site, &(struct fed_hello){ .broker_id = broker_id, .sends = up }, &claim, &said, &report);
    copy_connection(s, &claim, &said, &report);
    memcpy(&report.relayed.heartbeat, heartbeat.p, sizeof(report.relayed.heartbeat));
    report.relayed.is_withdrawn = !(flags & IS_LIVE);
    report.relayed.keeps_order = (flags & KEEPS_ORDER) != 0;
    fed_relayed_set_report(s, r, &report);
    fed_peer_publish(site, s->worker);
    if (health.len > 0)
        fleet_health_store(s->worker, site->name, health);
    return true;
}

void fed_relay_received(struct fed_session *s, struct view body)
{
    struct buffer entry = { 0 };
    bool          is_valid =
        s->peer->role == FED_SITE && fed_body_unpack(s->link.codec, &s->relay.history, body, UNPACKED_MAX, &entry);
    struct cursor c = cursor_of(buffer_view(&entry));

    if (!is_valid || !take_entry(s, &c))
        fed_link_fail(&s->link, "malformed RELAY frame");
    buffer_fini(&entry);
}

bool fed_relay_has_forgotten(struct fed_peer *site)
{
    struct fed_report relay = fed_peer_report(site->via);

    return fed_report_is_live(&relay) && fed_peer_report(site).relayed.named_ms <
                                             max_u64(relay.since_ms, relay.last_seen_ms - 3 * relay.heartbeat_ms);
}

enum status fed_relay_retire(struct fed_peer *site)
{
    struct fed_report report = fed_peer_report(site);
    struct buffer     key = { 0 };
    enum status       st;

    report.relayed.is_withdrawn = true;
    report.revision++;
    fed_peer_set_report(site, &report);
    fed_peer_key(site, 'r', &key);
    st =
        tables_put_wait(fed.broker->state->tables, TABLES_FEDERATION, buffer_view(&key), fed_report_row(site, &report));
    buffer_fini(&key);
    return st;
}
