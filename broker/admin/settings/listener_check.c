/*
 * listener_check.c - see listener_check.h.
 *
 *   request   verb NUL id NUL
 */
#include "broker/admin/settings/listener_check.h"

#include <errno.h>
#include <stdio.h>

#include "broker/admin/queries/notices.h"
#include "broker/admin/settings/digests.h"
#include "broker/admin/settings/peer_check.h"
#include "broker/core/broker.h"
#include "broker/core/transport/listener.h"
#include "broker/core/transport/listener_probe.h"
#include "broker/core/transport/tls_context.h"
#include "broker/lib/base/text/log_recall.h"
#include "broker/lib/expr/json_text.h"

bool listener_check_tls(struct conf *conf, const struct conf_listener *l, const char *id,
                        char why[static LISTENER_WHY_MAX])
{
    char                cause[LOG_RECALL_BYTES];
    struct tls_context *tls = NULL;
    bool                is_usable;

    if (l->type != CONF_SSL && l->type != CONF_WSS)
        return true;
    log_recall_begin(cause);
    is_usable = tls_context_new(conf, &l->ssl_options, id, &tls) == ST_OK;
    if (!is_usable)
        (void)snprintf(why, LISTENER_WHY_MAX, "certificate, key or authorities cannot be used: %s", cause);
    log_recall_end();
    tls_context_unref(tls);
    return is_usable;
}

int listener_check_address(const struct conf_listener *l, const char *id, char why[static LISTENER_WHY_MAX])
{
    int error = listener_probe_address(l);

    if (error != 0)
        (void)snprintf(why, LISTENER_WHY_MAX, "%s cannot listen at %s:%u%s: %s", id, l->bind.host, l->bind.port,
                       error == EADDRINUSE ? ", whose port is taken" : "", strerror(error));
    return error;
}

static bool is_running(const struct broker *b, const char *id)
{
    for (size_t i = 0; i < b->listener_count; i++) {
        if (strcmp(listener_id(b->listeners[i]), id) == 0)
            return true;
    }
    return false;
}

static const struct conf_listener *find_listener(const struct broker *b, const char *id)
{
    enum conf_listener_type type;
    const char             *name;

    return conf_listener_parse(id, &type, &name) ? conf_listener_find(b->conf, type, name) : NULL;
}

static bool check_here(struct broker *b, const char *verb, const char *id, char why[static LISTENER_WHY_MAX])
{
    const struct conf_listener *l = find_listener(b, id);
    bool                        is_stop = strcmp(verb, "stop") == 0;

    if (!l)
        return true;
    digests_expect_listener(id, is_stop);
    if (is_stop)
        return true;
    if (is_running(b, id))
        return strcmp(verb, "start") == 0 || listener_check_tls(b->conf, l, id, why);
    return listener_check_tls(b->conf, l, id, why) && listener_check_address(l, id, why) == 0;
}

void listener_check_request(struct broker *b, struct view request, json_t *errors)
{
    size_t id_at = view_find(request, '\0') + 1;
    char   why[LISTENER_WHY_MAX];

    if (id_at < request.len && request.p[request.len - 1] == '\0' && !check_here(b, request.p, request.p + id_at, why))
        (void)json_object_set_new(errors, request.p + id_at, json_text(view_of(why)));
}

enum status listener_check_everywhere(struct broker *b, const char *verb, const char *id, struct buffer *why)
{
    char          own_why[LISTENER_WHY_MAX];
    struct buffer notice = { 0 };
    json_t       *errors;
    bool          is_agreed;

    if (!b->asks || !find_listener(b, id))
        return ST_OK;
    if (!check_here(b, verb, id, own_why)) {
        buffer_printf(why, "%s", own_why);
        return ST_INVALID;
    }
    errors = json_object();
    buffer_printf(&notice, "%c%s%c%s%c", NOTICE_CHECK_LISTENER, verb, '\0', id, '\0');
    is_agreed = peer_check_send(b, buffer_view(&notice), errors);
    if (!is_agreed)
        buffer_printf(why, "%s", json_text_at(errors, id));
    buffer_fini(&notice);
    json_decref(errors);
    return is_agreed ? ST_OK : ST_UNSUPPORTED;
}
