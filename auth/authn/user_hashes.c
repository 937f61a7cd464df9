/* user_hashes.c - see user_hashes.h. */
#include "auth/authn/user_hashes.h"

#include <ctype.h>
#include <stdlib.h>

enum { SHORTEST_DIGEST_DIGITS = 32, KEY_BYTES_MAX = 1024, BCRYPT_LENGTH = 60 };

/* "plain:prefix", or "pbkdf2:4096:32:sha256" with iterations and key length. */
bool user_hash_record_id(const struct conf_password_hash *how, char id[static USER_HASH_ID_BYTES])
{
    if (how->name == CONF_HASH_PBKDF2)
        (void)snprintf(id, USER_HASH_ID_BYTES, "pbkdf2:%u:%u:%s", how->iterations, how->dk_length,
                       conf_mac_fun_word(how->mac_fun));
    else if (how->name == CONF_HASH_PLAIN)
        (void)snprintf(id, USER_HASH_ID_BYTES, "plain:%s", conf_salt_position_word(how->salt_position));
    else
        return false;
    return true;
}

static bool has_record_id(const struct conf_password_hash *how, struct view id)
{
    char own[USER_HASH_ID_BYTES];

    return user_hash_record_id(how, own) && view_eq_str(id, own);
}

static bool parse_record_id(struct view id, struct conf_password_hash *how)
{
    char text[USER_HASH_ID_BYTES] = "", *end;

    *how = (struct conf_password_hash){ .name = CONF_HASH_PLAIN };
    for (unsigned position = 0; position <= CONF_SALT_DISABLE; position++) {
        how->salt_position = (enum conf_salt_position)position;
        if (has_record_id(how, id))
            return true;
    }
    (void)snprintf(text, sizeof(text), "%.*s", VIEW_ARG(id));
    how->name = CONF_HASH_PBKDF2;
    how->iterations = (uint32_t)strtoul(text + strlen("pbkdf2:"), &end, 10);
    how->dk_length = *end ? (uint32_t)strtoul(end + 1, NULL, 10) : 0;
    for (unsigned mac = 0; mac <= CONF_MAC_SHA512; mac++) {
        how->mac_fun = (enum conf_mac_fun)mac;
        if (has_record_id(how, id))
            return how->dk_length <= KEY_BYTES_MAX;
    }
    return false;
}

static bool is_hex(struct view text)
{
    size_t digits = 0;

    while (digits < text.len && isxdigit((unsigned char)text.p[digits]))
        digits++;
    return digits == text.len;
}

/* The variant and the cost, as in "$2b$10$", and then 53 characters of salt and digest. */
static bool is_bcrypt(struct view hash)
{
    return hash.len == BCRYPT_LENGTH && view_starts_with(hash, VIEW("$2")) && hash.p[3] == '$' &&
           isdigit((unsigned char)hash.p[4]) && isdigit((unsigned char)hash.p[5]) && hash.p[6] == '$';
}

/* CONF_HASH_PLAIN: the form reveals none. */
static enum conf_password_hash_name algorithm_by_form(struct view hash)
{
    if (is_bcrypt(hash))
        return CONF_HASH_BCRYPT;
    if (view_starts_with(hash, VIEW("$argon2id$")))
        return CONF_HASH_ARGON2ID;
    switch (is_hex(hash) ? hash.len : 0) {
    case 32:  return CONF_HASH_MD5;
    case 40:  return CONF_HASH_SHA;
    case 64:  return CONF_HASH_SHA256;
    case 128: return CONF_HASH_SHA512;
    default:  return CONF_HASH_PLAIN;
    }
}

static bool is_self_describing(enum conf_password_hash_name name)
{
    return name == CONF_HASH_BCRYPT || name == CONF_HASH_ARGON2ID;
}

/* A hash must never count as its own plain password. */
static bool may_be_plain(const struct conf_password_hash *how, const struct user *u)
{
    bool uses_salt = u->salt.len > 0 && how->salt_position != CONF_SALT_DISABLE;

    return !is_self_describing(algorithm_by_form(u->hash)) &&
           (uses_salt || !is_hex(u->hash) || u->hash.len < SHORTEST_DIGEST_DIGITS);
}

struct search {
    const struct conf_password_hash *configured;
    const struct user               *user;
    struct user_hashes              *found;
};

static void add_recorded(void *arg, struct view id, UNUSED bool is_superuser)
{
    const struct search      *s = arg;
    struct conf_password_hash how;

    if (s->found->count == USER_HASHES_MAX || has_record_id(s->configured, id) || !parse_record_id(id, &how))
        return;
    if (how.name == CONF_HASH_PLAIN ? may_be_plain(&how, s->user) : is_hex(s->user->hash))
        s->found->items[s->found->count++] = how;
}

void user_hashes_find(const struct conf_password_hash *configured, struct user_store *records, const struct user *u,
                      struct user_hashes *out)
{
    enum conf_password_hash_name form = algorithm_by_form(u->hash);
    /* An unsalted hash from an import or an earlier release cannot be told from a plain password that looks like one. It counts as
     * only one of the two, or its user would have two passwords. */
    bool counts_as_plain = configured->name == CONF_HASH_PLAIN && !u->is_hashed && u->salt.len == 0;
    bool is_digest = form != CONF_HASH_PLAIN && !is_self_describing(form) && !counts_as_plain;
    bool is_ruled_out =
        configured->name == CONF_HASH_PLAIN && (u->is_hashed || (u->salt.len > 0 && !may_be_plain(configured, u)));

    out->count = 0;
    if (!is_self_describing(configured->name) && !is_ruled_out)
        out->items[out->count++] = *configured;
    if (is_self_describing(form))
        out->items[out->count++] = (struct conf_password_hash){ .name = form };
    for (unsigned position = 0; is_digest && position <= CONF_SALT_DISABLE; position++) {
        if (form != configured->name || position != configured->salt_position)
            out->items[out->count++] = (struct conf_password_hash){ .name = form, .salt_position = (enum conf_salt_position)position };
    }
    user_store_each(records, add_recorded, &(struct search){ configured, u, out });
}
