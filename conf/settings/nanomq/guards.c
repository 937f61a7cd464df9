/*
 * guards.c - keys of a listener or of auth that no translation understood.
 *
 * Such a key may be a guard of a newer NanoMQ, or a misspelt one. It goes into edge.unknown_guards, and the listeners that
 * it may guard refuse every client (conf/settings/checks/guards.c), unless the owner has listed the key in ignore_keys.
 */
#include "conf/settings/nanomq/reader.h"

/* The entry after this many closes all listeners, and is the last. */
constexpr size_t GUARDS_MAX = 100;

static bool is_ignored_by_owner(struct reader *r, const char *path)
{
    return strstr(reader_printf(r, ",%s,", take_text(r, r->in, "ignore_keys", "")), reader_printf(r, ",%s,", path)) !=
           nullptr;
}

static void add_guard(struct reader *r, const struct conf_value *v, const char *path, const char *listeners)
{
    struct conf_value *list = peek(r->out, "edge.unknown_guards"), *guard;

    if (count_of(list) > GUARDS_MAX || is_ignored_by_owner(r, path))
        return;
    list = list ? list : put_array(r, r->out, "edge.unknown_guards");
    guard = append_object(r, list, v);
    put_text(r, guard, "key", reader_printf(r, "%s", path));
    put_text(r, guard, "listeners", list->count > GUARDS_MAX ? "" : listeners);
}

/* `listeners` is as in edge.unknown_guards. */
static void find_guards(struct reader *r, const struct conf_value *v, const char *path, const char *listeners)
{
    char inner[KEY_PATH_MAX];

    if (v->_state == WRONG_GUARD || (v->_state == UNSEEN && v->type != CONF_V_OBJECT && !is_ignored_by_nanomq(path))) {
        add_guard(r, v, path, listeners);
        return;
    }
    for (size_t i = 0; v->_state != TAKEN && i < v->count; i++) {
        write_member_path(inner, path, v, i);
        find_guards(r, v->items[i], inner, listeners);
    }
}

/* A key beside the named listeners of a type may be meant for all of them. */
static void find_listener_guards(struct reader *r, const char *type)
{
    const char        *path = reader_printf(r, "listeners.%s", type);
    struct conf_value *section = peek(r->in, path), *translated = peek(r->out, path);
    char               inner[KEY_PATH_MAX];

    for (size_t i = 0; section && section->type == CONF_V_OBJECT && i < section->count; i++) {
        const char *name = section->keys[i];
        bool        is_named = section->items[i]->_state == ENTERED && strcmp(name, "default") != 0 &&
                               conf_value_get(translated, view_of(name));

        write_member_path(inner, path, section, i);
        find_guards(r, section->items[i], inner, is_named ? reader_printf(r, "%s:%s", type, name) : type);
        if (!is_named && strcmp(type, "ssl") == 0) /* wss has no TLS settings of its own */
            find_guards(r, section->items[i], inner, "wss");
    }
}

void translate_unknown_guards(struct reader *r)
{
    struct conf_value *auth = peek(r->in, "auth"), *listeners = peek(r->in, "listeners");
    char               path[KEY_PATH_MAX];

    (void)take_text(r, r->in, "ignore_keys", nullptr); /* it is known, also if no key needs it */
    if (auth)
        find_guards(r, auth, "auth", "");
    for (enum conf_listener_type type = 0; type < CONF_LISTENER_TYPES; type++)
        find_listener_guards(r, conf_listener_type_name(type));
    for (size_t i = 0; i < count_of(listeners); i++) {
        write_member_path(path, "listeners", listeners, i);
        if (listeners->items[i]->type != CONF_V_OBJECT) /* a section is a type of listener, which is not opened */
            find_guards(r, listeners->items[i], path, "");
    }
}
