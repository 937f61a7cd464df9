/* node_feed.c - see node_feed.h. */
#include "bridge/azure/node_feed.h"

#include <stdio.h>
#include <stdlib.h>

#include "bridge/sql/sql_parts.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/text/unicode.h"

void node_feed_each_action(const struct conf *conf, const char *type, const char *key, feed_action_fn *fn, void *arg)
{
    const struct conf_value *actions = conf_value_get(conf->actions, view_of(type));

    for (uint32_t i = 0; actions && actions->type == CONF_V_OBJECT && i < actions->count; i++) {
        const struct conf_value *setting =
            conf_value_get(conf_value_get(actions->items[i], VIEW("parameters")), view_of(key));
        struct sink             *sink;
        char                    *id = NULL;

        if (asprintf(&id, "%s:%s", type, actions->keys[i]) < 0)
            abort();
        sink = setting ? sink_find(view_of(id)) : NULL;
        if (sink && atomic_load(&sink->in_service))
            fn(arg, sink, setting);
        free(id);
    }
}

json_t *node_feed_text(struct view text)
{
    char   *copy = mem_strndup(text.p ? text : VIEW(""));
    json_t *string;

    unicode_repair(copy);
    string = json_string(copy);
    free(copy);
    return string;
}

bool node_feed_put(struct worker *w, struct sink *sink, enum own_record_kind kind, struct view key,
                   const json_t *record)
{
    char        *text = json_dumps(record, JSON_COMPACT), unused[8];
    struct eval  e;
    struct value v;
    bool         is_taken;

    eval_begin(&e, unused, sizeof(unused));
    is_taken = text && json_read(&e, view_of(text), &v) == ST_OK && own_records_put(w, sink, kind, key, &v);
    eval_end(&e);
    free(text);
    return is_taken;
}
