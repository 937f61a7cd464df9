/* session_owner.c - see session_owner.h. */
#include "broker/core/session/session_owner.h"

#include <stdlib.h>

#include "auth/client_info.h"
#include "broker/core/protocol/connection.h"
#include "broker/core/protocol/handle.h"
#include "broker/core/session/session_restore.h"
#include "broker/core/transport/listener.h"
#include "broker/core/transport/tls_cert.h"
#include "broker/core/worker.h"
#include "broker/lib/base/little_endian.h"
#include "conf/settings/conf.h"

enum owner_kind { BY_USERNAME = 0, BY_CERTIFICATE = 1, KIND_BIT = 1 };

static uint64_t digest_of(struct view name, enum owner_kind kind)
{
    char hex[65];

    if (name.len == 0)
        return 0;
    if (!tls_der_fingerprint(name, TLS_DIGEST_SHA256, hex))
        abort();    /* only without memory */
    hex[16] = '\0';
    return (strtoull(hex, NULL, 16) & ~(uint64_t)KIND_BIT) | OWNER_NEVER_ZERO | (uint64_t)kind;
}

/* A proxy may pass on the common name alone, and a certificate may have alternative names instead of a subject. */
static struct view certificate_name(const struct client_tls *tls)
{
    if (!tls)
        return VIEW_NONE;
    if (tls->subject.len)
        return tls->subject;
    if (tls->common_name.len || !tls->san)
        return tls->common_name;
    return tls->san->uri.len ? tls->san->uri : tls->san->dns.len ? tls->san->dns : tls->san->email;
}

uint64_t session_user_of(const struct client_info *ci)
{
    return client_info_name_is_unproved(ci) ? 0 : digest_of(ci->username, BY_USERNAME);
}

uint64_t session_unproved_login_of(const struct client_info *ci)
{
    bool          has_proved_name = ci->username.len > 0 && !client_info_name_is_unproved(ci);
    struct buffer facts = { 0 };
    uint64_t      digest;

    if (has_proved_name || ci->is_partial || client_info_attrs(ci) || client_info_acl(ci))
        return 0;
    buffer_append(&facts, &ci->peer_host, sizeof(ci->peer_host));
    put_le(&facts, ci->superuser, 1);
    put_le_view(&facts, view_of(ci->listener), 2);
    put_le_view(&facts, ci->username, 2);
    buffer_append_view(&facts, certificate_name(ci->tls));
    digest = digest_of(buffer_view(&facts), BY_USERNAME);
    buffer_fini(&facts);
    return digest;
}

struct session_identity session_identity_of(const struct connection *c)
{
    enum conf_session_owner rule = c->zone->mqtt.session_owner;
    struct session_identity who = { .checked = true };

    if (UNLIKELY(listener_is_inside(c->listener))) {    /* an import, which passes the owner as the password */
        struct cursor password = cursor_of(connect_packet(c)->password);

        return (struct session_identity){ .owner = read_le(&password, 8), .username = session_user_of(c->client) };
    }
    if (rule == CONF_OWNER_ANY)
        return (struct session_identity){ 0 };
    who.certificate = digest_of(certificate_name(c->client->tls), BY_CERTIFICATE);
    if (client_info_name_is_unproved(c->client)) /* anybody with a login could give that name */
        rule = CONF_OWNER_CERTIFICATE;
    who.username = session_user_of(c->client);
    who.needs_access = c->worker->conf->authorization.recheck_sessions;
    who.owner = rule == CONF_OWNER_CERTIFICATE ? who.certificate : who.username;
    return who;
}

uint64_t session_owner_of_login(struct view subject, struct view username)
{
    return subject.len ? digest_of(subject, BY_CERTIFICATE) : digest_of(username, BY_USERNAME);
}

bool session_owner_admits(uint64_t owner, const struct session_identity *who)
{
    if (owner == 0 || !who->checked)
        return true;
    return owner == ((owner & KIND_BIT) == BY_CERTIFICATE ? who->certificate : who->username);
}
