/*
 * collection_filter.c - the filters of SUBSCRIBE and UNSUBSCRIBE that name a stream or a queue. Declared in durable_session.h.
 *
 *      asked for                              kept as
 *      $stream/NAME[@OFFSET][/FILTER]         $stream/NAME/FILTER             a plain subscription (stream_subscription.h)
 *      $s/OFFSET/FILTER                       the same
 *      $queue/NAME[/FILTER]                   $share/$queue.NAME/FILTER       a member of a shared group (queue_group.h)
 *      $q/FILTER                              $share/$queue./FILTER
 *
 * FILTER gets the session's mountpoint. The forms on the right are accepted too, because exports and listings show them.
 */

#include <pthread.h>
#include <stdlib.h>

#include "auth/client_info.h"
#include "broker/core/broker.h"
#include "broker/core/durable/stream/collection_slots.h"
#include "broker/core/durable/stream/collection_survey.h"
#include "broker/core/durable/stream/stream_subscription.h"
#include "broker/core/protocol/connection.h"
#include "broker/core/routing/shared_sub.h"
#include "broker/core/session/session.h"
#include "broker/core/worker.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/text/log_refusals.h"
#include "broker/lib/mqtt/property.h"
#include "broker/store/node_state.h"
#include "cluster/tables/tables.h"

#define OLD_STREAM_PREFIX "$s/"

/* ---- the text ---- */

struct parts {
    enum collection_kind kind;
    struct view          name;   /* empty: the filter is the name */
    struct view          offset; /* no `p`: there is none, as for the next */
    struct view          filter;
    bool                 is_unnamed;
};

static bool take_prefix(struct view *text, const char *prefix)
{
    if (!view_starts_with(*text, view_of(prefix)))
        return false;
    *text = view_skip(*text, strlen(prefix));
    return true;
}

/* Up to the separator. *rest has no `p` if there is none. */
static struct view split(struct view text, char separator, struct view *rest)
{
    size_t at = view_find(text, separator);

    *rest = at < text.len ? view_skip(text, at + 1) : VIEW_NONE;
    return (struct view){ text.p, at };
}

static bool take_apart(struct view text, struct parts *out)
{
    *out = (struct parts){ .kind = COLLECTION_QUEUE };
    if (take_prefix(&text, "$queue/")) {
        out->name = split(text, '/', &out->filter);
    } else if (take_prefix(&text, QUEUE_INDEX_PREFIX)) {
        out->name = split(text, '/', &out->filter);
        out->is_unnamed = out->name.len == 0;
    } else if (take_prefix(&text, "$q/")) {
        out->filter = text;
        out->is_unnamed = true;
    } else if (take_prefix(&text, STREAM_PREFIX)) {
        out->kind = COLLECTION_STREAM;
        out->name = split(split(text, '/', &out->filter), '@', &out->offset);
    } else if (take_prefix(&text, OLD_STREAM_PREFIX)) {
        out->kind = COLLECTION_STREAM;
        out->offset = split(text, '/', &out->filter);
        out->is_unnamed = true;
    } else {
        return false;
    }
    return true;
}

bool collection_filter_applies(const struct worker *w, const struct topic_filter *asked)
{
    struct parts p;

    if (LIKELY(asked->full.len == 0 || asked->full.p[0] != '$'))
        return false;
    if (take_apart(asked->filter, &p) && collections_are_on(w->broker, w->conf, p.kind))
        return true; /* also behind $share/GROUP/ or $exclusive/, where it is then refused */
    if (!take_apart(asked->full, &p))
        return false;
    return collections_are_on(w->broker, w->conf, p.kind) || view_starts_with(asked->full, VIEW(QUEUE_INDEX_PREFIX));
}

struct view collection_filter_topics(const struct worker *w, struct view filter)
{
    struct parts p;
    bool         is_stream = take_apart(filter, &p) && p.kind == COLLECTION_STREAM && p.filter.len > 0;

    return is_stream && (collections_version(w->broker) > 0 || collections_are_on(w->broker, w->conf, p.kind))
               ? p.filter
               : filter;
}

/* Up to the filter. */
static struct view kept_prefix(struct worker *w, const struct parts *p)
{
    if (p->kind == COLLECTION_QUEUE)
        return arena_printf(&w->arena, QUEUE_INDEX_PREFIX "%.*s/", (int)p->name.len, p->name.len ? p->name.p : "");
    return arena_printf(&w->arena, "%s%.*s/", p->is_unnamed ? OLD_STREAM_PREFIX : STREAM_PREFIX,
                        VIEW_ARG(p->is_unnamed ? p->offset : p->name));
}

static struct view joined(struct worker *w, struct view a, struct view b)
{
    return a.len ? arena_printf(&w->arena, "%.*s%.*s", VIEW_ARG(a), VIEW_ARG(b)) : b;
}

static struct view offset_property(struct view props)
{
    struct view     older = VIEW_NONE;
    struct property p;

    while (props_next(&props, &p)) {
        if (p.id == PROP_USER_PROPERTY && view_eq_str(p.value, "stream-offset"))
            return p.second;
        if (p.id == PROP_USER_PROPERTY && view_eq_str(p.value, "$stream.start-from") && !older.p)
            older = p.second;
    }
    return older;
}

static bool read_offset(struct view text, uint64_t *from_us)
{
    enum { DIGITS_MAX = 18 };

    *from_us = !text.p || view_eq_str(text, "latest") ? STREAM_LATEST : STREAM_EARLIEST;
    if (*from_us == STREAM_LATEST || view_eq_str(text, "earliest"))
        return true;
    for (size_t i = 0; i < text.len; i++) {
        if (text.p[i] < '0' || text.p[i] > '9' || i == DIGITS_MAX)
            return false;
        *from_us = *from_us * 10 + (uint64_t)(text.p[i] - '0');
    }
    return text.len > 0;
}

/* ---- SUBSCRIBE ---- */

static void refuse(struct asked_collection *a, enum mqtt_reason code, const char *refusal)
{
    a->code = (uint8_t)code;
    a->refusal = refusal;
}

static void check_creation(struct worker *w, enum collection_kind kind, struct view mounted, struct asked_collection *a)
{
    struct buffer      why = { 0 };
    struct collection *c = collection_automatic(w->conf, kind, a->name, mounted, &why);

    if (collections_are_off(w->conf, kind) || !collections_are_on(w->broker, w->conf, kind))
        refuse(a, RC_TOPIC_FILTER_INVALID, "not_found_and_not_enabled");
    else if (!c)
        refuse(a, RC_TOPIC_FILTER_INVALID, buffer_len(&why) ? "cannot_be_created" : "not_found_and_auto_create_is_off");
    else if (collections_room_for_clients(w->broker, w->conf, kind) == 0)
        refuse(a, RC_QUOTA_EXCEEDED, kind == COLLECTION_STREAM ? "max_stream_count" : "max_queue_count");
    collection_unref(c);
    buffer_fini(&why);
}

/* Returns the collection's filter, with the mountpoint. */
static struct view locate(struct session *s, const struct parts *p, uint64_t version, struct asked_collection *a)
{
    struct worker     *w = s->worker;
    struct view        mounted = p->filter.p ? joined(w, session_mountpoint(s), p->filter) : VIEW_NONE;
    struct collection *c;

    a->name = p->is_unnamed ? joined(w, VIEW("/"), mounted) : p->name;
    c = collection_find(w->broker, p->kind, a->name);
    if (mounted.p && !c)
        check_creation(w, p->kind, mounted, a);
    else if (mounted.p && !view_eq(c->filter, mounted))
        refuse(a, RC_TOPIC_FILTER_INVALID, "has_another_topic_filter");
    else if (!mounted.p && c && c->serial <= version && c->filter.len > session_mountpoint(s).len &&
             (!s->mountpoint || view_starts_with(c->filter, session_mountpoint(s))))
        mounted = arena_printf(&w->arena, "%s", c->filter.p);
    else if (!mounted.p)
        refuse(a, RC_TOPIC_FILTER_INVALID, "not_found");
    collection_unref(c);
    return mounted;
}

/* Whether a name exists is no business of a client without rights. So the access rules are asked before such a refusal too: about the
 * filter that the client gave, or else about the name. */
void collection_filter_resolve(struct session *s, const struct topic_filter *asked, struct view props, uint64_t version,
                               struct asked_collection *out)
{
    struct worker *w = s->worker;
    struct parts   p;
    struct view    mounted = VIEW_NONE;
    bool           is_known = take_apart(asked->full, &p);

    *out = (struct asked_collection){ .is_queue = p.kind == COLLECTION_QUEUE };
    if (collections_unavailable(w->broker, w->conf, p.kind))
        refuse(out, RC_IMPLEMENTATION_SPECIFIC_ERROR, "not_available");
    else if (!is_known || (p.is_unnamed ? !p.filter.p : !collection_name_is_valid(p.name)) ||
             (p.filter.p && !topic_filter_valid(p.filter)) || (out->is_queue && asked->conditions.len))
        refuse(out, RC_TOPIC_FILTER_INVALID, "invalid_name_or_filter");
    else if (!out->is_queue && !read_offset(p.offset.p ? p.offset : offset_property(props), &out->from_us))
        refuse(out, RC_TOPIC_FILTER_INVALID, "invalid_offset");
    else
        mounted = locate(s, &p, version, out);
    if (!mounted.p && out->name.p)
        out->topics = joined(w, out->is_queue ? VIEW("$queue/") : VIEW(STREAM_PREFIX), p.name);
    if (!mounted.p)
        return;
    if (!topic_filter_parse(joined(w, kept_prefix(w, &p), mounted), &out->kept)) {
        refuse(out, RC_TOPIC_FILTER_INVALID, "invalid_name_or_filter");
        return;
    }
    out->kept.full = asked->full;
    out->kept.conditions = asked->conditions;
    out->topics = view_skip(mounted, session_mountpoint(s).len);
}

enum { CREATION_ATTEMPTS = 100 };

struct provision {
    unsigned               attempts;
    struct collection     *wanted;
    durable_subscribed_fn *done;
    void                  *arg;
    char                  *client_id, *username; /* of the subscriber */
    struct node            link;                 /* in `creations`, if it is the first to create its name */
};

/* Names that this node is creating. They count against the limit, also below the level of collection_slots.h. */
static pthread_mutex_t creations_lock = PTHREAD_MUTEX_INITIALIZER; /* taken before that of the registry */
static struct list     creations GUARDED_BY(creations_lock) = { { &creations.head, &creations.head } };

static bool exists(const struct broker *b, const struct collection *wanted)
{
    struct collection *found = collection_find(b, wanted->kind, wanted->name);
    bool               is_found = found != NULL;

    collection_unref(found);
    return is_found;
}

static void log_share_used_up(const struct provision *p)
{
    log_refusal(REFUSAL_AT(SUBSCRIBE, NO_COUNTER, .ctx = &(struct log_context){ .client_id = view_of(p->client_id) },
                           .reason = p->wanted->kind == COLLECTION_QUEUE ? "max_queue_count" : "max_stream_count"),
                "subscribe_refused reason=max_%s_count name=\"%s\"", collection_kind_name(p->wanted->kind),
                p->wanted->name.p);
}

/* False: the clients' share of the limit is used up. */
static bool begin_creation(const struct worker *w, struct provision *p)
{
    size_t pending = 0;
    bool   is_repeated = false, has_room;

    (void)pthread_mutex_lock(&creations_lock);
    LIST_FOREACH(n, &creations) {
        const struct collection *other = NODE_OWNER(n, struct provision, link)->wanted;

        if (other->kind != p->wanted->kind)
            continue;
        is_repeated |= view_eq(other->name, p->wanted->name);
        pending += !exists(w->broker, other);
    }
    has_room = pending < collections_room_for_clients(w->broker, w->conf, p->wanted->kind);
    if (has_room && !is_repeated)
        list_push_back(&creations, &p->link);
    (void)pthread_mutex_unlock(&creations_lock);
    if (has_room || is_repeated)
        return true;
    log_share_used_up(p);
    return false;
}

static void end_creation(struct provision *p)
{
    (void)pthread_mutex_lock(&creations_lock);
    list_remove(&p->link);
    (void)pthread_mutex_unlock(&creations_lock);
}

static void end_provision(struct provision *p, struct worker *w, bool ok)
{
    if (p->done)
        p->done(p->arg, w, ok);
    collection_unref(p->wanted);
    free(p->client_id);
    free(p->username);
    free(p);
}

static void on_ensured(void *provision, struct worker *w, const struct survey *s)
{
    end_provision(provision, w, s->is_whole);
}

/* A stream's subscription makes sure of the indexes itself, when it looks for its position. */
static void ensure(struct provision *p, struct worker *w, struct collection *c)
{
    if (c->kind == COLLECTION_QUEUE)
        collection_survey(w, c, (struct survey_wish){ .ensures = true }, on_ensured, p);
    else
        end_provision(p, w, true);
}

/* Another client may have been first. */
static void finish_creation(struct provision *p, struct worker *w, enum status st)
{
    struct collection *c = collection_find_text(w->broker, p->wanted->text);
    struct log_context creator = { .client_id = view_of(p->client_id), .username = view_of(p->username) };
    uint64_t           retention_ms = collection_retention_ms(p->wanted, w->conf);

    end_creation(p);
    if (st == ST_OK)
        log_warn(&creator,
                 "collection_created kind=%s name=\"%s\" filter=\"%s\" last_value=%d by=subscription retention_s=%lld",
                 collection_kind_name(p->wanted->kind), p->wanted->name.p, p->wanted->filter.p,
                 (p->wanted->rules.flags & COLLECTION_LAST_VALUE) != 0,
                 retention_ms == UINT64_MAX ? -1 : (long long)(retention_ms / 1000));
    if (!c && st == ST_LIMIT)
        log_share_used_up(p);
    if (c)
        ensure(p, w, c);
    else
        end_provision(p, w, false);
    collection_unref(c);
}

static void propose_creation(struct provision *p, struct worker *w);

static void on_row_put(void *provision, enum status st, void *owner)
{
    struct provision *p = provision;
    struct worker    *w = owner;
    bool              has_lost_slot = st == ST_EXISTS && !exists(w->broker, p->wanted);

    if (has_lost_slot && w->durable && ++p->attempts < CREATION_ATTEMPTS)
        propose_creation(p, w);
    else
        finish_creation(p, w, st);
}

static void propose_creation(struct provision *p, struct worker *w)
{
    struct tables_request *r = collection_put_request_in_share(w->broker, w->conf, p->wanted);

    if (r)
        tables_commit(w->broker->state->tables, r, &w->mailbox, on_row_put, p);
    else
        finish_creation(p, w, ST_LIMIT);
}

void collection_filter_provide(struct session *s, const struct asked_collection *a, durable_subscribed_fn *done,
                               void *arg)
{
    struct worker       *w = s->worker;
    enum collection_kind kind = a->is_queue ? COLLECTION_QUEUE : COLLECTION_STREAM;
    struct view          filter = a->is_queue ? a->kept.filter : collection_text_filter(a->kept.filter);
    struct collection   *c = collection_find(w->broker, kind, a->name);
    struct provision    *p = mem_zalloc(sizeof(*p));
    struct buffer        why = { 0 };

    *p = (struct provision){ .wanted = c ? NULL : collection_automatic(w->conf, kind, a->name, filter, &why),
                             .done = done,
                             .arg = arg,
                             .client_id = mem_strndup(session_client_id(s)),
                             .username =
                                 s->connection ? mem_strndup(client_info_shown_name(s->connection->client)) : NULL };
    node_init(&p->link);
    collection_fit_to_level(w->broker, p->wanted);
    if (c)
        ensure(p, w, c);
    else if (p->wanted && begin_creation(w, p))
        propose_creation(p, w);
    else
        end_provision(p, w, false);
    collection_unref(c);
    buffer_fini(&why);
}

/* ---- UNSUBSCRIBE ---- */

static struct view queue_named(struct session *s, struct view prefix)
{
    struct view group = { prefix.p + strlen("$share/"), prefix.len - strlen("$share//") };

    for (const struct shared_member *m = s->shared; m; m = m->next) {
        if (view_eq(m->group->name, group))
            return joined(s->worker, prefix, m->group->filter);
    }
    return VIEW_NONE;
}

bool collection_filter_subscribed(struct session *s, const struct topic_filter *asked, struct topic_filter *kept)
{
    struct worker      *w = s->worker;
    struct parts        p;
    struct view         text;
    struct topic_filter f;

    if (LIKELY(!s->reads_streams && !s->shared) || !take_apart(asked->full, &p) ||
        (p.is_unnamed ? !p.filter.p : p.name.len == 0))
        return false;
    text = kept_prefix(w, &p);
    if (p.filter.p)
        text = joined(w, text, joined(w, session_mountpoint(s), p.filter));
    else
        text = p.kind == COLLECTION_QUEUE ? queue_named(s, text) : stream_subscription_named(s, text);
    if (!text.p || !topic_filter_parse(arena_printf(&w->arena, "%.*s", VIEW_ARG(text)), &f) ||
        !session_has_subscription(s, &f))
        return false;
    *kept = f;
    return true;
}
