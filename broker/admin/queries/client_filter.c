/* client_filter.c - see client_filter.h. */
#include "broker/admin/queries/client_filter.h"

#include <arpa/inet.h>

#include "auth/client_info.h"
#include "broker/admin/api/api.h"
#include "broker/core/durable/durable_parts.h"
#include "broker/core/durable/session/durable_list.h"
#include "broker/core/durable/session/last_connection.h"
#include "broker/core/protocol/connection.h"
#include "broker/core/session/session.h"

static bool one_of(const struct view *names, unsigned count, struct view v)
{
    for (unsigned i = 0; i < count; i++) {
        if (view_eq(names[i], v))
            return true;
    }
    return count == 0;
}

/* ---- the request ---- */

static struct view keep(struct client_filter *f, struct view v)
{
    size_t at = buffer_len(&f->text);

    if (!v.p)
        return v;
    buffer_append_view(&f->text, v);
    return (struct view){ buffer_view(&f->text).p + at, v.len };
}

/* Milliseconds, or RFC 3339 in UTC or with an offset. */
static uint64_t read_time(const struct call *c, const char *name, uint64_t otherwise)
{
    struct view v = call_query(c, name);
    uint64_t    ms;

    if (!v.p)
        return otherwise;
    return api_time_parse(v.p, &ms) ? ms : otherwise;
}

/* EMQX calls idle what has not sent CONNECT: there is no session then. */
static void read_state(struct client_filter *f, struct view state)
{
    if (state.p)
        f->state = view_eq_str(state, "connected") ? CLIENT_CONNECTED
                   : view_eq_str(state, "idle")    ? CLIENT_IDLE
                                                   : CLIENT_DISCONNECTED;
}

bool client_filter_address(struct view text, char canonical[static INET6_ADDRSTRLEN])
{
    struct in6_addr address;
    int             family = view_find(text, ':') < text.len ? AF_INET6 : AF_INET;

    return inet_pton(family, text.p, &address) == 1 && inet_ntop(family, &address, canonical, INET6_ADDRSTRLEN);
}

void client_filter_init(struct client_filter *f, const struct call *c)
{
    struct view clean = call_query(c, "clean_start"), host = call_query(c, "ip_address");
    char        address[INET6_ADDRSTRLEN];

    *f = (struct client_filter){ .clean_start = !clean.p ? -1 : view_eq_str(clean, "true") };
    (void)buffer_reserve(&f->text,
                         c->request->head.query.len + sizeof(address)); /* decoded it is no longer: views stay good */
    for (unsigned i = 0; i < c->query_count; i++) {
        if (view_eq_str(c->query[i].name, "clientid") &&
            (f->id_count == 0 || !one_of(f->ids, f->id_count, c->query[i].value)))
            f->ids[f->id_count++] = keep(f, c->query[i].value);
        if (view_eq_str(c->query[i].name, "username"))
            f->users[f->user_count++] = keep(f, c->query[i].value);
    }
    f->like_id = keep(f, call_query(c, "like_clientid"));
    f->like_user = keep(f, call_query(c, "like_username"));
    f->host = keep(f, host.p && client_filter_address(host, address) ? view_of(address) : host);
    read_state(f, call_query(c, "conn_state"));
    f->version = (unsigned)call_query_number(c, "proto_ver", 0);
    f->created_from = read_time(c, "gte_created_at", 0);
    f->created_to = read_time(c, "lte_created_at", UINT64_MAX);
    f->connected_from = read_time(c, "gte_connected_at", 0);
    f->connected_to = read_time(c, "lte_connected_at", UINT64_MAX);
    f->takes_all = f->id_count + f->user_count == 0 && f->like_id.len + f->like_user.len == 0 && !f->host.p &&
                   f->state == CLIENT_ANY && f->clean_start < 0 && !f->version && !f->created_from &&
                   !f->connected_from && f->created_to == UINT64_MAX && f->connected_to == UINT64_MAX;
}

void client_filter_fini(struct client_filter *f)
{
    buffer_fini(&f->text);
}

/* ---- sessions ---- */

static bool contains(struct view v, struct view part)
{
    return part.len == 0 || (v.len >= part.len && memmem(v.p, v.len, part.p, part.len));
}

bool client_filter_takes(const struct client_filter *f, const struct session *s)
{
    const struct client_info *ci = s->connection ? s->connection->client : NULL;
    struct view               attributes = durable_last_attributes(s);
    struct last_connection    last = last_connection_get(attributes);
    struct view               user = ci ? ci->username : session_attributes_get(attributes).username;
    uint64_t                  since = ci ? client_info_connected_ms(ci) : last.connected_ms;
    char                      host[64];

    if (s->dead)
        return false;
    if (f->takes_all)
        return true;
    if ((f->state != CLIENT_ANY && f->state != (ci ? CLIENT_CONNECTED : CLIENT_DISCONNECTED)) ||
        (f->clean_start >= 0 && f->clean_start != s->clean_start) || (f->version && f->version != s->version) ||
        !one_of(f->ids, f->id_count, session_client_id(s)) || !one_of(f->users, f->user_count, user) ||
        !contains(session_client_id(s), f->like_id) || !contains(user, f->like_user) ||
        s->created_unix_ms < f->created_from || s->created_unix_ms > f->created_to || since < f->connected_from ||
        (f->connected_to != UINT64_MAX && (since == 0 || since > f->connected_to)))
        return false;
    if (!f->host.p)
        return true;
    if (!ci)
        return last.host.len > 0 && view_eq(last.host, f->host);
    return view_eq((struct view){ host, client_info_peer_host(ci, host, sizeof(host)) }, f->host);
}

bool client_filter_takes_away(const struct client_filter *f, const struct listed_session *s)
{
    struct view id = { s->text, s->client_id_len };
    struct view user = { s->text + s->client_id_len, s->username_len };
    struct last_connection last = last_connection_get(s->attributes);
    uint64_t               since = last.connected_ms ? last.connected_ms : s->created_ms;

    return (f->state == CLIENT_ANY || f->state == CLIENT_DISCONNECTED) && (!f->host.p || view_eq(f->host, last.host)) &&
           (!f->version || f->version == s->version) && since >= f->connected_from && since <= f->connected_to &&
           (f->clean_start < 0 || f->clean_start == s->clean_start) && one_of(f->ids, f->id_count, id) &&
           one_of(f->users, f->user_count, user) && contains(id, f->like_id) && contains(user, f->like_user) &&
           s->created_ms >= f->created_from && s->created_ms <= f->created_to;
}
