/* doctor_access.c - admitted clients to which 127.0.0.1, and so a proxy on this machine, gives more than their role. */
#include "broker/admin/doctor/doctor.h"
#include "broker/core/broker.h"
#include "broker/inspect/explain.h"
#include "broker/lib/expr/json_text.h"
#include "conf/settings/conf.h"

#define OTHER_HOST  "192.0.2.1" /* reserved for examples; it only describes the client */
#define ROLE_PREFIX "client_"   /* of the roles that `admit` writes */

enum { NAMES_SHOWN = 20 };

struct admitted_client {
    const char *name_option, *name;
    const char *listener; /* NULL: any */
};

static const char *condition_of(const struct conf_role *role, const char *key)
{
    const struct conf_value *value = conf_value_at(role->match, key);

    return conf_value_is_scalar(value) ? value->text : NULL;
}

/* False: `admit` has not written the role. */
static bool read_client(const struct conf_role *role, struct admitted_client *out)
{
    const char *username = condition_of(role, "username");

    out->name_option = username ? "--username" : "--cn";
    out->name = username ? username : condition_of(role, "cert_common_name");
    out->listener = condition_of(role, "listener");
    return out->name && view_starts_with(view_of(role->name), VIEW(ROLE_PREFIX));
}

/* `listener` may be NULL. */
static bool may_publish_elsewhere(struct broker *b, const struct admitted_client *client, const char *ip,
                                  const char *listener)
{
    const char   *words[] = { "publish", "other/x", client->name_option, client->name, "--ip", ip, "--listener", listener };
    struct buffer text = { 0 };
    struct view   verdict = VIEW("\nallow\n");
    enum status   st = explain_access(b, words, ARRAY_LEN(words) - (listener ? 0 : 2), &text);
    bool          allowed = st == ST_OK && buffer_len(&text) >= verdict.len &&
                   view_eq(view_skip(buffer_view(&text), buffer_len(&text) - verdict.len), verdict);

    buffer_fini(&text);
    return allowed;
}

static bool gets_more_through_loopback(struct broker *b, const struct admitted_client *client)
{
    return may_publish_elsewhere(b, client, "127.0.0.1", client->listener) &&
           !may_publish_elsewhere(b, client, OTHER_HOST, client->listener);
}

void doctor_admitted_clients(json_t *findings, struct broker *b)
{
    struct conf  *conf = broker_conf(b);
    struct buffer names = { 0 };
    size_t        count = 0;

    for (size_t i = 0; i < conf->authorization.roles_count; i++) {
        struct admitted_client client;

        if (read_client(&conf->authorization.roles[i], &client) && gets_more_through_loopback(b, &client) &&
            ++count <= NAMES_SHOWN)
            buffer_printf(&names, "%s%s", count > 1 ? ", " : "", client.name);
    }
    if (count > NAMES_SHOWN)
        buffer_printf(&names, " and %zu more", count - NAMES_SHOWN);
    if (count > 0)
        doctor_say(findings, HEALTH_WARNING, "access",
                   "remove the access rule for 127.0.0.1, which the acl.conf of earlier releases has",
                   "through 127.0.0.1, and so through a proxy on this machine, these admitted clients may use more "
                   "than their topics: %.*s",
                   VIEW_ARG(buffer_view(&names)));
    buffer_fini(&names);
    conf_unref(conf);
}
