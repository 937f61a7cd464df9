/* secret_reference.c - see secret_reference.h. */
#include "conf/settings/secrets/secret_reference.h"

#include <ctype.h>

#include "conf/settings/hocon/tree.h"
#include "conf/settings/schema.h"

#define PREFIX "azurekv://"

static const struct secret_provider *provider;

void conf_set_secret_provider(const struct secret_provider *p)
{
    provider = p;
}

/* ---- the form ---- */

bool conf_is_secret_reference(const char *text)
{
    return view_starts_with(view_of(text), VIEW(PREFIX));
}

/* Names become parts of a host name and a path, so only Key Vault's own characters pass. */
static bool take_name(const char **rest, char *out, size_t size)
{
    size_t len = 0;

    while (isalnum((unsigned char)(*rest)[len]) || (*rest)[len] == '-')
        len++;
    if (len == 0 || len >= size || ((*rest)[len] != '/' && (*rest)[len] != '\0'))
        return false;
    memcpy(out, *rest, len);
    out[len] = '\0';
    *rest += len + ((*rest)[len] == '/');
    return true;
}

bool conf_secret_reference_parse(const char *text, struct secret_reference *out)
{
    struct secret_reference r = { 0 };

    if (!conf_is_secret_reference(text))
        return false;
    text += strlen(PREFIX);
    if (!take_name(&text, r.vault, sizeof(r.vault)) || !take_name(&text, r.name, sizeof(r.name)) ||
        (*text && !take_name(&text, r.version, sizeof(r.version))) || *text)
        return false;
    *out = r;
    return true;
}

/* ---- references in a tree ---- */

void conf_each_secret_reference(const struct conf_value *v, void (*fn)(void *arg, const char *reference), void *arg)
{
    if (v && v->type == CONF_V_STRING && conf_is_secret_reference(v->text))
        fn(arg, v->text);
    for (uint32_t i = 0; v && (v->type == CONF_V_OBJECT || v->type == CONF_V_ARRAY) && i < v->count; i++)
        conf_each_secret_reference(v->items[i], fn, arg);
}

static void add_changes(void *sum, const char *reference)
{
    *(uint64_t *)sum += provider->changes(reference);
}

uint64_t conf_secret_changes(const struct conf_value *v)
{
    uint64_t sum = 0;

    if (provider)
        conf_each_secret_reference(v, add_changes, &sum);
    return sum;
}

struct search {
    const char *wanted;    /* NULL: any */
    bool        found;
};

static void compare_reference(void *search, const char *reference)
{
    struct search *s = search;

    s->found |= !s->wanted || strcmp(s->wanted, reference) == 0;
}

void conf_each_used_secret_reference(const struct conf *c, void (*fn)(void *arg, const char *reference), void *arg)
{
    conf_each_secret_reference(c->_tree, fn, arg);
}

bool conf_uses_secret_reference(const struct conf *c, const char *reference)
{
    struct search s = { .wanted = reference };

    conf_each_secret_reference(c->_tree, compare_reference, &s);
    return s.found;
}

bool conf_has_unresolved_secret(const struct conf_value *v)
{
    struct search s = { 0 };

    if (!provider)
        conf_each_secret_reference(v, compare_reference, &s);
    return s.found;
}

bool conf_is_unresolved_secret(const char *text)
{
    return !provider && conf_is_secret_reference(text);
}

/* ---- reading ---- */

static bool is_pem_file_row(const struct conf_row *row)
{
    return row->type.file == CONF_FILE_CHAIN || row->type.file == CONF_FILE_KEY || row->type.file == CONF_FILE_CA;
}

bool conf_secret_reference_read(const struct conf *c, struct conf_arena *a, const struct conf_row *row, char **field,
                                struct buffer *why)
{
    struct secret_reference parsed;
    struct buffer           value, cause;
    bool                    ok;

    if ((row->kind != CONF_KIND_SECRET && !is_pem_file_row(row)) || !conf_is_secret_reference(*field))
        return true;
    if (!conf_secret_reference_parse(*field, &parsed)) {
        buffer_printf(why,
                      "Key Vault: expected " PREFIX "VAULT/NAME[/VERSION], with letters, digits and - in each part");
        return false;
    }
    if (!provider)
        return true;
    buffer_init(&value);
    buffer_init(&cause);
    ok = is_pem_file_row(row) ? provider->prepare_file(c, *field, &cause)
                              : provider->read_text(c, *field, &value, &cause);
    if (!ok)
        buffer_printf(why, "%s: %.*s", *field, VIEW_ARG(buffer_view(&cause)));
    else if (!is_pem_file_row(row))
        *field = conf_arena_text(a, buffer_view(&value));
    buffer_fini(&value);
    buffer_fini(&cause);
    return ok;
}

char *conf_secret_reference_path(const char *setting)
{
    return provider && conf_is_secret_reference(setting) ? provider->file_path(setting) : NULL;
}
