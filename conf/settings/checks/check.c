/* check.c - settings that must fit each other, and texts with a form of their own. */
#include "conf/settings/checks/check.h"

#include <arpa/inet.h>
#include <stdlib.h>

#include "broker/lib/expr/variform.h"
#include "conf/settings/checks/report.h"
#include "conf/settings/features/exporter_choice.h"
#include "conf/settings/features/proxy_setting.h"

enum { PACKET_SIZE_MAX = 268435455 };    /* what a Remaining Length can say [MQTT-1.5.5] */

/* ---- authentication ---- */

static void check_chain(const struct conf *c, const char *prefix, const struct conf_authenticator *chain, size_t count,
                        struct conf_report *r)
{
    for (size_t i = 0; i < count; i++) {
        const struct conf_authenticator *a = &chain[i];
        struct variform                 *v = NULL;
        char                             key[300], error[160];

        (void)snprintf(key, sizeof(key), "%sauthentication.%zu", prefix, i + 1);
        if (a->mechanism == CONF_MECHANISM_PASSWORD && a->backend == CONF_BACKEND_NONE)
            conf_report_at(r, c, CONF_ERROR, key, "wants a backend");
        for (size_t k = 0; k < i; k++)
            if (chain[k].mechanism == a->mechanism && chain[k].backend == a->backend)
                conf_report_at(r, c, CONF_ERROR, key, "the chain has a %s of this backend already",
                               conf_authn_mechanism_word(a->mechanism));
        if (a->precondition[0] && variform_parse(view_of(a->precondition), error, sizeof(error), &v) != ST_OK)
            conf_report_at(r, c, CONF_ERROR, key, "precondition: %s", error);
        variform_free(v);
    }
}

/* ---- listeners ---- */

static void key_of(const struct conf_listener *l, const char *field, char *out, size_t size)
{
    (void)snprintf(out, size, "listeners.%s.%s%s%s", conf_listener_type_name(l->type), l->name, *field ? "." : "",
                   field);
}

static bool is_wildcard(const struct conf_addr *a)
{
    return !a->host[0] || strcmp(a->host, "0.0.0.0") == 0 || strcmp(a->host, "::") == 0;
}

static bool collide(const struct conf_listener *a, const struct conf_listener *b)
{
    if (!a->enable || !b->enable || a->bind.port != b->bind.port || a->bind.port == 0)
        return false;
    if (is_wildcard(&a->bind) || is_wildcard(&b->bind))
        return is_wildcard(&a->bind) && is_wildcard(&b->bind);    /* a wildcard beside one address is legal */
    return strcmp(a->bind.host, b->bind.host) == 0;
}

static void check_binds(const struct conf *c, struct conf_report *r)
{
    char key[256], other[256];

    for (size_t i = 0; i < c->listeners_count; i++) {
        for (size_t k = 0; k < i; k++) {
            if (!collide(&c->listeners[i], &c->listeners[k]))
                continue;
            key_of(&c->listeners[i], "bind", key, sizeof(key));
            key_of(&c->listeners[k], "", other, sizeof(other));
            conf_report_at(r, c, CONF_ERROR, key, "port %u is taken by %s already", c->listeners[i].bind.port, other);
        }
    }
}

static bool is_cidr(struct view v)
{
    char          text[64];
    unsigned char addr[16];
    size_t        slash = view_find(v, '/');
    long          bits = -1, limit;

    if (v.len >= sizeof(text))
        return false;
    memcpy(text, v.p, v.len);
    text[v.len] = text[slash] = '\0';
    limit = inet_pton(AF_INET, text, addr) == 1 ? 32 : inet_pton(AF_INET6, text, addr) == 1 ? 128 : -1;
    if (slash < v.len) {
        char *end;

        bits = strtol(text + slash + 1, &end, 10);
        if (*end || end == text + slash + 1 || bits < 0)
            return false;
    }
    return limit > 0 && bits <= limit;
}

static bool is_access_rule(const char *rule)
{
    struct view v = view_of(rule);

    if (view_starts_with(v, VIEW("allow ")))
        v = view_skip(v, 6);
    else if (view_starts_with(v, VIEW("deny ")))
        v = view_skip(v, 5);
    else
        return false;
    return view_eq_str(v, "all") || is_cidr(v);
}

static bool is_keepalive(const char *text)
{
    unsigned idle, interval, count;
    char     end;

    return strcmp(text, "none") == 0 || sscanf(text, "%u,%u,%u%c", &idle, &interval, &count, &end) == 3 ||
           sscanf(text, "%u, %u, %u%c", &idle, &interval, &count, &end) == 3;
}

/* What asks for a client's certificate and does not get one, or where there is no CONNECT to ask at. */
static void check_revocation(const struct conf *c, const char *prefix, const struct conf_ssl_options *o, bool mqtt,
                             struct conf_report *r)
{
    const char *why = "has no effect without verify = verify_peer";
    bool        is_verifying = o->verify == CONF_VERIFY_PEER;
    char        key[300];

    (void)snprintf(key, sizeof(key), "%s.enable_crl_check", prefix);
    if (o->enable_crl_check && !is_verifying)
        conf_report_at(r, c, CONF_WARNING, key, "%s", why);
    else if (o->enable_crl_check && !mqtt)
        conf_report_at(r, c, CONF_NOTICE, key,
                       "refuses certificates on a CRL that the node has, but admits those whose status is unknown");
    (void)snprintf(key, sizeof(key), "%s.ocsp.check_clients", prefix);
    if (o->ocsp.check_clients && (!mqtt || !is_verifying))
        conf_report_at(r, c, CONF_WARNING, key, "%s", mqtt ? why : "has no effect here: only MQTT listeners ask");
}

static bool is_old_tls_version(const char *v)
{
    return strcmp(v, "tlsv1.1") == 0 || strcmp(v, "tlsv1") == 0;
}

static void warn_of_weak_tls(const struct conf *c, const char *prefix, const struct conf_ssl_options *o,
                             struct conf_report *r)
{
    char key[300];

    (void)snprintf(key, sizeof(key), "%s.versions", prefix);
    for (size_t i = 0; i < o->versions.count; i++)
        if (is_old_tls_version(o->versions.items[i]))
            conf_report_at(r, c, CONF_WARNING, key,
                           "%s is offered, and it is insecure: keep it to a listener for old devices",
                           o->versions.items[i]);
    (void)snprintf(key, sizeof(key), "%s.allow_weak_certificates", prefix);
    if (o->allow_weak_certificates)
        conf_report_at(
            r, c, CONF_WARNING, key,
            "SHA-1 signatures and 1024-bit keys are accepted, and they can be forged: keep this to a listener for "
            "old devices");
}

static void check_tls(const struct conf *c, const struct conf_listener *l, struct conf_report *r)
{
    const struct conf_ssl_options *o = &l->ssl_options;
    char                           key[256];

    if (o->fail_if_no_peer_cert && o->verify != CONF_VERIFY_PEER) {
        key_of(l, "ssl_options.fail_if_no_peer_cert", key, sizeof(key));
        conf_report_at(r, c, CONF_WARNING, key, "has no effect without verify = verify_peer");
    }
    key_of(l, "ssl_options", key, sizeof(key));
    check_revocation(c, key, o, true, r);
    warn_of_weak_tls(c, key, o, r);
    for (size_t i = 0; i < o->sni_certs_count; i++) {
        char field[64];

        if (o->sni_certs[i].certfile[0] && o->sni_certs[i].keyfile[0])
            continue;
        (void)snprintf(field, sizeof(field), "ssl_options.sni_certs.%zu", i + 1);
        key_of(l, field, key, sizeof(key));
        conf_report_at(r, c, CONF_WARNING, key, "is never shown: it needs certfile and keyfile");
    }
    key_of(l, "ssl_options.versions", key, sizeof(key));
    for (size_t i = 0; i < o->versions.count; i++) {
        const char *v = o->versions.items[i];

        if (!is_old_tls_version(v) && strcmp(v, "tlsv1.3") != 0 && strcmp(v, "tlsv1.2") != 0)
            conf_report_at(r, c, CONF_ERROR, key, "\"%s\" is not one of tlsv1.3, tlsv1.2, tlsv1.1, tlsv1", v);
    }
    if (o->versions.count == 0)
        conf_report_at(r, c, CONF_ERROR, key, "names no TLS version");
}

static void check_listener(const struct conf *c, const struct conf_listener *l, struct conf_report *r)
{
    char key[256], prefix[260];

    key_of(l, "zone", key, sizeof(key));
    if (strcmp(l->zone, "default") != 0 && strcmp(conf_zone_find(c, l->zone)->name, l->zone) != 0)
        conf_report_at(r, c, CONF_WARNING, key, "there is no zone \"%s\": the default one is used", l->zone);
    key_of(l, "access_rules", key, sizeof(key));
    for (size_t i = 0; i < l->access_rules.count; i++)
        if (!is_access_rule(l->access_rules.items[i]))
            conf_report_at(r, c, CONF_ERROR, key, "\"%s\" is not \"allow|deny all|ADDRESS[/BITS]\"",
                           l->access_rules.items[i]);
    key_of(l, "tcp_options.keepalive", key, sizeof(key));
    if (!is_keepalive(l->tcp_options.keepalive))
        conf_report_at(r, c, CONF_ERROR, key, "\"%s\" is not none or \"idle,interval,count\"",
                       l->tcp_options.keepalive);
    key_of(l, "", key, sizeof(key));
    (void)snprintf(prefix, sizeof(prefix), "%s.", key);
    check_chain(c, prefix, l->authentication, l->authentication_count, r);
    if (l->type == CONF_SSL || l->type == CONF_WSS)
        check_tls(c, l, r);
    key_of(l, "websocket.mqtt_path", key, sizeof(key));
    if ((l->type == CONF_WS || l->type == CONF_WSS) && l->websocket.mqtt_path[0] != '/')
        conf_report_at(r, c, CONF_ERROR, key, "\"%s\" does not begin with /", l->websocket.mqtt_path);
}

/* ---- mqtt ---- */

static void check_mqtt(const struct conf *c, struct conf_mqtt *m, const char *prefix, struct conf_report *r)
{
    char key[256];

    m->max_packet_size = min_u64(m->max_packet_size, PACKET_SIZE_MAX);
    for (size_t i = 0; i < m->client_attrs_init_count; i++) {
        (void)snprintf(key, sizeof(key), "%smqtt.client_attrs_init", prefix);
        if (!*m->client_attrs_init[i].expression || !*m->client_attrs_init[i].set_as_attr)
            conf_report_at(r, c, CONF_ERROR, key, "element %zu wants expression and set_as_attr", i + 1);
    }
    for (size_t i = 0; i < m->subscription_max_qos_rules_count; i++) {
        const struct conf_max_qos_topic *t = &m->subscription_max_qos_rules[i].topic;

        (void)snprintf(key, sizeof(key), "%smqtt.subscription_max_qos_rules", prefix);
        if (!*t->matches == !*t->equals)
            conf_report_at(r, c, CONF_ERROR, key, "element %zu wants one of topic.matches and topic.equals", i + 1);
    }
}

/* ---- the rest ---- */

static void check_features(const struct conf *c, struct conf_report *r)
{
    for (size_t i = 0; i < c->rewrite_count; i++)
        if (!*c->rewrite[i].source_topic || !*c->rewrite[i].re || !*c->rewrite[i].dest_topic)
            conf_report_at(r, c, CONF_ERROR, "rewrite", "element %zu wants source_topic, re and dest_topic", i + 1);
    for (size_t i = 0; i < c->auto_subscribe.topics_count; i++)
        if (!*c->auto_subscribe.topics[i].topic)
            conf_report_at(r, c, CONF_ERROR, "auto_subscribe.topics", "element %zu wants a topic", i + 1);
}

static void check_node(const struct conf *c, struct conf_report *r)
{
    const char *at = strchr(c->node.name, '@');

    if (!at || at == c->node.name || !at[1] || strchr(at + 1, '@'))
        conf_report_at(r, c, CONF_ERROR, "node.name", "\"%s\" is not name@host", c->node.name);
}

/* ---- cluster ---- */

static void check_replicas(const struct conf *c, struct conf_report *r)
{
    if (c->durable.replicas != 0 && c->durable.replicas != 3 && c->durable.replicas != 5)
        conf_report_at(r, c, CONF_ERROR, "durable.replicas", "is 3, 5, or 0 for all nodes");
}

static void check_cluster(const struct conf *c, struct conf_report *r)
{
    const struct conf_cluster *k = &c->cluster;
    const enum conf_discovery  how = k->discovery_strategy;

    if (how == CONF_DISCOVERY_ETCD)
        conf_report_at(r, c, CONF_ERROR, "cluster.discovery_strategy", "etcd is not supported: use static, dns or k8s");
    if (how == CONF_DISCOVERY_STATIC && k->static_nodes.seeds.count == 0 && k->bootstrap_expect == 0)
        conf_report_at(r, c, CONF_WARNING, "cluster.static.seeds",
                       "is empty, so this node runs alone and accepts no links");
    if (how != CONF_DISCOVERY_MANUAL && how != CONF_DISCOVERY_SINGLETON &&
        c->durable.durability == CONF_DURABILITY_RELAXED)
        conf_report_at(r, c, CONF_ERROR, "durable.durability",
                       "relaxed is for a node that is alone: a follower would forget "
                       "what it said it has");
}

/* ---- log ---- */

static void check_time_offset(const struct conf *c, const char *key, const char *text, struct conf_report *r)
{
    unsigned hours, minutes;
    char     sign, end;

    if (strcmp(text, "system") == 0 || strcmp(text, "utc") == 0)
        return;
    if (strlen(text) == 6 && sscanf(text, "%c%2u:%2u%c", &sign, &hours, &minutes, &end) == 3 &&
        (sign == '+' || sign == '-') && hours < 20 && minutes < 60)
        return;
    conf_report_at(r, c, CONF_ERROR, key, "\"%s\" is not system, utc or an offset such as +02:00", text);
}

static void check_log(const struct conf *c, struct conf_report *r)
{
    const struct conf_log *log = &c->log;
    char                   key[256];

    check_time_offset(c, "log.console.time_offset", log->console.time_offset, r);
    for (size_t i = 0; i < log->file_count; i++) {
        const struct conf_log_file *f = &log->file[i];

        (void)snprintf(key, sizeof(key), "log.file.%s.time_offset", f->name);
        check_time_offset(c, key, f->time_offset, r);
        (void)snprintf(key, sizeof(key), "log.file.%s.path", f->name);
        for (size_t k = 0; k < i && f->enable; k++)
            if (log->file[k].enable && strcmp(log->file[k].path, f->path) == 0)
                conf_report_at(r, c, CONF_WARNING, key,
                               "is written by log.file.%s too: each rotates what the other wrote", log->file[k].name);
    }
}

void conf_check(struct conf *c, struct conf_report *r)
{
    char prefix[160];

    check_node(c, r);
    proxy_check_node(c, r);
    check_mqtt(c, &c->mqtt, "", r);
    for (size_t i = 0; i < c->zones_count; i++) {
        (void)snprintf(prefix, sizeof(prefix), "zones.%s.", c->zones[i].name);
        check_mqtt(c, &c->zones[i].mqtt, i ? prefix : "", r);
    }
    for (size_t i = 0; i < c->listeners_count; i++)
        check_listener(c, &c->listeners[i], r);
    check_revocation(c, "dashboard.listeners.https.ssl_options", &c->dashboard.listeners.https.ssl_options, false, r);
    warn_of_weak_tls(c, "dashboard.listeners.https.ssl_options", &c->dashboard.listeners.https.ssl_options, r);
    check_binds(c, r);
    check_chain(c, "", c->authentication, c->authentication_count, r);
    check_features(c, r);
    check_log(c, r);
    conf_check_federation(c, r);
    conf_check_file_transfer(c, r);
    check_cluster(c, r);
    check_replicas(c, r);
}
