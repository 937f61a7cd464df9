#pragma once
/*
 * ldap_entries.h - reads LDAP entries as rows, with what Active Directory leaves out of its first answer. Private to backend_ldap.c.
 *
 * Active Directory sends a long attribute in ranges, and its memberOf has only the direct groups. A part of either would let a
 * denial go unnoticed, so a search that cannot be completed fails.
 *
 * Failure    the result is libldap's code. Rows may then be incomplete, and must not be used.
 * Threads    one at a time for each reader; the calls wait until its deadline.
 */
#include <jansson.h>
#include <ldap.h>
#include <stdint.h>

#include "broker/lib/base/status.h"

enum ldap_product : uint8_t { PRODUCT_NOT_ASKED, PRODUCT_ACTIVE_DIRECTORY, PRODUCT_OTHER };

struct ldap_reader {
    LDAP             *ld;
    uint64_t          deadline_ms; /* monotonic; for all searches of a call together */
    enum ldap_product _product;
};

/* Whether a result says that the server is at fault, and not the request. */
static inline bool ldap_is_out_of_service(int result)
{
    return result == LDAP_SERVER_DOWN || result == LDAP_CONNECT_ERROR || result == LDAP_TIMEOUT ||
           result == LDAP_TIMELIMIT_EXCEEDED || result == LDAP_UNAVAILABLE || result == LDAP_BUSY;
}

/* Appends up to 1,000 entries below `base` to the array `rows`. A base that does not exist has none. */
MUST_USE int ldap_entries_search(struct ldap_reader *r, const char *base, const char *filter, json_t *rows);
/* In Active Directory, adds to a row's memberOf the groups of its domain that contain those groups, at any depth. */
MUST_USE int ldap_entries_add_nested_groups(struct ldap_reader *r, json_t *row);
