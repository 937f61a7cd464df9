/* session_owner.c - see session_owner.h. */
#include "broker/core/session/session_owner.h"

#include <stdlib.h>

#include "auth/client_info.h"
#include "broker/core/broker.h"
#include "broker/core/protocol/connection.h"
#include "broker/core/protocol/handle.h"
#include "broker/core/session/session_restore.h"
#include "broker/core/transport/listener.h"
#include "broker/core/transport/tls_cert.h"
#include "broker/core/worker.h"
#include "broker/lib/base/little_endian.h"
#include "conf/settings/conf.h"

enum owner_kind { BY_USERNAME = 0, BY_CERTIFICATE = 1, KIND_BIT = 1 };
enum { PLAIN_BIT = 2, MOUNTED_BIT = 4, FORM_BITS = PLAIN_BIT | MOUNTED_BIT, ANNOUNCED_CLIENT_ID = 4 };

static uint64_t digest_of(struct view name, enum owner_kind kind)
{
    char hex[65];

    if (name.len == 0)
        return 0;
    if (!tls_der_fingerprint(name, TLS_DIGEST_SHA256, hex))
        abort();    /* only without memory */
    hex[16] = '\0';
    return (strtoull(hex, NULL, 16) & ~(uint64_t)KIND_BIT) | PLAIN_BIT | (uint64_t)kind;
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

/* A user name has no NUL, so none has this digest. */
static uint64_t digest_of_number(uint64_t number)
{
    char bytes[1 + sizeof(number)] = { 0 };

    for (size_t i = 0; i < sizeof(number); i++)
        bytes[1 + i] = (char)(number >> 8 * i);
    return digest_of((struct view){ bytes, sizeof(bytes) }, BY_USERNAME);
}

static uint64_t with_mountpoint(uint64_t plain, const struct session_identity *who)
{
    uint64_t form = who->mountpoint ? MOUNTED_BIT : 0;

    return plain ? ((plain ^ who->mountpoint) & ~(uint64_t)FORM_BITS) | form : 0;
}

/* The importer passes the owner as the password. It connects once to make a session, and again to leave its will. */
static struct session_identity identity_of_import(const struct connection *c)
{
    struct cursor           password = cursor_of(connect_packet(c)->password);
    struct session_identity who = { .owner = read_le(&password, 8),
                                    .username = session_owner_of_name(c->client->username),
                                    .resumes_import = connect_packet(c)->will.present,
                                    .checked = true };

    if (who.owner == OWNER_NOBODY)
        who.owner = 0;
    else if (who.owner == 0)
        who.owner = who.username;
    return who;
}

static uint64_t choose_owner(const struct connection *c, const struct session_identity *who)
{
    uint64_t name = who->name_counts ? who->username : 0;
    uint64_t first = name && c->zone->mqtt.session_owner == CONF_OWNER_USERNAME ? name : who->certificate;

    if (first || name)
        return with_mountpoint(first ? first : name, who);
    return with_mountpoint(who->subject ? who->subject : who->client_id, who);
}

struct session_identity session_identity_of(const struct connection *c)
{
    const struct client_info *ci = c->client;
    enum conf_session_owner   rule = c->zone->mqtt.session_owner;
    bool has_proved_id = ci->proved.client_id != PROOF_NONE && ci->proved.client_id != PROOF_BROKER;
    struct session_identity who;

    if (UNLIKELY(listener_is_inside(c->listener)))
        return identity_of_import(c);
    if (rule == CONF_OWNER_ANY)
        return (struct session_identity){ 0 };
    who = (struct session_identity){
        .certificate = digest_of(certificate_name(ci->tls), BY_CERTIFICATE),
        .username = client_info_name_is_unproved(ci) ? 0 : session_owner_of_name(ci->username),
        .subject = client_info_token_subject(ci) ? digest_of_number(client_info_token_subject(ci)) : 0,
        .client_id = has_proved_id ? digest_of_number(0) : 0,
        .mountpoint = digest_of(client_info_mountpoint(ci), BY_USERNAME),
        .name_counts = ci->proved.username != PROOF_NONE || rule == CONF_OWNER_USERNAME,
        .id_is_enough = has_proved_id && rule != CONF_OWNER_USERNAME,
        .id_is_certified = has_proved_id && ci->proved.client_id == ci->proved.certificate,
        .checked = true,
    };
    who.owner = choose_owner(c, &who);
    return who;
}

/* Where no owner is checked, a proved name in the row still guards the session once the setting changes. */
uint64_t session_owner_to_store(const struct connection *c, uint64_t owner)
{
    bool has_proved_name = c->client->proved.username != PROOF_NONE && !listener_is_inside(c->listener);

    if (owner == 0 && c->client->username.len > 0 && !has_proved_name)
        return OWNER_NOBODY;
    return owner;
}

uint64_t session_owner_of_name(struct view username)
{
    return digest_of(username, BY_USERNAME);
}

uint64_t session_owner_of_login(struct view subject, struct view username)
{
    return subject.len ? digest_of(subject, BY_CERTIFICATE) : session_owner_of_name(username);
}

bool session_owner_is_certificate(uint64_t owner)
{
    return (owner & KIND_BIT) == BY_CERTIFICATE;
}

static bool has_identity(const struct session_identity *who, uint64_t owner)
{
    const uint64_t proved[] = { who->certificate, who->name_counts ? who->username : 0, who->subject, who->client_id };

    for (size_t i = 0; i < ARRAY_LEN(proved); i++) {
        if (owner == with_mountpoint(proved[i], who))
            return true;
    }
    return false;
}

bool session_owner_admits(uint64_t owner, struct view mountpoint, const struct session_identity *who)
{
    bool is_plain = (owner & PLAIN_BIT) != 0;
    bool may_be_imported = is_plain && mountpoint.len == 0;

    if (owner == 0 || !who->checked || has_identity(who, owner))
        return true;
    if (who->resumes_import)
        return owner == who->owner;
    if (!is_plain && (owner & MOUNTED_BIT) && mountpoint.len == 0) /* an import has kept only the digest */
        return false;
    if (!may_be_imported && digest_of(mountpoint, BY_USERNAME) != who->mountpoint)
        return false;
    if (is_plain && (owner == who->certificate || owner == who->username))
        return true;
    return who->id_is_enough && (who->id_is_certified || !session_owner_is_certificate(owner));
}

uint64_t session_owner_to_announce(const struct session_identity *who)
{
    return who->id_is_enough && !who->certificate ? ANNOUNCED_CLIENT_ID : who->owner;
}

bool session_owner_yields_to(uint64_t owner, uint64_t announced)
{
    if (announced == ANNOUNCED_CLIENT_ID)
        return !session_owner_is_certificate(owner);
    return owner == 0 || (owner | FORM_BITS) == (announced | FORM_BITS);
}
