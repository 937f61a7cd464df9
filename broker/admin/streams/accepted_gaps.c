/* accepted_gaps.c - see accepted_gaps.h. A row is JSON: { from_ms, to_ms, mark: { accepted_at, accepted_by, note } }. */
#include "broker/admin/streams/accepted_gaps.h"

#include <inttypes.h>
#include <stdlib.h>

#include "broker/admin/routing/route.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/expr/json_text.h"
#include "cluster/tables/tables.h"

#define KEY_PREFIX "a:%s/%s/"

static bool is_accepted(const json_t *gap)
{
    return json_object_get(gap, "accepted_at") != NULL;
}

static bool lies_within(const json_t *gap, uint64_t from_ms, uint64_t to_ms)
{
    return json_unsigned_at(gap, "from_ms") >= from_ms && json_unsigned_at(gap, "to_ms") <= to_ms;
}

/* The rows come in the order of time, so a gap shows the first decision that covers it. */
static bool apply_decision(void *gaps, UNUSED struct view key, struct view value)
{
    json_t *decision = json_text_read(value, 0, NULL), *gap;
    size_t  i;

    json_array_foreach((json_t *)gaps, i, gap) {
        if (!is_accepted(gap) &&
            lies_within(gap, json_unsigned_at(decision, "from_ms"), json_unsigned_at(decision, "to_ms")))
            (void)json_object_update(gap, json_object_get(decision, "mark"));
    }
    json_decref(decision);
    return true;
}

void accepted_gaps_mark(struct tables *t, const char *site, json_t *entry)
{
    json_t       *gaps = json_object_get(entry, "known_gaps");
    struct buffer prefix = { 0 };

    if (json_array_size(gaps) == 0)
        return;
    buffer_printf(&prefix, KEY_PREFIX, site, json_text_at(entry, "id"));
    tables_each(t, TABLES_FEDERATION, buffer_view(&prefix), NULL, apply_decision, gaps);
    buffer_fini(&prefix);
}

static enum status store_decision(struct tables *t, const char *site, const char *action, struct gap_acceptance a)
{
    uint64_t      now_ms = clock_unix_ms();
    json_t       *decision = json_pack("{s:I, s:I, s:{s:o, s:s, s:s}}", "from_ms", (json_int_t)a.from_ms, "to_ms", (json_int_t)a.until_ms,
                                       "mark", "accepted_at", json_time(now_ms), "accepted_by", a.by, "note", a.note);
    char         *text = json_dumps(decision, JSON_COMPACT);
    struct buffer key = { 0 };
    enum status   st;

    buffer_printf(&key, KEY_PREFIX "%016" PRIx64, site, action, clock_unix_us());
    st = text ? tables_put_wait(t, TABLES_FEDERATION, buffer_view(&key), view_of(text)) : ST_INVALID;
    buffer_fini(&key);
    free(text);
    json_decref(decision);
    return st;
}

/* A full list joins its oldest gaps. The stored span reaches to the nearest gaps that stay open, so that two accepted gaps are still
 * accepted when they have become one. */
enum status accepted_gaps_add(struct tables *t, const char *site, json_t *entry, struct gap_acceptance a,
                              json_t *accepted)
{
    struct gap_acceptance stored = { 0, json_unsigned_at(entry, "complete_until_ms"), a.by, a.note };
    uint64_t              until_ms = min_u64(a.until_ms, stored.until_ms);
    json_t               *gap;
    size_t                i;
    enum status           st;

    json_array_foreach(json_object_get(entry, "known_gaps"), i, gap) {
        if (lies_within(gap, a.from_ms, until_ms))
            (void)json_array_append(accepted, gap);
        else if (is_accepted(gap))
            continue;
        else if (json_unsigned_at(gap, "from_ms") < a.from_ms)
            stored.from_ms = max_u64(stored.from_ms, min_u64(a.from_ms, json_unsigned_at(gap, "to_ms") + 1));
        else
            stored.until_ms = min_u64(stored.until_ms, max_u64(until_ms + 1, json_unsigned_at(gap, "from_ms")) - 1);
    }
    if (json_array_size(accepted) == 0)
        return ST_NOT_FOUND;
    st = store_decision(t, site, json_text_at(entry, "id"), stored);
    accepted_gaps_mark(t, site, entry);
    return st;
}
