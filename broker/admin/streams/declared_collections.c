/* declared_collections.c - see declared_collections.h. */
#include "broker/admin/streams/declared_collections.h"

#include <stdio.h>

#include "broker/admin/streams/collection_wait.h"
#include "broker/admin/streams/repair_stream.h"
#include "broker/core/broker.h"
#include "broker/core/durable/stream/collection_spec.h"
#include "broker/core/hook.h"
#include "broker/core/node/deletion_guard.h"
#include "broker/lib/base/alarm.h"
#include "broker/lib/base/alarm_names.h"
#include "broker/store/node_state.h"
#include "cluster/tables/tables.h"
#include "conf/settings/features/managed.h"

/* One look at all entries. */
struct round {
    struct broker *broker;
    bool           may_write, is_settled;
    char           problem[600]; /* of the last entry that has one */
};

static uint64_t settled_version = UINT64_MAX; /* the collections_version() at which nothing was left to do */

static bool have_same_fields(const struct collection *a, const struct collection *b)
{
    json_t *x = collection_to_stored_json(a), *y = collection_to_stored_json(b);
    bool    are_same = json_equal(x, y);

    json_decref(x);
    json_decref(y);
    return are_same;
}

static void store_collection(struct round *r, const struct declaration *d, struct collection *made, bool is_new,
                             struct buffer *why)
{
    r->is_settled = false;
    if (!r->broker->durable) {
        buffer_printf(why, "this node has started without a message store; restart it");
    } else if (is_new && collections_are_full(r->broker, d->conf, d->kind)) {
        buffer_printf(why, "%s.max_%s_count is reached", d->section, collection_kind_name(d->kind));
    } else if (r->may_write && (is_new || deletion_is_agreed(r->broker, d->conf, d->section))) {
        enum status st = collection_put_wait(r->broker, made, is_new);

        r->may_write = st != ST_AGAIN && st != ST_IN_DOUBT; /* without a majority, each would wait as long */
        if (st != ST_OK && st != ST_EXISTS)
            buffer_printf(why, "it cannot be stored: %s", status_text(st));
    }
}

static void follow_declaration(void *arg, const struct declaration *d)
{
    struct round      *r = arg;
    struct collection *old = collection_find(r->broker, d->kind, view_of(d->name)), *made = nullptr;
    struct buffer      why = { 0 };

    if (d->kind == COLLECTION_STREAM && strcmp(d->name, REPAIR_STREAM) == 0)
        buffer_printf(&why, "it follows federation.repair");
    else if (old || strcmp(d->name, PARTS_STREAM) != 0)
        made = collection_from_declaration(d, old, &why);
    collection_fit_to_level(r->broker, made);
    if (made && !(old && have_same_fields(old, made)))
        store_collection(r, d, made, !old, &why);
    if (buffer_len(&why) > 0)
        (void)snprintf(r->problem, sizeof(r->problem), "the %s %s is not as %s.declared says: %.*s",
                       collection_kind_name(d->kind), d->name, d->section, VIEW_ARG(buffer_view(&why)));
    collection_unref(made);
    collection_unref(old);
    buffer_fini(&why);
}

static void follow_settings(struct broker *b, bool may_write)
{
    uint64_t     version = collections_version(b);
    struct round r = { .broker = b, .may_write = may_write && !conf_managed_uses_trial(), .is_settled = true };

    declarations_each(b->conf, follow_declaration, &r);
    if (*r.problem)
        alarm_update(ALARM_COLLECTION_NOT_AS_DECLARED, nullptr, r.problem);
    else
        (void)alarm_deactivate(ALARM_COLLECTION_NOT_AS_DECLARED);
    settled_version = r.is_settled ? version : UINT64_MAX;
}

void declared_collections_poll(struct broker *b)
{
    if (collections_version(b) != settled_version)
        follow_settings(b, tables_are_led_here(b->state->tables));
}

static void on_conf_changed(struct broker *b, UNUSED const struct conf *before, UNUSED const struct conf *after)
{
    follow_settings(b, true);
}

void declared_collections_start(struct broker *b)
{
    follow_settings(b, true);
    hook_add_conf_changed(on_conf_changed);
}
