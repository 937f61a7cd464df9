/* stored_data.c - see stored_data.h. */
#include "auth/authn/stored_data.h"

#include "auth/auth_tables.h"
#include "broker/lib/base/log.h"

static void each_owner_in_chain(const char *chain, const struct conf_authenticator *rows, size_t count,
                                auth_owner_fn *fn, void *arg)
{
    char owner[AUTH_OWNER_BYTES];

    for (size_t i = 0; i < count; i++) {
        (void)snprintf(owner, sizeof(owner), "%s/%s:built_in_database", chain,
                       conf_authn_mechanism_word(rows[i].mechanism));
        if (rows[i].backend == CONF_BACKEND_BUILT_IN)
            fn(arg, owner, &rows[i]);
    }
}

void auth_owners_each(const struct conf *conf, auth_owner_fn *fn, void *arg)
{
    each_owner_in_chain("mqtt:global", conf->authentication, conf->authentication_count, fn, arg);
    for (size_t i = 0; i < conf->listeners_count; i++) {
        const struct conf_listener *l = &conf->listeners[i];
        char                        chain[300];

        (void)snprintf(chain, sizeof(chain), "%s:%s", conf_listener_type_name(l->type), l->name);
        each_owner_in_chain(chain, l->authentication, l->authentication_count, fn, arg);
    }
    for (size_t i = 0; i < conf->authorization.sources_count; i++) {
        if (strcmp(conf->authorization.sources[i].type, "built_in_database") == 0)
            fn(arg, AUTH_RULES_OWNER, NULL);
    }
}

struct search {
    const char                       *owner;
    const struct conf_authenticator **authenticator;
    bool                              is_found;
};

static void compare_owner(void *arg, const char *owner, const struct conf_authenticator *authenticator)
{
    struct search *s = arg;

    if (strcmp(owner, s->owner) != 0)
        return;
    s->is_found = true;
    if (s->authenticator)
        *s->authenticator = authenticator;
}

bool auth_owner_find(const struct conf *conf, const char *owner, const struct conf_authenticator **authenticator)
{
    struct search s = { owner, authenticator, false };

    auth_owners_each(conf, compare_owner, &s);
    return s.is_found;
}

void auth_owner_section(const char *owner, char section[static AUTH_OWNER_BYTES])
{
    const char          *slash = strrchr(owner, '/'), *name;
    char                 chain[AUTH_OWNER_BYTES];
    struct conf_listener l = { .name = NULL };

    (void)snprintf(chain, sizeof(chain), "%.*s", slash ? (int)(slash - owner) : 0, owner);
    if (conf_listener_parse(chain, &l.type, &name)) {
        l.name = chain + (name - chain);
        conf_listener_key(&l, section, AUTH_OWNER_BYTES);
    } else {
        (void)snprintf(section, AUTH_OWNER_BYTES, "%s",
                       strcmp(owner, AUTH_RULES_OWNER) == 0 ? "authorization" : "authentication");
    }
}

enum status auth_owner_delete_data(const char *owner)
{
    /* As a prefix, the name also covers the tombstones and the records of hash algorithms. */
    enum status st = strcmp(owner, AUTH_RULES_OWNER) == 0 ? auth_tables_remove_all(AUTH_TABLE_RULES, VIEW(""))
                                                          : auth_tables_remove_all(AUTH_TABLE_USERS, view_of(owner));

    if (st != ST_OK)
        log_error(NULL, "auth_data_not_deleted of=%s reason=\"%s\"", owner, status_text(st));
    return st;
}
