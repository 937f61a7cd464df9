/* secret.c - see secret.h. */
#include "conf/settings/secrets/secret.h"

#include <ctype.h>
#include <string.h>
#include <strings.h>

#include "broker/lib/base/text/edit_distance.h"
#include "broker/lib/expr/json_text.h"
#include "conf/settings/place.h"
#include "conf/settings/types/type.h"

/* Keys of free-form settings and of requests have no row, and a build may lack the section that has the row. */
#define SECRET_ENDINGS                                                                                                 \
    "password passwd pwd passphrase password_hash secret token cookie authorization credential credentials psk "       \
    "totp_code connection_string api-key api_key apikey access_key account_key group_key integration_key private_key " \
    "secret_key"
#define HARMLESS_HEADERS \
    "accept accept-encoding accept-language cache-control connection content-encoding content-type keep-alive " \
    "user-agent"
#define HARMLESS_PARAMETERS "api-version bucket db format org precision"
/* %P, %u and %c are NanoMQ's. */
#define LOGIN_PLACEHOLDERS "${password} ${username} ${clientid} %P %u %c"

/* ---- keys ---- */

static bool equals_in_any_case(struct view a, struct view b)
{
    return a.len == b.len && (a.len == 0 || strncasecmp(a.p, b.p, a.len) == 0);
}

static bool has_secret_row(struct view key)
{
    const struct conf_row *row = conf_row_named(key);

    return row && row->kind == CONF_KIND_SECRET;
}

static bool has_secret_ending(struct view key)
{
    struct view words = VIEW(SECRET_ENDINGS), word;

    while (conf_next_word(&words, &word)) {
        if (key.len >= word.len && equals_in_any_case(view_skip(key, key.len - word.len), word))
            return true;
    }
    return false;
}

/* An unknown key causes only a warning, so the value of `pasword` or `client_secert` is stored and shown. */
static bool is_misspelt_secret(struct view key)
{
    char        lower[sizeof("password") + 2];
    size_t      start = key.len;
    struct view word = { lower, 0 };

    while (start > 0 && key.p[start - 1] != '_' && key.p[start - 1] != '-')
        start--;
    if (key.len - start >= sizeof(lower))
        return false;
    while (start < key.len)
        lower[word.len++] = (char)tolower((unsigned char)key.p[start++]);
    return view_eq_str(word, "pass") || view_eq_str(word, "pw") || edit_distance(word, VIEW("password")) <= 2 ||
           edit_distance(word, VIEW("secret")) <= 1;
}

static bool is_harmless(struct view words, struct view name)
{
    struct view word;

    while (conf_next_word(&words, &word)) {
        if (equals_in_any_case(name, word))
            return true;
    }
    return false;
}

static enum conf_secrecy secrecy_of_name(enum conf_secrecy object, struct view name)
{
    if (object == CONF_SECRET_HEADERS && is_harmless(VIEW(HARMLESS_HEADERS), name))
        return CONF_SHOWN;
    if (object == CONF_SECRET_HEADERS || object == CONF_SECRET_HEADER)
        return CONF_SECRET_HEADER;
    if (view_eq_str(name, "headers"))
        return CONF_SECRET_HEADERS;
    if (view_eq_str(name, "proxy"))
        return CONF_SHOWN_PROXY;
    if (view_eq_str(name, "path"))
        return CONF_SHOWN_PATH;
    return has_secret_row(name) || has_secret_ending(name) || is_misspelt_secret(name) ? CONF_SECRET : CONF_SHOWN;
}

enum conf_secrecy conf_secrecy_of_name(enum conf_secrecy object, struct view key)
{
    for (size_t dot; (dot = view_find(key, '.')) < key.len; key = view_skip(key, dot + 1))
        object = secrecy_of_name(object, (struct view){ key.p, dot });
    return secrecy_of_name(object, key);
}

/* ---- texts ---- */

static bool contains(struct view text, const char *part)
{
    return text.len > 0 && memmem(text.p, text.len, part, strlen(part)) != NULL;
}

/* A private key as PEM or JWK, or a connection string of Azure, at whatever key it was pasted. */
static bool is_credential(struct view text)
{
    return contains(text, "PRIVATE KEY-----") ||
           (contains(text, "\"kty\"") && (contains(text, "\"d\"") || contains(text, "\"k\""))) ||
           contains(text, "SharedAccessKey=") || contains(text, "AccountKey=");
}

static bool is_placeholder(struct view text)
{
    return view_starts_with(text, VIEW("${")) && view_find(text, '}') == text.len - 1;
}

static bool is_url(struct view text)
{
    size_t colon = view_find(text, ':');

    return colon <= 16 && view_starts_with(view_skip(text, colon), VIEW("://")) && view_find(text, ' ') > colon;
}

/* Takes "joe:password@", if there is such, off a text that follows "://". */
static void show_user(struct view *text, struct buffer *out)
{
    size_t      end = 0, colon;
    const char *at;

    while (end < text->len && !strchr("/?#,\"' \t\n", text->p[end]))
        end++;
    at = end ? memrchr(text->p, '@', end) : NULL;
    colon = view_find(*text, ':');
    if (!at || text->p + colon > at)
        return;
    buffer_append(out, text->p, colon + 1);
    buffer_append_view(out, VIEW(CONF_HIDDEN));
    *text = view_skip(*text, (size_t)(at - text->p));
}

static void show_without_passwords(struct view text, struct buffer *out)
{
    while (text.len) {
        const char *found = memmem(text.p, text.len, "://", 3);
        size_t      scheme = found ? (size_t)(found + 3 - text.p) : text.len;

        buffer_append(out, text.p, scheme);
        text = view_skip(text, scheme);
        show_user(&text, out);
    }
}

/* `query` is empty, or begins with its question mark. */
static void show_query(struct view query, struct buffer *out)
{
    while (query.len > 0) {
        struct view pair = { query.p + 1, view_find(view_skip(query, 1), '&') };
        size_t      equals = view_find(pair, '=');
        struct view name = { pair.p, equals < pair.len ? equals : 0 };
        struct view value = equals < pair.len ? view_skip(pair, equals + 1) : pair;
        bool        is_shown = value.len == 0 || is_placeholder(value) || is_harmless(VIEW(HARMLESS_PARAMETERS), name);

        buffer_append(out, query.p, (size_t)(value.p - query.p));
        buffer_append_view(out, is_shown ? value : VIEW(CONF_HIDDEN));
        query = view_skip(query, pair.len + 1);
    }
}

/* A password with an unescaped / or # is not found by show_user(). */
static bool is_odd_proxy(struct view text)
{
    const char *at = text.len ? memrchr(text.p, '@', text.len) : NULL;

    if (!is_url(text))
        return text.len > 0 && !view_eq_str(text, "none");
    for (const char *p = text.p + view_find(text, ':') + 3; at && p < at; p++) {
        if (strchr("/?#,\"' \t\n", *p))
            return true;
    }
    return false;
}

static bool is_all_secret(enum conf_secrecy secrecy, struct view text)
{
    switch (secrecy) {
    case CONF_SECRET:         return !conf_words_include(LOGIN_PLACEHOLDERS, text);
    case CONF_SECRET_HEADERS:
    case CONF_SECRET_HEADER:  return !is_placeholder(text);
    case CONF_SHOWN_PROXY:    return is_odd_proxy(text);
    case CONF_SHOWN:
    case CONF_SHOWN_PATH:     break;
    }
    return is_credential(text);
}

void conf_secret_hide(enum conf_secrecy secrecy, struct view text, struct buffer *out)
{
    size_t query_at = secrecy == CONF_SHOWN_PATH || is_url(text) ? view_find(text, '?') : text.len;

    if (is_all_secret(secrecy, text)) {
        buffer_append_view(out, VIEW(CONF_HIDDEN));
        return;
    }
    show_without_passwords((struct view){ text.p, query_at }, out);
    show_query(view_skip(text, query_at), out);
}

bool conf_text_is_hidden(const char *text)
{
    const char *query = strchr(text, '?');

    return strcmp(text, CONF_HIDDEN) == 0 || strstr(text, ":" CONF_HIDDEN "@") ||
           (query && !strchr(text, '\n') &&
            (strstr(query, "=" CONF_HIDDEN) || strstr(query, "?" CONF_HIDDEN) || strstr(query, "&" CONF_HIDDEN)));
}

bool conf_text_stands_for(const char *text, const char *had)
{
    struct buffer shown = { 0 };
    bool          same = false;

    for (int secrecy = CONF_SHOWN; secrecy <= CONF_SHOWN_PATH && !same; secrecy++) {
        buffer_clear(&shown);
        conf_secret_hide((enum conf_secrecy)secrecy, view_of(had), &shown);
        same = view_eq(buffer_view(&shown), view_of(text));
    }
    buffer_fini(&shown);
    return same && conf_text_is_hidden(text);
}

/* ---- JSON ---- */

static void hide_tree(const struct conf_place *at, json_t *tree, bool is_malformed);

/* A new reference to what stands in the place of `v`. */
static json_t *hidden_member(const struct conf_place *at, json_t *v, bool is_malformed)
{
    struct buffer text = { 0 };
    json_t       *shown;

    if (json_is_number(v) && at->secrecy >= CONF_SECRET)
        return json_string(CONF_HIDDEN);
    if (!json_is_string(v)) {
        hide_tree(at, v, is_malformed);
        return json_incref(v);
    }
    conf_secret_hide(at->secrecy, json_string_view(v), &text);
    shown = json_stringn_nocheck(buffer_len(&text) ? buffer_view(&text).p : "", buffer_len(&text));
    buffer_fini(&text);
    return shown;
}

static void hide_tree(const struct conf_place *at, json_t *tree, bool is_malformed)
{
    bool        is_jwk = json_object_get(tree, "kty") != NULL;
    bool        hides_all = is_jwk || (is_malformed && (at->secrecy == CONF_SECRET || at->secrecy == CONF_SHOWN_PROXY));
    const char *key;
    json_t     *member;
    size_t      i;

    json_array_foreach(tree, i, member) {
        (void)json_array_set_new(tree, i, hidden_member(at, member, is_malformed));
    }
    json_object_foreach(tree, key, member) {
        struct conf_place inner =
            hides_all ? (struct conf_place){ .secrecy = CONF_SECRET } : conf_place_below(at, view_of(key));

        (void)json_object_iter_set_new(tree, json_object_key_to_iter(key), hidden_member(&inner, member, is_malformed));
    }
}

void conf_secret_hide_json(enum conf_secrecy secrecy, json_t *tree, bool is_malformed)
{
    hide_tree(&(struct conf_place){ .secrecy = secrecy }, tree, is_malformed);
}

void conf_place_hide_json(const struct conf_place *at, json_t *tree)
{
    hide_tree(at, tree, false);
}
