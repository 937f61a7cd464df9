/* anonymous_access.c - see anonymous_access.h. */
#include "conf/settings/features/anonymous_access.h"

#include <arpa/inet.h>

#include "conf/settings/checks/report.h"
#include "conf/settings/hocon/edit.h"
#include "conf/settings/secrets/secret.h"
#include "conf/settings/types/type.h"

/* The settings of a connector that prove an identity without being secret themselves. */
#define IDENTITY_KEYS "certfile certificate_dir managed_certs entra kerberos_keytab_file"

bool conf_listener_is_on_loopback(const struct conf_listener *l)
{
    struct in_addr  four;
    struct in6_addr six;

    if (inet_pton(AF_INET, l->bind.host, &four) == 1)
        return ntohl(four.s_addr) >> 24 == 127;
    return inet_pton(AF_INET6, l->bind.host, &six) == 1 &&
           (IN6_IS_ADDR_LOOPBACK(&six) || (IN6_IS_ADDR_V4MAPPED(&six) && six.s6_addr[12] == 127));
}

bool conf_listener_requires_certificate(const struct conf_listener *l)
{
    return (l->type == CONF_SSL || l->type == CONF_WSS) && l->ssl_options.verify == CONF_VERIFY_PEER &&
           l->ssl_options.fail_if_no_peer_cert;
}

static bool has_link_or_devices(const struct conf *c)
{
    return c->federation.links_count > 0 || (conf_is_object(c->devices) && c->devices->count > 0);
}

static bool has_secret(enum conf_secrecy secrecy, const char *text)
{
    struct buffer shown = {};
    bool          is_hidden;

    conf_secret_hide(secrecy, view_of(text), &shown);
    is_hidden = !view_eq_str(buffer_view(&shown), text);
    buffer_fini(&shown);
    return is_hidden;
}

/* Whether `v` has a secret or a certificate, apart from its disabled entries. `key` is its own, or that of its list. */
static bool has_credential(const struct conf_value *v, const char *key, enum conf_secrecy secrecy)
{
    const struct conf_value *enable = conf_value_get(v, VIEW("enable"));
    bool                     is_identity = conf_words_include(IDENTITY_KEYS, view_of(key));
    /* An address such as mqtts:// turns TLS on, whatever ssl.enable says. */
    bool is_disabled = strcmp(key, "ssl") != 0 && conf_value_is_scalar(enable) &&
                       conf_words_include("false off", view_of(enable->text));

    if (!v || is_disabled)
        return false;
    if (conf_value_is_scalar(v))
        return *v->text && (is_identity || has_secret(secrecy, v->text));
    for (uint32_t i = 0; i < v->count; i++) {
        bool is_member = v->type == CONF_V_OBJECT;

        if (is_identity || has_credential(v->items[i], is_member ? v->keys[i] : key,
                                          is_member ? conf_secrecy_of(secrecy, v->keys[i]) : secrecy))
            return true;
    }
    return false;
}

/* `root` is connectors, actions or sources. The names of its entries are the user's, and say nothing about secrets. */
static bool has_entry_with_credential(const struct conf_value *root)
{
    for (uint32_t t = 0; conf_is_object(root) && t < root->count; t++) {
        const struct conf_value *type = root->items[t];

        for (uint32_t i = 0; conf_is_object(type) && i < type->count; i++) {
            if (has_credential(type->items[i], "", CONF_SHOWN))
                return true;
        }
    }
    return false;
}

bool conf_acts_for_clients(const struct conf *c)
{
    return has_link_or_devices(c) || has_entry_with_credential(c->connectors) ||
           has_entry_with_credential(c->actions) || has_entry_with_credential(c->sources);
}

enum conf_anonymous_access conf_anonymous_access(const struct conf *c, const struct conf_listener *l)
{
    bool is_auto = c->edge.allow_anonymous == CONF_ANONYMOUS_AUTO;

    if (c->profile == CONF_PROFILE_LEGACY)
        return CONF_ADMITS_ANYBODY;
    if (l->enable_authn != CONF_AUTHN_OFF && l->authentication_count + c->authentication_count > 0)
        return CONF_ADMITS_NOBODY;
    if (c->edge.allow_anonymous == CONF_ANONYMOUS_ON)
        return CONF_ADMITS_ANYBODY;
    if (is_auto && (conf_listener_requires_certificate(l) || !conf_acts_for_clients(c)))
        return CONF_ADMITS_ANYBODY;
    return is_auto || conf_listener_is_on_loopback(l) ? CONF_ADMITS_LOCAL : CONF_ADMITS_NOBODY;
}

bool conf_admits_anonymous(const struct conf *c, const struct conf_listener *l, bool is_local, bool has_certificate)
{
    enum conf_anonymous_access access = conf_anonymous_access(c, l);
    bool                       logs_in_by_certificate = has_certificate && l->enable_authn == CONF_AUTHN_OFF;

    if (access != CONF_ADMITS_LOCAL)
        return access == CONF_ADMITS_ANYBODY;
    return (is_local || conf_listener_is_on_loopback(l)) && !logs_in_by_certificate;
}

/* NanoMQ's allow_anonymous = false without a list of passwords. */
static bool accepts_any_password(const struct conf *c)
{
    const struct conf_authenticator *first = c->authentication;

    return c->authentication_count > 0 && first->enable && first->backend == CONF_BACKEND_STATIC && !first->users &&
           !first->deny_only;
}

bool conf_has_implied_anonymous_access(const struct conf *c)
{
    if (c->profile == CONF_PROFILE_LEGACY || c->edge.allow_anonymous != CONF_ANONYMOUS_AUTO ||
        (c->authentication_count > 0 && !accepts_any_password(c)))
        return false;
    for (const struct conf_listener *l = c->listeners; l < c->listeners + c->listeners_count; l++) {
        bool has_own_rule = l->enable_authn == CONF_AUTHN_OFF || l->authentication_count > 0;

        if (l->enable && !has_own_rule && !conf_listener_requires_certificate(l) && !conf_listener_is_on_loopback(l))
            return true;
    }
    return false;
}

void conf_limit_anonymous_access(struct conf *c, bool is_nanomq, struct conf_arena *a, struct conf_report *r)
{
    if (is_nanomq && c->edge.allow_anonymous == CONF_ANONYMOUS_AUTO && conf_key_is_set(c, "profile"))
        c->edge.allow_anonymous = CONF_ANONYMOUS_OFF; /* a written profile replaces NanoMQ's default */
    if (!conf_has_implied_anonymous_access(c) || !conf_acts_for_clients(c))
        return;
    if (accepts_any_password(c))
        c->authentication[0].users = conf_value_new(a, CONF_V_ARRAY, "", 0);
    conf_report_add(r, CONF_INVALID, conf_value_at(c->_tree, "edge.allow_anonymous")->file, 0,
                    is_nanomq ? "auth.allow_anonymous" : "edge.allow_anonymous",
                    "%s. A gateway with %s refuses them otherwise. If none is needed, set passwords "
                    "(%s), or bind the listeners to 127.0.0.1",
                    is_nanomq ? CONF_ALLOW_ANONYMOUS_ADVICE
                              : "to admit anonymous clients of other hosts, write `edge.allow_anonymous = true`",
                    has_link_or_devices(c) ? "a link or devices"
                                           : "a password or certificate in a bridge, connector or webhook",
                    is_nanomq ? "`auth.password`" : "`ctl admit`");
}
