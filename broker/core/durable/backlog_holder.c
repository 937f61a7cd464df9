/* backlog_holder.c - see backlog_holder.h. */
#include "broker/core/durable/backlog_holder.h"

#include <ctype.h>

#include "broker/core/durable/session/durable_import.h"
#include "broker/lib/expr/json_text.h"
#include "storage/shard/collection/collection_command.h"

/* The first row that matches applies. */
static const struct holder_kind {
    const char *prefix, *noun, *command;
} kinds[] = {
    { STREAM_PREFIX QUEUE_GROUP_PREFIX, "dead letters of queue", "mq purge" },
    { STREAM_PREFIX, "stream", "streams delete" },
    { QUEUE_INDEX_PREFIX, "queue", "mq delete" },
};

/* NULL: sessions hold it. */
static const struct holder_kind *kind_of(struct view text)
{
    for (size_t i = 0; i < ARRAY_LEN(kinds); i++) {
        if (view_starts_with(text, view_of(kinds[i].prefix)))
            return &kinds[i];
    }
    return nullptr;
}

void backlog_holder_print(struct buffer *out, struct view text)
{
    const struct holder_kind *kind = kind_of(text);

    if (kind)
        buffer_printf(out, "%s ", kind->noun);
    buffer_append_view(out, kind ? collection_text_name(text) : text);
}

/* A client chooses its ID, and the operator pastes the command into a shell. */
static void print_shell_word(struct buffer *out, struct view word)
{
    bool is_plain = word.len > 0;

    for (size_t i = 0; i < word.len; i++)
        is_plain &= isalnum((unsigned char)word.p[i]) || strchr("_-./:@", word.p[i]);
    buffer_printf(out, "%s", is_plain ? "" : "'");
    for (size_t i = 0; i < word.len; i++)
        buffer_append_view(out, word.p[i] == '\'' ? VIEW("'\\''") : (struct view){ word.p + i, 1 });
    buffer_printf(out, "%s", is_plain ? "" : "'");
}

void backlog_holder_describe(json_t *row)
{
    struct view               text = json_string_view(json_object_get(row, "filter"));
    struct view               client_id = json_string_view(json_object_get(row, "clientid"));
    const struct holder_kind *kind = kind_of(text);
    struct buffer             words = { 0 };

    if (kind) {
        backlog_holder_print(&words, text);
        (void)json_object_set_new(row, "holder", json_text(buffer_view(&words)));
        buffer_clear(&words);
    } else if (view_starts_with(text, VIEW(IMPORT_PREFIX))) {
        (void)json_object_set_new(row, "holder", json_string("imported messages of a session"));
    }
    if (view_eq(text, VIEW(PARTS_TEXT))) { /* it cannot be deleted */
        buffer_printf(&words, "PUT /api/v5/stream/" PARTS_STREAM " with a shorter data_retention_period");
    } else {
        buffer_printf(&words, "ctl %s ", kind ? kind->command : "clients kick");
        print_shell_word(&words, kind ? collection_text_name(text) : client_id.p ? client_id : VIEW("CLIENTID"));
    }
    if (!kind && (!client_id.p || json_object_get(row, "other_offline_clients")))
        buffer_printf(&words, " # for each subscriber that has not read it; see ctl subscriptions list");
    (void)json_object_set_new(row, "freed_by", json_text(buffer_view(&words)));
    buffer_fini(&words);
}
