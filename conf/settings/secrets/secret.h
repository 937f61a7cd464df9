#pragma once
/*
 * secret.h - decides what is secret in settings and requests, and hides it. All output of settings goes through here.
 *
 * A setting's row decides (place.h). A key without a row, as in a request, is secret if a secret row of any section has its name, or
 * if it is spelled like one. So are the values of HTTP headers and of URL queries, unless they are known to be harmless.
 *
 * A client may send back what it was shown; a secret then keeps its value (cluster_file.h).
 *
 * Threads    any.
 */
#include "broker/lib/base/buffer.h"

#define CONF_HIDDEN "******"    /* stands in a secret's place */

struct json_t;

/* How the values at a place of a tree are shown. The items of a list have the secrecy of the list. */
enum conf_secrecy {
    CONF_SHOWN,         /* without private keys, and without the passwords and query values of URLs */
    CONF_SHOWN_PATH,    /* the same for a URL that lacks its scheme and host */
    CONF_SHOWN_PROXY,   /* a proxy URL, without its credentials */
    CONF_SECRET,        /* not at all, unless it is the placeholder of a login */
    CONF_SECRET_HEADERS,
    CONF_SECRET_HEADER, /* not at all, unless it is a placeholder */
};

/* The secrecy of a member without a row. `key` may be a dotted path. The root of a tree is CONF_SHOWN. */
enum conf_secrecy conf_secrecy_of_name(enum conf_secrecy object, struct view key);

static inline enum conf_secrecy conf_secrecy_of(enum conf_secrecy object, const char *key)
{
    return conf_secrecy_of_name(object, view_of(key));
}

static inline bool conf_key_is_secret(const char *key)
{
    return conf_secrecy_of(CONF_SHOWN, key) >= CONF_SECRET;
}

/* Appends a value without what is secret in it: "http://joe:******@host/?code=******". */
void conf_secret_hide(enum conf_secrecy secrecy, struct view text, struct buffer *out);
/* The same for each value inside an object or array without rows, in place. `is_malformed`: the tree was refused, so an object at a
 * secret's key is not a section that happens to have this name. */
void conf_secret_hide_json(enum conf_secrecy secrecy, struct json_t *tree, bool is_malformed);

static inline void conf_text_show(struct view text, struct buffer *out)
{
    conf_secret_hide(CONF_SHOWN, text, out);
}

/* Whether something has been left out of a text. */
bool conf_text_is_hidden(const char *text);
/* Whether it is what is shown of `had`. */
bool conf_text_stands_for(const char *text, const char *had);
