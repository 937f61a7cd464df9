/* explain.c - words to a client and an access, then the question. */
#include "broker/core/inspect/explain.h"

#include <arpa/inet.h>
#include <stdio.h>
#include <stdlib.h>

#include "auth/auth.h"
#include "broker/lib/base/qsbr.h"
#include "broker/core/broker.h"
#include "broker/core/inspect/inspect.h"
#include "broker/lib/mqtt/topic.h"

struct wish {
    const char        *client, *username, *ip, *common_name, *subject, *listener, *zone, *file, *qos;
    struct auth_access access;
    bool               described;    /* something is said of the client beside its id */
};

static enum status complain(struct buffer *out, const char *what, const char *about)
{
    buffer_printf(out, "Error: %s%s\n", what, about);
    return ST_INVALID;
}

/* ---- words ---- */

static bool read_option(struct wish *w, const char *word, const char *value)
{
    const struct {
        const char  *word;
        const char **value;
        bool         describes;
    } options[] = {
        { "--client", &w->client, false },   { "--username", &w->username, true },  { "--ip", &w->ip, true },
        { "--cn", &w->common_name, true },   { "--subject", &w->subject, true },    { "--listener", &w->listener, true },
        { "--zone", &w->zone, true },        { "--file", &w->file, false },         { "--qos", &w->qos, false },
    };

    for (size_t i = 0; i < ARRAY_LEN(options); i++) {
        if (strcmp(word, options[i].word) != 0)
            continue;
        *options[i].value = value;
        w->described |= options[i].describes;
        return value != NULL;
    }
    return false;
}

static enum status read_words(struct wish *w, const char *const *words, size_t count, struct buffer *out)
{
    for (size_t i = 0; i < count; i++) {
        const char *next = i + 1 < count ? words[i + 1] : NULL;

        if (strcmp(words[i], "--retain") == 0) {
            w->access.retain = true;
        } else if (strcmp(words[i], "publish") == 0 || strcmp(words[i], "subscribe") == 0) {
            w->access.action = words[i][0] == 'p' ? AUTH_PUBLISH : AUTH_SUBSCRIBE;
            w->access.topic = view_of(next ? next : "");
            i++;
        } else if (read_option(w, words[i], next)) {
            i++;
        } else {
            return complain(out, "unknown word, or no value for ", words[i]);
        }
    }
    if (w->qos && (w->qos[0] < '0' || w->qos[0] > '2' || w->qos[1]))
        return complain(out, "no QoS: ", w->qos);
    w->access.qos = w->qos ? (uint8_t)(w->qos[0] - '0') : 0;
    if (w->access.action == AUTH_PUBLISH ? !topic_name_valid(w->access.topic) : !topic_filter_valid(w->access.topic))
        return complain(out, "wants publish TOPIC or subscribe FILTER", "");
    if (w->file && w->file[0] != '/')
        return complain(out, "the path must be absolute: ", w->file);
    return ST_OK;
}

/* ---- somebody who need not be there ---- */

static struct client_info *describe(const struct wish *w, const struct conf *conf, struct buffer *out)
{
    const struct client_tls tls = { .common_name = view_of(w->common_name), .subject = view_of(w->subject) };
    struct client_info     *ci = client_info_new(view_of(w->client), view_of(w->username), &tls);
    const char             *ip = w->ip ? w->ip : "127.0.0.1";
    char                    text[80];

    ci->has_username = w->username != NULL;
    ci->listener = w->listener ? w->listener : "tcp:default";
    ci->zone = w->zone ? w->zone : "default";
    ci->anonymous_ok = conf->profile == CONF_PROFILE_LEGACY;
    (void)snprintf(text, sizeof(text), "%s%s", strchr(ip, ':') ? "" : "::ffff:", ip);
    if (inet_pton(AF_INET6, text, &ci->peer_host) == 1)
        return ci;
    (void)complain(out, "no address: ", ip);
    client_info_free(ci);
    return NULL;
}

static enum status explain_described(const struct wish *w, const struct conf *conf, struct buffer *out)
{
    struct client_info *ci = describe(w, conf, out);
    enum status         st = ST_OK;

    if (!ci)
        return ST_INVALID;
    qsbr_register();
    if (w->file)
        st = auth_explain_file(conf, w->file, ci, &w->access, out);
    else
        buffer_printf(out, "%s\n", auth_explain(ci, &w->access, out) == AUTH_ALLOWED ? "allow" : "deny");
    qsbr_unregister();
    client_info_free(ci);
    return st;
}

/* ---- a client that is connected ---- */

/* False: it is not. */
static bool explain_connected(struct broker *b, const struct wish *w, struct buffer *out)
{
    json_t       *document = inspect_access(b, view_of(w->client), &w->access);
    const json_t *row = json_array_get(json_object_get(document, "data"), 0);

    if (row)
        buffer_printf(out, "%s%s\n", json_string_value(json_object_get(row, "why")),
                      json_is_true(json_object_get(row, "allowed")) ? "allow" : "deny");
    json_decref(document);
    return row != NULL;
}

enum status explain_access(struct broker *b, const char *const *words, size_t count, struct buffer *out)
{
    struct wish  w = { 0 };
    struct conf *conf;
    enum status  st = read_words(&w, words, count, out);

    if (st != ST_OK)
        return st;
    if (w.client && !w.described && !w.file) {
        if (explain_connected(b, &w, out))
            return ST_OK;
        buffer_printf(out, "%s is not connected: asked as a client without user name from 127.0.0.1\n", w.client);
    }
    conf = broker_conf(b);
    st = explain_described(&w, conf, out);
    conf_unref(conf);
    return st;
}
