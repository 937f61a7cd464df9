/* certificate_expiry.c - see certificate_expiry.h. */
#include "broker/feature/monitoring/certificate_expiry.h"

#include <openssl/ssl.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>

#include "auth/client_info.h"
#include "broker/core/broker.h"
#include "broker/core/hook.h"
#include "broker/core/protocol/connection.h"
#include "broker/core/transport/revocation_alarm.h"
#include "broker/core/worker.h"
#include "broker/lib/base/alarm.h"
#include "broker/lib/base/asn1_time.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/key_ring.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/name_map.h"
#include "broker/lib/base/text/rfc3339.h"
#include "broker/lib/base/text_file.h"
#include "broker/lib/expr/json_text.h"
#include "conf/settings/features/bundles.h"

enum { LOOK_MS = 5000, READ_MS = 10 * 60 * 1000 };

static atomic_bool has_new_settings = true;

/* The steward's. */
static struct {
    json_t  *certificates;
    uint64_t stamp; /* of their files */
    uint64_t look_ms, read_ms;
    struct name_map raised; /* the enum validity of each alarm */
} watch;

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static json_t         *copy GUARDED_BY(lock);

/* ---- the certificates of clients ---- */

enum { CLIENTS_MAX = 1000, CLIENTS_NAMED_MAX = 20, CLIENT_KEPT_MS = 25 * CERTIFICATE_EXPIRY_NOTE_MS };

#define CLIENTS_ALARM "certificate_expiry/clients"

struct client {
    uint64_t key_hash;
    char    *client_id, *subject;
    uint64_t expires_s, seen_ms;
};

struct clients {
    struct client all[CLIENTS_MAX];
    size_t        count;
};

static pthread_mutex_t clients_lock = PTHREAD_MUTEX_INITIALIZER;
static struct clients  ending GUARDED_BY(clients_lock);  /* by subject: their certificates end soon */
static struct clients  refused GUARDED_BY(clients_lock); /* by common name: their certificates have expired */

/* Removes the client with this key, and those that were last seen before `seen_ms`. */
static void forget_clients(struct clients *clients, uint64_t key_hash, uint64_t seen_ms)
{
    size_t kept = 0;

    for (struct client *c = clients->all; c < clients->all + clients->count; c++) {
        if (c->key_hash != key_hash && c->seen_ms >= seen_ms) {
            clients->all[kept++] = *c;
        } else {
            free(c->client_id);
            free(c->subject);
        }
    }
    clients->count = kept;
}

static void note_refused_client(struct view common_name, uint64_t end_ms)
{
    char subject[600];

    (void)snprintf(subject, sizeof(subject), "CN=%.*s", VIEW_ARG(common_name));
    (void)pthread_mutex_lock(&clients_lock);
    forget_clients(&refused, hash_view(common_name), 0);
    if (refused.count < CLIENTS_MAX)
        refused.all[refused.count++] = (struct client){ hash_view(common_name), mem_strndup(VIEW("")),
                                                        mem_strndup(view_of(subject)), end_ms / 1000, clock_unix_ms() };
    (void)pthread_mutex_unlock(&clients_lock);
}

void certificate_expiry_note_client(struct connection *c)
{
    const struct client_info *ci = c->state == CONN_CONNECTED ? c->client : NULL;
    bool        has_one = ci && ci->proved.certificate == PROOF_TLS && c->transport.ops->tls;
    SSL        *ssl = has_one ? c->transport.ops->tls(&c->transport) : NULL;
    const X509 *cert = ssl ? SSL_get0_peer_certificate(ssl) : NULL;
    uint64_t    now_ms, until_ms, life_ms, key_hash;

    if (!cert)
        return;
    now_ms = clock_unix_ms();
    until_ms = asn1_time_unix_ms(X509_get0_notAfter(cert));
    life_ms = until_ms - min_u64(asn1_time_unix_ms(X509_get0_notBefore(cert)), until_ms);
    key_hash = hash_view(ci->tls->subject.len ? ci->tls->subject : ci->client_id);
    (void)pthread_mutex_lock(&clients_lock);
    forget_clients(&ending, key_hash, 0);
    forget_clients(&refused, hash_view(ci->tls->common_name), 0);
    /* Devices with short-lived certificates renew them late. */
    if (!ci->is_site && until_ms <= now_ms + min_u64(c->worker->conf->sysmon.certificate_warning, life_ms / 4) &&
        ending.count < CLIENTS_MAX)
        ending.all[ending.count++] = (struct client){ key_hash, mem_strndup(ci->client_id), mem_strndup(ci->tls->subject), until_ms / 1000, now_ms };
    (void)pthread_mutex_unlock(&clients_lock);
}

static json_int_t end_of(const json_t *client)
{
    return json_integer_value(json_object_get(client, "expires_at"));
}

/* `named` has the CLIENTS_NAMED_MAX that end first, in that order. */
static void add_if_early(json_t *named, const struct client *c)
{
    size_t at = json_array_size(named);

    while (at > 0 && end_of(json_array_get(named, at - 1)) > (json_int_t)c->expires_s)
        at--;
    if (at == CLIENTS_NAMED_MAX)
        return;
    (void)json_array_insert_new(named, at, json_pack("{s:o*, s:o*, s:I}", "clientid", json_string(c->client_id), "subject",
                                                     json_string(c->subject), "expires_at", (json_int_t)c->expires_s));
    (void)json_array_remove(named, CLIENTS_NAMED_MAX);
}

/* Forgets the clients that have stayed away, and returns how many remain. */
static size_t name_recent_clients(struct clients *clients, json_t *named)
{
    forget_clients(clients, 0, max_u64(clock_unix_ms(), CLIENT_KEPT_MS) - CLIENT_KEPT_MS);
    for (size_t i = 0; i < clients->count; i++)
        add_if_early(named, &clients->all[i]);
    return clients->count;
}

static void review_clients(void)
{
    json_t *named = json_array(), *client;
    size_t  count, refused_count;
    char    message[700];

    (void)pthread_mutex_lock(&clients_lock);
    refused_count = name_recent_clients(&refused, named);
    count = name_recent_clients(&ending, named);
    (void)pthread_mutex_unlock(&clients_lock);
    if (count + refused_count == 0) {
        (void)alarm_deactivate(CLIENTS_ALARM);
        json_decref(named);
        return;
    }
    client = json_array_get(named, 0);
    if (refused_count > 0)
        (void)snprintf(message, sizeof(message),
                       "clients that are refused because their certificate has expired: %zu; the first is %.200s",
                       refused_count, json_text_at(client, "subject"));
    else
        (void)snprintf(message, sizeof(message),
                       "client certificates that are about to expire: %zu%s; the first is %.200s of the client %.200s, "
                       "valid until %s",
                       count, count == CLIENTS_MAX ? " or more" : "", json_text_at(client, "subject"),
                       json_text_at(client, "clientid"),
                       rfc3339_format((uint64_t)end_of(client) * 1000000, 0, "Z").text);
    alarm_update(CLIENTS_ALARM,
                 json_pack("{s:I, s:I, s:o}", "count", (json_int_t)count, "refused", (json_int_t)refused_count,
                           "clients", named),
                 message);
}

/* ---- the node's own ---- */

static uint64_t stamp_of_files(const struct conf *conf)
{
    uint64_t    stamp = conf_bundle_changes_below(conf->_tree) + key_ring_refresh();
    const char *last = "";
    json_t     *row;
    size_t      i;

    json_array_foreach(watch.certificates, i, row) {
        if (strcmp(json_text_at(row, "source"), "file") == 0 && strcmp(json_text_at(row, "name"), last) != 0)
            stamp = text_file_stamp(last = json_text_at(row, "name"), stamp);
    }
    return stamp;
}

/* tls_watch.c raises this alarm for a listener's own certificate, whose use is TYPE:NAME. */
static void raise_problem_alarm(struct name_map *raised, const struct inventory_use *use)
{
    bool is_listener = use->name[strcspn(use->name, ":.")] == ':' && !strchr(use->name, '/') &&
                       !view_starts_with(view_of(use->name), VIEW("bundle:"));
    char name[600], message[1000];

    if (!use->problem || is_listener)
        return;
    (void)snprintf(name, sizeof(name), "listener_certificate/%s", use->name);
    (void)snprintf(message, sizeof(message), "%.500s: %s", use->name, use->problem);
    alarm_update(name, json_pack("{s:s}", "certfile", json_text_at(use->row, "name")), message);
    name_map_put(raised, view_of(name))->value = use->validity;
}

static void raise_alarm(void *raised, const struct inventory_use *use)
{
    bool          is_crl = strcmp(json_text_at(use->row, "kind"), "crl") == 0;
    const char   *what = is_crl ? "crl" : strcmp(json_text_at(use->row, "source"), "bundle") == 0 ? "bundle" : "certfile";
    char          name[600], message[1000];
    const struct name_entry *before;

    raise_problem_alarm(raised, use);
    if (use->validity == VALIDITY_GOOD)
        return;
    (void)snprintf(name, sizeof(name), "%s/%s", use->validity == VALIDITY_UNUSED ? "crl_unused" : "certificate_expiry",
                   use->name);
    if (use->validity == VALIDITY_UNUSED)
        (void)snprintf(message, sizeof(message), "the CRL %.500s %s", json_text_at(use->row, "name"), use->text);
    else if (is_crl)
        (void)snprintf(
            message, sizeof(message),
            "the CRL %.500s %s; publish a new one, or listeners with enable_crl_check refuse its CA's clients",
            json_text_at(use->row, "name"), use->text);
    else
        (void)snprintf(message, sizeof(message), "the certificate %.300s of %.500s %s",
                       json_text_at(use->row, "subject"), use->name, use->text);
    before = name_map_find(&watch.raised, view_of(name));
    if (before && before->value != use->validity) /* so that the expiry itself is announced */
        (void)alarm_deactivate(name);
    alarm_update(name, json_pack("{s:s, s:I}", what, json_text_at(use->row, "name"), "expires_at", (json_int_t)(use->until_ms / 1000)), message);
    name_map_put(raised, view_of(name))->value = use->validity;
}

static void review_alarms(const struct conf *conf)
{
    json_t         *rows = json_deep_copy(watch.certificates);
    struct name_map raised = { 0 };

    inventory_add_crls(conf, rows);
    inventory_each_use(rows, clock_unix_ms(), conf->sysmon.certificate_warning, raise_alarm, &raised);
    NAME_MAP_FOREACH(alarm, &watch.raised) {
        if (!name_map_find(&raised, view_of(alarm->name)))
            (void)alarm_deactivate(alarm->name);
    }
    name_map_clear(&watch.raised);
    NAME_MAP_FOREACH(alarm, &raised)
        name_map_put(&watch.raised, view_of(alarm->name))->value = alarm->value;
    name_map_clear(&raised);
    (void)pthread_mutex_lock(&lock);
    json_decref(copy);
    copy = rows;
    (void)pthread_mutex_unlock(&lock);
}

static void on_node_tick(struct broker *b)
{
    uint64_t     now_ms = clock_monotonic_ms();
    bool         is_new = atomic_exchange(&has_new_settings, false);
    struct conf *conf;

    if (!is_new && now_ms < watch.look_ms)
        return;
    watch.look_ms = now_ms + LOOK_MS;
    conf = broker_conf(b);
    if (is_new || now_ms >= watch.read_ms || stamp_of_files(conf) != watch.stamp) {
        watch.stamp = stamp_of_files(conf); /* first, so that a change during the reading is seen next time */
        json_decref(watch.certificates);
        watch.certificates = inventory_of_certificates(conf, NULL);
        watch.read_ms = now_ms + READ_MS;
    }
    review_alarms(conf);
    review_clients();
    revocation_alarm_review();
    conf_unref(conf);
}

static void on_conf_changed(struct broker *b, const struct conf *before, const struct conf *after)
{
    (void)b, (void)before, (void)after;
    atomic_store(&has_new_settings, true);
}

void certificate_expiry_each_use(void (*fn)(void *arg, const struct inventory_use *use), void *arg)
{
    (void)pthread_mutex_lock(&lock);
    inventory_each_use(copy, clock_unix_ms(), 0, fn, arg);
    (void)pthread_mutex_unlock(&lock);
}

void certificate_expiry_start(void)
{
    hook_add_client_connected(certificate_expiry_note_client);
    hook_add_certificate_expired(note_refused_client);
    hook_add_node_tick(on_node_tick);
    hook_add_conf_changed(on_conf_changed);
}
