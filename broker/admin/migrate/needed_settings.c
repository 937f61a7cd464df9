/* needed_settings.c - see needed_settings.h. */
#include "broker/admin/migrate/needed_settings.h"

#include <ctype.h>
#include <fcntl.h>
#include <jansson.h>
#include <unistd.h>

#include "broker/admin/settings/obstacles.h"
#include "conf/settings/features/anonymous_access.h"
#include "conf/settings/nanomq/nanomq.h"

#define text_of(n, fmt, ...) arena_printf((n)->arena, fmt "%c", __VA_ARGS__, '\0').p

static bool is_named(const struct needed_settings *n, const char *name)
{
    return !n->open || strstr(text_of(n, ",%s,", n->open), text_of(n, ",%s,", name));
}

static struct needed_setting *offer(struct needed_settings *n, enum obstacle obstacle, const char *key,
                                    const char *value, const char *reason, const char *opens)
{
    const char *name = obstacle_name(obstacle);

    n->count = min_size(n->count + 1, NEEDED_SETTINGS_MAX); /* the next run finds what did not fit */
    n->items[n->count - 1] = (struct needed_setting){ key, value, reason, opens, name, .is_left_closed = !is_named(n, name) };
    return &n->items[n->count - 1];
}

/* ---- EMQX ---- */

/* A move from a running EMQX compares the listeners one by one, so its report names each. True: a written or chosen setting also
 * opens what no rule covers. */
static bool find_logins(struct needed_settings *n, const struct conf *conf)
{
    char key[400];

    if (conf->edge.allow_anonymous == CONF_ANONYMOUS_ON && conf->authentication_count == 0)
        return true;
    if (n->open && obstacles_lacks_logins(conf) && obstacle_is_present(OBSTACLE_ANONYMOUS, conf, n->source)) {
        offer(n, OBSTACLE_ANONYMOUS, "edge.allow_anonymous", "true", "EMQX asks for no login without an authenticator",
              "all listeners, and all topics that no rule denies, to anybody, until you add an authenticator");
        return is_named(n, obstacle_name(OBSTACLE_ANONYMOUS));
    }
    for (const struct conf_listener *l = conf->listeners; l < conf->listeners + conf->listeners_count; l++) {
        bool lacks_login = l->enable && l->enable_authn != CONF_AUTHN_OFF && !obstacles_has_login(conf, l);
        bool by_certificate = conf_listener_requires_certificate(l);

        conf_listener_key(l, key, sizeof(key));
        if (n->open ? obstacles_blocks_listener(conf, l) : lacks_login)
            offer(n, by_certificate ? OBSTACLE_CERTIFICATES : OBSTACLE_ANONYMOUS, text_of(n, "%s.enable_authn", key),
                  "false", "EMQX asks for no login on a listener without an authenticator",
                  text_of(n, "this listener to anybody %s, also if you add an authenticator",
                          by_certificate ? "with a certificate from its CA" : "who reaches it"));
    }
    return false;
}

static void find_for_emqx(struct needed_settings *n, const struct conf *conf)
{
    bool is_api_local = n->open ? obstacles_has_local_dashboard(conf) : obstacles_hides_dashboard(conf);

    if (conf_key_is_set(conf, "profile"))
        return;
    if ((!find_logins(n, conf) || is_named(n, obstacle_name(OBSTACLE_TOPICS))) &&
        !conf_key_is_set(conf, "authorization.no_match"))
        offer(n, OBSTACLE_TOPICS, "authorization.no_match", "allow", "EMQX allows what no rule covers",
              "all topics that no rule denies to every client that is let in");
    if (is_api_local)
        offer(n, OBSTACLE_API, "dashboard.listeners.http.bind", "0.0.0.0:18083", "EMQX serves its API on all addresses",
              "the dashboard and the REST API to all who reach port 18083");
    if ((is_api_local || obstacle_is_present(OBSTACLE_API, conf, n->source)) &&
        !conf->dashboard.listeners.http.behind_tls)
        offer(n, OBSTACLE_API, "dashboard.listeners.http.behind_tls", "true", "EMQX serves its API without TLS",
              "passwords and tokens to whoever reads the network. Without a proxy, a caller can also forge "
              "X-Forwarded-For, and so evade the login lock-out");
}

/* ---- NanoMQ ---- */

/* The keys that are ignored already, and those that close a listener. */
static const char *list_unknown_keys(struct needed_settings *n, const struct conf *conf)
{
    struct buffer text = {};
    json_t       *settings = nullptr;
    const char   *keys;

    if (nanomq_settings(n->source->nanomq, &text))
        settings = json_loadb(buffer_view(&text).p, buffer_len(&text), JSON_DECODE_INT_AS_REAL, nullptr);
    keys = json_string_value(json_object_get(settings, "ignore_keys"));
    keys = text_of(n, "%s", keys ? keys : "");
    for (size_t i = 0; i < conf->edge.unknown_guards_count; i++)
        keys = text_of(n, "%s%s%s", keys, *keys ? "," : "", conf->edge.unknown_guards[i].key);
    json_decref(settings);
    buffer_fini(&text);
    return keys;
}

static void find_for_nanomq(struct needed_settings *n, const struct conf *conf)
{
    if (obstacle_is_present(OBSTACLE_ANONYMOUS, conf, n->source))
        offer(n, OBSTACLE_ANONYMOUS, "auth.allow_anonymous", "true", "NanoMQ asks for no password unless this is false",
              "all listeners to anybody, and with them what bridges, links and devices pass on")
            ->variable = "NANOMQ_ALLOW_ANONYMOUS";
    if (obstacle_is_present(OBSTACLE_API, conf, n->source))
        offer(n, OBSTACLE_API, "http_server.ip_addr", "0.0.0.0", "NanoMQ serves its REST API on all addresses",
              "that API, without TLS, to other containers and wherever you publish it")
            ->variable = "NANOMQ_HTTP_SERVER_URL";
    if (obstacle_is_present(OBSTACLE_UNKNOWN_KEYS, conf, n->source))
        offer(n, OBSTACLE_UNKNOWN_KEYS, "ignore_keys", list_unknown_keys(n, conf), "NanoMQ ignores unknown keys",
              "the listeners without any protection that these keys are meant to give")
            ->variable = "NANOMQ_IGNORE_KEYS";
}

bool needed_settings_find(struct needed_settings *n)
{
    struct conf_report ignored;
    struct conf       *conf = nullptr;
    bool               is_loaded;

    conf_report_init(&ignored);
    is_loaded = conf_load(n->source, &conf, &ignored) == ST_OK;
    if (is_loaded)
        (n->source->nanomq ? find_for_nanomq : find_for_emqx)(n, conf);
    conf_unref(conf);
    conf_report_fini(&ignored);
    return is_loaded;
}

/* ---- output ---- */

/* NULL: the key has a name with capitals or dots, which no variable can express. */
static const char *variable_of(const struct needed_settings *n, const struct needed_setting *s)
{
    const char *name = "MAINSPRING_";

    if (s->variable || strstr(s->key, "__") || strpbrk(s->key, "\"ABCDEFGHIJKLMNOPQRSTUVWXYZ"))
        return s->variable;
    for (const char *c = s->key; *c; c++)
        name = *c == '.' ? text_of(n, "%s__", name) : text_of(n, "%s%c", name, toupper((unsigned char)*c));
    return name;
}

static void print_needless_names(const struct needed_settings *n, struct buffer *out)
{
    for (enum obstacle o = 0; o < OBSTACLE_COUNT; o++) {
        bool is_offered = false;

        for (size_t i = 0; i < n->count; i++)
            is_offered |= strcmp(n->items[i].obstacle, obstacle_name(o)) == 0;
        if (is_named(n, obstacle_name(o)) && !is_offered)
            buffer_printf(out,
                          "  `--open %s` changes nothing: these settings have no such obstacle that it may remove.\n",
                          obstacle_name(o));
    }
}

void needed_settings_print(const struct needed_settings *n, bool as_variables, struct buffer *out,
                           struct buffer *closed)
{
    for (const struct needed_setting *s = n->items; s < n->items + n->count; s++) {
        const char *quote = s->value[strspn(s->value, "abcdefghijklmnopqrstuvwxyz")] ? "\"" : "";

        if (s->is_left_closed && closed)
            buffer_printf(closed, "  %s. `--open %s` sets %s = %s,\n    which opens %s.\n", s->reason, s->obstacle,
                          s->key, s->value, s->opens);
        if (s->is_left_closed)
            continue;
        buffer_printf(out, "  # %s.\n  # Opens %s.\n", s->reason, s->opens);
        if (as_variables && variable_of(n, s))
            buffer_printf(out, "  %s=%s\n", variable_of(n, s), s->value);
        else
            buffer_printf(out, "  %s = %s%s%s%s\n", s->key, quote, s->value, quote,
                          as_variables ? "    # no variable can name this; add it to the file" : "");
    }
    if (closed)
        print_needless_names(n, closed);
}

/* A variable may override the file, and some files, such as those in JSON, take no further lines. */
static bool has_taken_effect(const struct needed_settings *n)
{
    struct needed_settings left = { .arena = n->arena, .source = n->source, .open = n->open };
    bool                   is_done = needed_settings_find(&left);

    for (size_t i = 0; i < left.count; i++)
        is_done &= left.items[i].is_left_closed;
    return is_done;
}

/* The file is not replaced, because it may be a mount or belong to another user. */
bool needed_settings_write(const struct needed_settings *n, const char *path)
{
    int           fd = open(path, O_WRONLY | O_APPEND | O_CLOEXEC);
    off_t         size = fd < 0 ? -1 : lseek(fd, 0, SEEK_END);
    struct buffer text = {};
    bool          is_written;

    buffer_printf(&text, "\n# Added by `mainspring migrate`.\n");
    needed_settings_print(n, false, &text, nullptr);
    is_written = size >= 0 && write(fd, buffer_view(&text).p, buffer_len(&text)) == (ssize_t)buffer_len(&text) &&
                 has_taken_effect(n) && fsync(fd) == 0;
    if (!is_written && size >= 0 && ftruncate(fd, size) != 0)
        (void)fprintf(stderr, "mainspring: cannot undo the change of %s; remove the lines at its end\n", path);
    if (fd >= 0)
        (void)close(fd);
    buffer_fini(&text);
    return is_written;
}
