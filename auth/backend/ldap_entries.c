/* ldap_entries.c - see ldap_entries.h. */
#include "auth/backend/ldap_entries.h"

#include <stdio.h>
#include <stdlib.h>
#include <strings.h>

#include "auth/backend/backend_driver.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"

#define RANGE_OPTION         ";range="
#define CAP_ACTIVE_DIRECTORY "1.2.840.113556.1.4.800"

constexpr int    ENTRIES_MAX = 1000;
constexpr size_t GROUPS_PER_SEARCH = 100;

/* *found is the caller's, also after a failure. `second` may be NULL. */
static int search(const struct ldap_reader *r, const char *base, int scope, const char *filter, const char *first,
                  const char *second, LDAPMessage **found)
{
    uint64_t       now_ms = clock_monotonic_ms(), left_ms = r->deadline_ms - min_u64(now_ms, r->deadline_ms);
    struct timeval limit = { (time_t)(left_ms / 1000), (suseconds_t)(left_ms % 1000 * 1000) };
    char          *attributes[] = { (char *)(uintptr_t)first, (char *)(uintptr_t)second, nullptr };

    *found = nullptr;
    if (left_ms == 0)
        return LDAP_TIMEOUT;
    return ldap_search_ext_s(r->ld, base, scope, filter, attributes, 0, nullptr, nullptr, &limit, ENTRIES_MAX, found);
}

/* ---- values ---- */

static void append_values(LDAP *ld, LDAPMessage *entry, const char *name, json_t *all)
{
    struct berval **values = ldap_get_values_len(ld, entry, name);

    for (size_t i = 0; values && values[i]; i++)
        (void)json_array_append_new(all, json_stringn_nocheck(values[i]->bv_val, values[i]->bv_len));
    ldap_value_free_len(values);
}

/* One value stands by itself. Takes `all` over. */
static void set_values(json_t *row, const char *attribute, json_t *all)
{
    (void)json_object_set_nocheck(row, attribute, json_array_size(all) == 1 ? json_array_get(all, 0) : all);
    json_decref(all);
}

/* Appends the range of `attribute` that begins at the end of `all`, as in "memberOf;range=1500-2999". The last one ends with "*".
 * False: the entry has no such range, or it is empty and not the last. */
static bool append_range(LDAP *ld, LDAPMessage *entry, const char *attribute, json_t *all, bool *is_last)
{
    size_t      had = json_array_size(all);
    BerElement *ber = nullptr;
    char        start[300];

    *is_last = false;
    (void)snprintf(start, sizeof(start), "%s" RANGE_OPTION "%zu-", attribute, had);
    for (char *name = ldap_first_attribute(ld, entry, &ber); name; name = ldap_next_attribute(ld, entry, ber)) {
        if (strncasecmp(name, start, strlen(start)) == 0) {
            append_values(ld, entry, name, all);
            *is_last = name[strlen(start)] == '*';
        }
        ldap_memfree(name);
    }
    ber_free(ber, 0);
    return *is_last || json_array_size(all) > had;
}

static int fetch_range(const struct ldap_reader *r, const char *dn, const char *attribute, json_t *all, bool *is_last)
{
    LDAPMessage *found, *entry;
    char         wanted[300];
    int          result;

    (void)snprintf(wanted, sizeof(wanted), "%s" RANGE_OPTION "%zu-*", attribute, json_array_size(all));
    result = search(r, dn, LDAP_SCOPE_BASE, "(objectClass=*)", wanted, nullptr, &found);
    entry = result == LDAP_SUCCESS ? ldap_first_entry(r->ld, found) : nullptr;
    if (result == LDAP_SUCCESS && !(entry && append_range(r->ld, entry, attribute, all, is_last)))
        result = LDAP_NO_SUCH_ATTRIBUTE;
    (void)ldap_msgfree(found);
    return result;
}

/* `attribute` has no option, and `entry` has its first range. */
static int read_ranges(const struct ldap_reader *r, LDAPMessage *entry, const char *dn, const char *attribute,
                       json_t *row)
{
    json_t *all = json_array();
    bool    is_last;
    int     result = append_range(r->ld, entry, attribute, all, &is_last) ? LDAP_SUCCESS : LDAP_NO_SUCH_ATTRIBUTE;

    while (result == LDAP_SUCCESS && !is_last)
        result = fetch_range(r, dn, attribute, all, &is_last);
    set_values(row, attribute, all);
    return result;
}

static int read_attribute(const struct ldap_reader *r, LDAPMessage *entry, const char *dn, char *name, json_t *row)
{
    char   *option = strcasestr(name, RANGE_OPTION "0-");
    json_t *all;

    if (option) {
        *option = '\0';
        return read_ranges(r, entry, dn, name, row);
    }
    if (json_object_get(row, name)) /* an attribute with ranges may also be sent without values */
        return LDAP_SUCCESS;
    all = json_array();
    append_values(r->ld, entry, name, all);
    set_values(row, name, all);
    return LDAP_SUCCESS;
}

static int read_entry(const struct ldap_reader *r, LDAPMessage *entry, json_t *row)
{
    BerElement *ber = nullptr;
    char       *dn = ldap_get_dn(r->ld, entry);
    int         result = LDAP_SUCCESS;

    for (char *name = ldap_first_attribute(r->ld, entry, &ber); name; name = ldap_next_attribute(r->ld, entry, ber)) {
        if (result == LDAP_SUCCESS)
            result = read_attribute(r, entry, dn, name, row);
        ldap_memfree(name);
    }
    ber_free(ber, 0);
    backend_set(row, "dn", view_of(dn));
    ldap_memfree(dn);
    return result;
}

int ldap_entries_search(struct ldap_reader *r, const char *base, const char *filter, json_t *rows)
{
    LDAPMessage *found;
    /* OpenLDAP sends memberOf only on request. */
    int result = search(r, base, LDAP_SCOPE_SUBTREE, filter, LDAP_ALL_USER_ATTRIBUTES, "memberOf", &found);

    if (result == LDAP_NO_SUCH_OBJECT || result == LDAP_SIZELIMIT_EXCEEDED)
        result = LDAP_SUCCESS;
    for (LDAPMessage *e = found ? ldap_first_entry(r->ld, found) : nullptr; e && result == LDAP_SUCCESS;
         e = ldap_next_entry(r->ld, e)) {
        json_t *row = json_object();

        result = read_entry(r, e, row);
        (void)json_array_append_new(rows, row);
    }
    (void)ldap_msgfree(found);
    return result;
}

/* ---- nested groups ---- */

static bool has_text(const json_t *all, const char *text)
{
    for (size_t i = 0; i < json_array_size(all); i++) {
        if (strcmp(json_string_value(json_array_get(all, i)), text) == 0)
            return true;
    }
    return false;
}

/* Active Directory shows its root entry to everybody, so a server that refuses to is another product. */
static int ask_product(struct ldap_reader *r)
{
    LDAPMessage *found, *entry;
    json_t      *capabilities = json_array();
    int          result = search(r, "", LDAP_SCOPE_BASE, "(objectClass=*)", "supportedCapabilities", nullptr, &found);

    entry = result == LDAP_SUCCESS ? ldap_first_entry(r->ld, found) : nullptr;
    if (entry)
        append_values(r->ld, entry, "supportedCapabilities", capabilities);
    if (!LDAP_API_ERROR(result) && !ldap_is_out_of_service(result))
        result = LDAP_SUCCESS;
    if (result == LDAP_SUCCESS)
        r->_product = has_text(capabilities, CAP_ACTIVE_DIRECTORY) ? PRODUCT_ACTIVE_DIRECTORY : PRODUCT_OTHER;
    json_decref(capabilities);
    (void)ldap_msgfree(found);
    return result;
}

/* The filter for groups that have one of groups[from..to) as a member, with its NUL. */
static void put_member_filter(const json_t *groups, size_t from, size_t to, struct buffer *out)
{
    buffer_append_view(out, VIEW("(|"));
    for (size_t i = from; i < to; i++) {
        const json_t *dn = json_array_get(groups, i);
        struct berval plain = { json_string_length(dn), (char *)(uintptr_t)json_string_value(dn) }, escaped = {};

        if (ldap_bv2escaped_filter_value(&plain, &escaped) != 0)
            abort(); /* no memory */
        buffer_printf(out, "(member=%s)", escaped.bv_val ? escaped.bv_val : "");
        ldap_memfree(escaped.bv_val);
    }
    buffer_append(out, ")", 2);
}

/* Appends the groups that are new to `groups`, so a cycle ends. */
static int append_parents(const struct ldap_reader *r, const char *domain, json_t *groups, size_t from, size_t to)
{
    struct buffer filter = {};
    LDAPMessage  *found;
    int           result;

    put_member_filter(groups, from, to, &filter);
    result = search(r, domain, LDAP_SCOPE_SUBTREE, buffer_view(&filter).p, LDAP_NO_ATTRS, nullptr, &found);
    for (LDAPMessage *e = result == LDAP_SUCCESS ? ldap_first_entry(r->ld, found) : nullptr; e;
         e = ldap_next_entry(r->ld, e)) {
        char *dn = ldap_get_dn(r->ld, e);

        if (dn && !has_text(groups, dn))
            (void)json_array_append_new(groups, json_string_nocheck(dn));
        ldap_memfree(dn);
    }
    (void)ldap_msgfree(found);
    buffer_fini(&filter);
    return result;
}

/* The end of a name from its first domain component on; NULL if it has none. */
static const char *domain_of(const char *dn)
{
    for (; *dn; dn += dn[0] == '\\' && dn[1] ? 2 : 1) {
        if (strncasecmp(dn, ",DC=", strlen(",DC=")) == 0)
            return dn + 1;
    }
    return nullptr;
}

/* One search for each level of nesting. The matching rule 1.2.840.113556.1.4.1941 needs only one, but is slow in a large domain. */
int ldap_entries_add_nested_groups(struct ldap_reader *r, json_t *row)
{
    json_t     *direct = json_object_get(row, "memberOf"), *groups;
    const char *dn = json_string_value(json_object_get(row, "dn")), *domain = dn ? domain_of(dn) : nullptr;
    int         result = direct && domain && r->_product == PRODUCT_NOT_ASKED ? ask_product(r) : LDAP_SUCCESS;

    if (!direct || !domain || r->_product != PRODUCT_ACTIVE_DIRECTORY)
        return result;
    groups = json_is_array(direct) ? json_incref(direct) : json_pack("[O]", direct);
    for (size_t from = 0, to; result == LDAP_SUCCESS && from < json_array_size(groups); from = to) {
        to = min_size(json_array_size(groups), from + GROUPS_PER_SEARCH);
        result = append_parents(r, domain, groups, from, to);
    }
    set_values(row, "memberOf", groups);
    return result;
}
