#pragma once
/*
 * directory_name.h - the directory's spelling of a user name, if the client has logged in with another one.
 *
 * LDAP ignores case and extra spaces. The client keeps the name that it sent, on which its topics and its session may depend,
 * but bans and deny rules hold for both spellings. As a client attribute, the spelling is stored with the session.
 *
 * Threads    that of the client_info.
 */
#include "auth/client_info.h"

#define DIRECTORY_NAME_ATTR "ldap_username"

/* Empty: there is none. */
static inline struct view directory_name_of(const struct client_info *ci)
{
    for (const struct client_attr *a = client_info_attrs(ci); a; a = a->next) {
        if (view_eq(a->name, VIEW(DIRECTORY_NAME_ATTR)))
            return a->value;
    }
    return VIEW_NONE;
}
