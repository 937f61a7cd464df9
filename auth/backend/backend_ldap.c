/*
 * backend_ldap.c - by libldap: entries below base_dn that match the filter.
 *
 * A row has the attributes of an entry, and its name as "dn"; an attribute with several values is an array. With a
 * bind_password a single entry is also bound as: "bound" is then "1" or "0".
 */
#include <ldap.h>
#include <stdio.h>
#include <stdlib.h>

#include "auth/backend/backend_driver.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"

enum { ENTRIES_MAX = 1000 };

/* The question's three parts; backend.c puts them together, so that their placeholders have one order. */
struct search {
    struct text_template *base, *filter, *bind_password;
};

/* ---- the question ---- */

static void unprepare(struct backend *b)
{
    struct search *s = b->prepared;

    if (!s)
        return;
    template_free(s->base);
    template_free(s->filter);
    template_free(s->bind_password);
    free(s);
}

static enum status prepare(struct backend *b, char *error, size_t error_size)
{
    struct search *s = mem_zalloc(sizeof(*s));

    b->prepared = s;
    s->base = template_new(view_of(b->o.base_dn));
    s->filter = template_new(view_of(b->o.question));
    s->bind_password = template_new(view_of(b->o.bind_password));
    if (b->o.base_dn[0])
        return ST_OK;
    (void)snprintf(error, error_size, "base_dn is missing");
    return ST_INVALID;
}

/* RFC 4515: in a filter. */
static bool filter_value(void *values, struct view name, struct buffer *out)
{
    struct buffer value;
    struct view   v;

    buffer_init(&value);
    (void)backend_next_value(values, name, &value);
    v = buffer_view(&value);
    for (size_t i = 0; i < v.len; i++) {
        if (v.p[i] == '\0' || strchr("*()\\", v.p[i]))
            buffer_printf(out, "\\%02x", (unsigned char)v.p[i]);
        else
            buffer_append(out, &v.p[i], 1);
    }
    buffer_fini(&value);
    return true;
}

/* RFC 4514: in a name. More is escaped than must be. */
static bool name_value(void *values, struct view name, struct buffer *out)
{
    struct buffer value;
    struct view   v;

    buffer_init(&value);
    (void)backend_next_value(values, name, &value);
    v = buffer_view(&value);
    for (size_t i = 0; i < v.len; i++) {
        if ((unsigned char)v.p[i] < 0x21 || strchr("\"+,;<>=#\\", v.p[i]))
            buffer_printf(out, "\\%02x", (unsigned char)v.p[i]);
        else
            buffer_append(out, &v.p[i], 1);
    }
    buffer_fini(&value);
    return true;
}

static char *render(const struct text_template *t, placeholder_fn *lookup, struct backend_values *values)
{
    struct buffer text;
    char         *made;

    buffer_init(&text);
    if (!template_render(t, lookup, values, TEMPLATE_EMPTY, &text))
        assert(false && "a value is always found");
    made = mem_strndup(buffer_view(&text));
    buffer_fini(&text);
    return made;
}

/* ---- connections ---- */

static void set_tls(LDAP *ld, const struct http_tls *tls)
{
    int demand = tls->verify ? LDAP_OPT_X_TLS_HARD : LDAP_OPT_X_TLS_NEVER, client = 0;

    (void)ldap_set_option(ld, LDAP_OPT_X_TLS_REQUIRE_CERT, &demand);
    (void)ldap_set_option(ld, LDAP_OPT_X_TLS_CACERTFILE,
                          tls->ca_file[0] ? tls->ca_file : "/etc/ssl/certs/ca-certificates.crt");
    if (tls->cert_file[0]) {
        (void)ldap_set_option(ld, LDAP_OPT_X_TLS_CERTFILE, tls->cert_file);
        (void)ldap_set_option(ld, LDAP_OPT_X_TLS_KEYFILE, tls->key_file);
    }
    (void)ldap_set_option(ld, LDAP_OPT_X_TLS_NEWCTX, &client);
}

static int bind_as(LDAP *ld, const char *dn, const char *password)
{
    struct berval secret = { .bv_val = (char *)(uintptr_t)password, .bv_len = strlen(password) };

    return ldap_sasl_bind_s(ld, dn, LDAP_SASL_SIMPLE, &secret, NULL, NULL, NULL);
}

static struct timeval span(uint64_t ms)
{
    return (struct timeval){ (time_t)(ms / 1000), (suseconds_t)(ms % 1000 * 1000) };
}

/* A connection that is nobody yet. */
static LDAP *reach(struct backend *b)
{
    struct timeval connect = span(b->o.connect_timeout_ms), answer = span(b->o.query_timeout_ms);
    bool           is_v6 = strchr(b->host, ':') != NULL;
    int            version = LDAP_VERSION3;
    char           url[300];
    LDAP          *ld = NULL;

    (void)snprintf(url, sizeof(url), is_v6 ? "%s://[%s]:%u" : "%s://%s:%u", b->o.ssl->enable ? "ldaps" : "ldap",
                   b->host, b->port);
    if (ldap_initialize(&ld, url) != LDAP_SUCCESS)
        return NULL;
    (void)ldap_set_option(ld, LDAP_OPT_PROTOCOL_VERSION, &version);
    (void)ldap_set_option(ld, LDAP_OPT_NETWORK_TIMEOUT, &connect);
    (void)ldap_set_option(ld, LDAP_OPT_TIMEOUT, &answer);
    (void)ldap_set_option(ld, LDAP_OPT_REFERRALS, LDAP_OPT_OFF);
    if (b->o.ssl->enable)
        set_tls(ld, &b->tls.tls);
    return ld;
}

static void disconnect(void *connection)
{
    (void)ldap_unbind_ext_s(connection, NULL, NULL);
}

static void *connect_ldap(struct backend *b, char *error, size_t error_size)
{
    LDAP *ld = reach(b);
    int   result = ld ? bind_as(ld, b->o.username, b->o.password) : LDAP_PARAM_ERROR;
    char *more = NULL;

    if (result == LDAP_SUCCESS)
        return ld;
    if (ld)    /* what TLS did not like, for instance */
        (void)ldap_get_option(ld, LDAP_OPT_DIAGNOSTIC_MESSAGE, &more);
    (void)snprintf(error, error_size, "%s%s%s", ldap_err2string(result), more && *more ? ": " : "", more ? more : "");
    ldap_memfree(more);
    if (ld)
        disconnect(ld);
    return NULL;
}

/* Whether the entry's password is this one. An empty one would succeed: as a bind of nobody [RFC 4513 5.1.2]. */
static bool is_password_of(struct backend *b, const char *dn, const char *password)
{
    LDAP *ld = password[0] ? reach(b) : NULL;
    bool  right = ld && bind_as(ld, dn, password) == LDAP_SUCCESS;

    if (ld)
        disconnect(ld);
    return right;
}

/* ---- answers ---- */

static json_t *read_values(struct berval *const *values)
{
    json_t *all = json_array(), *one;

    for (size_t i = 0; values && values[i]; i++)
        (void)json_array_append_new(all, json_stringn_nocheck(values[i]->bv_val, values[i]->bv_len));
    if (json_array_size(all) != 1)
        return all;
    one = json_incref(json_array_get(all, 0));
    json_decref(all);
    return one;
}

static json_t *read_entry(LDAP *ld, LDAPMessage *entry)
{
    json_t     *row = json_object();
    BerElement *ber = NULL;
    char       *dn = ldap_get_dn(ld, entry);

    for (char *name = ldap_first_attribute(ld, entry, &ber); name; name = ldap_next_attribute(ld, entry, ber)) {
        struct berval **values = ldap_get_values_len(ld, entry, name);

        (void)json_object_set_new_nocheck(row, name, read_values(values));
        ldap_value_free_len(values);
        ldap_memfree(name);
    }
    ber_free(ber, 0);
    backend_set(row, "dn", view_of(dn));
    ldap_memfree(dn);
    return row;
}

static enum status status_of(int result)
{
    switch (result) {
    case LDAP_SUCCESS:
    case LDAP_NO_SUCH_OBJECT:
    case LDAP_SIZELIMIT_EXCEEDED: return ST_OK;
    case LDAP_TIMEOUT:
    case LDAP_TIMELIMIT_EXCEEDED: return ST_AGAIN;
    case LDAP_SERVER_DOWN:
    case LDAP_UNAVAILABLE:        return ST_CLOSED;
    default:                      return ST_INVALID;
    }
}

static enum status ask(struct backend *b, void *connection, const struct backend_request *r, uint64_t deadline_ms,
                       json_t **rows, char *error, size_t error_size)
{
    const struct search  *s = b->prepared;
    struct backend_values values = { r, 0 };
    char                 *base = render(s->base, name_value, &values), *filter = render(s->filter, filter_value, &values);
    char                 *password = render(s->bind_password, backend_next_value, &values);
    struct timeval        limit = span(max_u64(deadline_ms - min_u64(clock_monotonic_ms(), deadline_ms), 1));
    LDAPMessage          *found = NULL;
    int            result = ldap_search_ext_s(connection, base, LDAP_SCOPE_SUBTREE, filter, NULL, 0, NULL, NULL, &limit,
                                              ENTRIES_MAX, &found);
    enum status st = status_of(result);

    if (st == ST_OK) {
        *rows = json_array();
        for (LDAPMessage *e = ldap_first_entry(connection, found); e; e = ldap_next_entry(connection, e))
            (void)json_array_append_new(*rows, read_entry(connection, e));
        if (b->o.bind_password[0] && json_array_size(*rows) == 1) {
            json_t *row = json_array_get(*rows, 0);
            bool    right = is_password_of(b, json_string_value(json_object_get(row, "dn")), password);

            backend_set(row, "bound", right ? VIEW("1") : VIEW("0"));
        }
    } else {
        (void)snprintf(error, error_size, "%s", ldap_err2string(result));
    }
    (void)ldap_msgfree(found);
    free(base);
    free(filter);
    free(password);
    return st;
}

const struct backend_driver backend_ldap = { 389, prepare, unprepare, connect_ldap, ask, disconnect };
