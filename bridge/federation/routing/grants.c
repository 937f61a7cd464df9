/* grants.c - see grants.h. */
#include "bridge/federation/routing/grants.h"

#include <limits.h>
#include <stdio.h>

#include "bridge/federation/status/federation_status.h"
#include "broker/core/broker.h"
#include "broker/lib/base/alarm.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/log.h"
#include "broker/store/node_state.h"
#include "cluster/tables/tables.h"

struct row {
    struct buffer key;
    struct buffer rules;
    bool          discards;
};

static struct row read_row(const struct fed_peer *p)
{
    struct row row = { .discards = false };

    fed_peer_key(p, 'g', &row.key);
    if (tables_get(fed.broker->state->tables, TABLES_FEDERATION, buffer_view(&row.key), &row.rules) &&
        buffer_len(&row.rules) > 0) {
        row.discards = buffer_view(&row.rules).p[0] != 0;
        buffer_consume(&row.rules, 1);
    }
    return row;
}

static void encode_row(const struct row *row, struct buffer *value)
{
    put_le(value, row->discards, 1);
    buffer_append_view(value, buffer_view(&row->rules));
}

static void row_fini(struct row *row)
{
    buffer_fini(&row->key);
    buffer_fini(&row->rules);
}

/* ---- the end of the backlog ---- */

bool fed_grants_is_backlog(const struct fed_session *s, enum lane lane)
{
    return !s->grants.has_heartbeat || s->grants.left[lane] > 0;
}

void fed_grants_note_heartbeat(struct fed_session *s, const struct fed_heartbeat *h)
{
    bool          has_drained = s->grants.waiting_lanes == 0;
    struct row    row;
    struct buffer value = { 0 };

    for (unsigned lane = 0; lane < LANES; lane++) {
        s->grants.left[lane] =
            min_u64(s->grants.has_heartbeat ? s->grants.left[lane] : UINT64_MAX, h->backlog[lane].messages);
        has_drained &= s->grants.left[lane] == 0;
    }
    s->grants.has_heartbeat = true;
    row = read_row(s->peer);
    if (has_drained) {
        row.discards = false;
        buffer_clear(&row.rules);
    }
    fed_rules_extend(&row.rules, buffer_view(&s->policy->may_send));
    encode_row(&row, &value);
    fed_row_put(s->worker, buffer_view(&row.key), buffer_view(&value));
    buffer_fini(&value);
    row_fini(&row);
}

/* ---- waiting ---- */

struct alarm_name {
    char text[FED_NAME_MAX + 40];
};

static struct alarm_name name_of_alarm(const struct fed_peer *p)
{
    struct alarm_name name;

    (void)snprintf(name.text, sizeof(name.text), "federation_backlog_not_granted/%s", p->name);
    return name;
}

static void begin_waiting(struct fed_session *s, enum lane lane, struct view topic)
{
    const struct fed_peer *p = s->peer;
    char                   text[100];

    fed_copy_text(text, sizeof(text), topic);
    if (s->grants.waiting_lanes == 0)
        (void)alarm_activate(name_of_alarm(p).text, json_pack("{s:s, s:s}", fed_peer_kind(p), p->name, "topic", text),
                             "the backlog from %s %s waits: it has a message for %s from earlier settings, which %s does not "
                             "allow; allow the topic again, or run `ctl federation discard %s %s`",
                             fed_peer_kind(p), p->name, text, p->role == FED_SITE ? "its grant" : "the link's `down`",
                             fed_peer_kind(p), p->name);
    s->grants.waiting_lanes |= 1u << lane;
}

static void end_waiting(struct fed_session *s, unsigned lanes)
{
    if (s->grants.waiting_lanes != 0 && (s->grants.waiting_lanes & ~lanes) == 0)
        (void)alarm_deactivate(name_of_alarm(s->peer).text);
    s->grants.waiting_lanes &= ~lanes;
}

void fed_grants_note_passed(struct fed_session *s, enum lane lane)
{
    s->grants.left[lane] -= s->grants.left[lane] > 0;
    end_waiting(s, 1u << lane);
}

void fed_grants_end(struct fed_session *s)
{
    end_waiting(s, UINT_MAX);
}

/* The site's `up` does not have the topic any more. */
static bool is_from_earlier_settings(struct fed_peer *p, struct view topic)
{
    bool is_sent_now;

    fed_lock();
    is_sent_now = fed_rules_match(buffer_view(&p->contract.inbound), topic);
    fed_unlock();
    return p->role == FED_SITE && !is_sent_now;
}

bool fed_grants_hold_back(struct fed_session *s, enum lane lane, struct view topic)
{
    struct row row = read_row(s->peer);
    bool       waits = !row.discards && (is_from_earlier_settings(s->peer, topic) ||
                                   (fed_grants_is_backlog(s, lane) && fed_rules_match(buffer_view(&row.rules), topic)));

    row_fini(&row);
    if (waits)
        begin_waiting(s, lane, topic);
    return waits;
}

enum status federation_discard_ungranted(bool is_link, struct view name)
{
    struct fed_peer *peer = NULL;
    struct buffer    value = { 0 };
    struct row       row;
    enum status      st;

    FED_EACH_PEER(p)
    {
        if (p->role == (is_link ? FED_LINK : FED_SITE) && view_eq_str(name, p->name))
            peer = p;
    }
    if (!peer)
        return ST_NOT_FOUND;
    row = read_row(peer);
    row.discards = true;
    encode_row(&row, &value);
    st = tables_put_wait(fed.broker->state->tables, TABLES_FEDERATION, buffer_view(&row.key), buffer_view(&value));
    if (st == ST_OK)
        log_info(NULL, "federation_discard_ordered %s=%s", fed_peer_kind(peer), peer->name);
    buffer_fini(&value);
    row_fini(&row);
    return st;
}
