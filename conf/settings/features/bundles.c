/* bundles.c - see bundles.h. */
#include "conf/settings/features/bundles.h"

#include <stdlib.h>

#include "conf/settings/checks/ignored.h"
#include "conf/settings/types/type.h"
#include "conf/settings/walk.h"

static const struct bundle_provider *provider;

void conf_set_bundle_provider(const struct bundle_provider *p)
{
    provider = p;
}

bool conf_bundles_are_known(void)
{
    return provider != NULL;
}

/* ---- one setting ---- */

static const char *text_at(const struct conf_value *entry, const char *key)
{
    const struct conf_value *v = conf_value_get(entry, view_of(key));

    return conf_value_is_scalar(v) ? v->text : "";
}

size_t conf_bundle_count(const struct conf_value *managed)
{
    if (!managed || (conf_value_is_scalar(managed) ? !managed->text[0] : managed->count == 0))
        return 0;
    return managed->type == CONF_V_ARRAY ? managed->count : 1;
}

static const struct conf_value *entry_at(const struct conf_value *managed, size_t i)
{
    return managed->type == CONF_V_ARRAY ? managed->items[i] : managed;
}

/* A namespace's bundle is another one than the global bundle of the same name. */
const char *conf_bundle_name(const struct conf_value *managed, size_t i)
{
    return *text_at(entry_at(managed, i), "namespace") ? "" : text_at(entry_at(managed, i), "bundle_name");
}

const char *conf_bundle_sni(const struct conf_value *managed, size_t i)
{
    return text_at(entry_at(managed, i), "sni");
}

bool conf_bundle_exists(const char *name)
{
    int fd;

    return provider && provider->find(name, BUNDLE_CHAIN, &fd);
}

static char *unusable_path(const char *name, enum bundle_part part)
{
    static const char *const files[BUNDLE_PARTS] = { "chain.pem", "key.pem", "ca.pem" };
    char                    *path = NULL;

    if (asprintf(&path, "/proc/self/missing in managed bundle/%.*s/%s", (int)strcspn(name, "./"), name, files[part]) <
        0)
        abort();
    return path;
}

char *conf_bundle_path(const char *name, enum bundle_part part)
{
    char *path = NULL;
    int   fd = -1;

    if (!provider || !provider->find(name, part, &fd))
        return unusable_path(name, part);
    if (fd >= 0 && asprintf(&path, "/proc/self/fd/%d", fd) < 0)
        abort();
    return path;
}

char *conf_listener_tls_path(const struct conf *c, const struct conf_ssl_options *o, enum bundle_part part)
{
    char *path;

    if (conf_bundle_count(o->managed_certs) == 0)
        return conf_expand_path(c, part == BUNDLE_CHAIN ? o->certfile
                                   : part == BUNDLE_KEY ? o->keyfile
                                                        : o->cacertfile);
    path = conf_bundle_path(conf_bundle_name(o->managed_certs, 0), part);
    return path ? path : unusable_path(conf_bundle_name(o->managed_certs, 0), part);
}

char *conf_client_bundle_path(const struct conf_tls_client *tls, enum bundle_part part)
{
    return conf_bundle_count(tls->managed_certs) > 0 ? conf_bundle_path(conf_bundle_name(tls->managed_certs, 0), part)
                                                     : NULL;
}

bool conf_client_names_certificate(const struct conf_tls_client *tls)
{
    return *tls->certfile || conf_bundle_count(tls->managed_certs) > 0;
}

uint64_t conf_bundle_changes(const struct conf_value *managed)
{
    uint64_t sum = 0;

    for (size_t i = 0; provider && i < conf_bundle_count(managed); i++)
        sum += provider->changes(conf_bundle_name(managed, i));
    return sum;
}

/* ---- a tree ---- */

struct walk {
    void (*fn)(void *arg, const struct bundle_use *use);
    void         *arg;
    struct buffer key;
};

static void report_uses(struct walk *w, const struct conf_value *managed, bool is_enabled)
{
    struct buffer key = { 0 };
    const char   *text;
    bool          is_listener;

    buffer_printf(&key, "%.*s%c", VIEW_ARG(buffer_view(&w->key)), '\0');
    text = buffer_view(&key).p;
    is_listener = strstr(text, "listeners.") && strstr(text, ".ssl_options.managed_certs");
    for (size_t i = 0; i < conf_bundle_count(managed); i++)
        w->fn(w->arg, &(struct bundle_use){ conf_bundle_name(managed, i), text, is_enabled, is_listener });
    buffer_fini(&key);
}

static void walk_tree(struct walk *w, const struct conf_value *v, const char *name, bool is_enabled)
{
    bool is_tls = strcmp(name, "ssl") == 0 || strcmp(name, "ssl_options") == 0;

    is_enabled &= !conf_words_include("false off", view_of(text_at(v, "enable")));
    for (uint32_t i = 0; v && i < v->count; i++) {
        size_t      mark = buffer_len(&w->key);
        char        number[16] = "";
        const char *inner = v->type == CONF_V_OBJECT ? v->keys[i] : number;

        if (conf_value_is_scalar(v->items[i]) && !is_tls)
            continue;
        if (v->type != CONF_V_OBJECT)
            (void)snprintf(number, sizeof(number), "%u", i + 1);
        (void)conf_key_append(&w->key, inner);
        if (is_tls && strcmp(inner, "managed_certs") == 0)
            report_uses(w, v->items[i], is_enabled);
        else if (*name || !conf_words_include("rule_engine actions", view_of(inner))) /* large, and without TLS */
            walk_tree(w, v->items[i], inner, is_enabled);
        w->key.end = w->key.start + mark;
    }
}

void conf_each_bundle_use(const struct conf_value *v, void (*fn)(void *arg, const struct bundle_use *use), void *arg)
{
    struct walk w = { fn, arg, { 0 } };

    walk_tree(&w, v, "", true);
    buffer_fini(&w.key);
}

static void add_changes(void *sum, const struct bundle_use *use)
{
    *(uint64_t *)sum += provider->changes(use->name);
}

uint64_t conf_bundle_changes_below(const struct conf_value *v)
{
    uint64_t sum = 0;

    if (provider)
        conf_each_bundle_use(v, add_changes, &sum);
    return sum;
}

struct inspection {
    const struct conf  *conf;
    struct conf_report *report;
};

static void check_use(void *arg, const struct bundle_use *use)
{
    const struct inspection *in = arg;

    if (use->is_enabled && !*use->name)
        conf_report_at(in->report, in->conf, CONF_INVALID, use->key,
                       "should have a bundle_name and no namespace; until then it has no certificates");
    else if (use->is_enabled && !MAINSPRING_WITH_MANAGED_CERTS)
        conf_report_at(in->report, in->conf, CONF_WARNING, use->key,
                       "the store of managed certificates is not in this build");
}

void conf_check_bundle_uses(const struct conf *c, struct conf_report *r)
{
    conf_each_bundle_use(c->_tree, check_use, &(struct inspection){ c, r });
}
