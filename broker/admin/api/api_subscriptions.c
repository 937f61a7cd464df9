/* api_subscriptions.c - subscriptions of all clients, as a list. */
#include <stdlib.h>

#include "broker/admin/api/api.h"
#include "broker/admin/queries/ask.h"
#include "broker/admin/queries/disk_rows.h"
#include "broker/admin/queries/elsewhere.h"
#include "broker/core/broker.h"
#include "broker/core/durable/session/durable_import.h"
#include "broker/core/durable/session/durable_list.h"
#include "broker/core/routing/shared_sub.h"
#include "broker/core/session/registry.h"
#include "broker/core/session/suspension.h"
#include "broker/core/worker.h"
#include "broker/inspect/share.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/expr/json_text.h"
#include "broker/lib/mqtt/topic.h"

#define SHARED (1u << 31)    /* in subs_place.inside: the n-th membership of a shared group */

/* ---- which ---- */

struct subs_filter {
    struct buffer text;           /* what the views point into */
    struct view   client_id;
    struct view   topic;          /* as subscribed, or without $share/group/ */
    struct view   covered;        /* a topic, or a filter, that it covers */
    struct view   match;          /* matches_parameter() */
    struct view   group;
    int           qos;            /* -1: any */
    int           durable;
    bool          takes_all;
    bool          is_portion;     /* another node asks */
    bool          wants_offline;  /* ... for the sessions with suspension_keeps_offline(), instead of all others */
};

static struct view keep(struct subs_filter *f, struct view v)
{
    size_t at = buffer_len(&f->text);

    if (!v.p)
        return v;
    buffer_append_view(&f->text, v);
    return (struct view){ buffer_view(&f->text).p + at, v.len };
}

static void filter_init(struct subs_filter *f, const struct call *c, struct view client_id)
{
    struct view durable = call_query(c, "durable");

    *f = (struct subs_filter){ .durable = !durable.p ? -1 : view_eq_str(durable, "true"),
                               .qos = call_query(c, "qos").p ? (int)call_query_number(c, "qos", 0) : -1 };
    (void)buffer_reserve(&f->text, c->request->head.query.len + client_id.len + 1);    /* views stay good */
    f->client_id = keep(f, client_id);
    f->topic = keep(f, call_query(c, "topic"));
    f->match = keep(f, call_query(c, "match_topic"));
    f->covered = keep(f, call_query(c, "covers"));
    f->group = keep(f, call_query(c, "share_group"));
    f->is_portion = c->request->relayed && call_query(c, "portion_at").p;
    f->wants_offline = f->is_portion && call_query(c, "portion_offline").p;
    f->takes_all = !f->topic.p && !f->match.p && !f->covered.p && !f->group.p && f->qos < 0 && f->durable < 0;
}

/* As in EMQX, a match_topic with a wildcard is the filter, and the subscription's own wildcards count as plain levels. */
static bool matches_parameter(struct view subscribed, struct view match_topic)
{
    return topic_has_wildcard(match_topic) ? topic_matches(match_topic, subscribed)
                                           : topic_filter_covers(subscribed, match_topic);
}

/* `whole`: with $share/group/, where there is a group. */
static bool takes(const struct subs_filter *f, struct view filter, struct view group, struct view whole, unsigned qos,
                  bool durable)
{
    return f->takes_all ||
           ((f->qos < 0 || (unsigned)f->qos == qos) && (f->durable < 0 || f->durable == durable) &&
            (!f->topic.p || view_eq(f->topic, filter) || view_eq(f->topic, whole)) &&
            (!f->covered.p || topic_filter_covers(filter, f->covered)) &&
            (!f->match.p || matches_parameter(filter, f->match)) && (!f->group.p || view_eq(f->group, group)));
}

static json_t *row_json(const struct call *c, struct view client_id, struct view topic, struct sub_options o,
                        bool durable)
{
    return json_pack("{s:s, s:o, s:o, s:i, s:i, s:i, s:i, s:b, s:o*}", "node", c->broker->node_name, "clientid",
                     json_text(client_id), "topic", json_text(topic), "qos", (int)o.qos, "nl", (int)o.no_local, "rap",
                     (int)o.retain_as_published, "rh", (int)o.retain_handling, "durable", (int)durable, "suspended",
                     o.state == SUBSCRIPTION_ACTIVE ? NULL : json_true());
}

/* ---- on a worker ---- */

struct subs_row {
    struct subs_row   *next;
    struct sub_options options;
    bool               durable;
    size_t             client_id_len;
    size_t             topic_len;
    char               text[];         /* client id, topic */
};

/* Where it stands: before the `inside`th subscription of the session `serial`, which lies at `at`. */
struct subs_place {
    uint64_t serial;
    uint32_t at;
    uint32_t inside;
};

struct subs_look {
    struct question    question;    /* first */
    struct subs_filter filter;
    struct subs_place  place;
    uint64_t           skip;
    uint64_t           want;
    bool               ended;
    struct share       share;       /* of this turn */
    struct subs_row   *rows;
    struct subs_row  **end;
};

static void free_rows(struct subs_look *q)
{
    while (q->rows) {
        struct subs_row *r = q->rows;

        q->rows = r->next;
        free(r);
    }
}

static void free_look(struct question *question)
{
    struct subs_look *q = (struct subs_look *)question;

    free_rows(q);
    buffer_fini(&q->filter.text);
    free(q);
}

static bool may_go_on(struct subs_look *q)
{
    return (q->skip > 0 || q->want > 0) && !share_is_over(&q->share);
}

static void add_row(struct subs_look *q, const struct session *s, struct view topic, struct sub_options o)
{
    struct view      id = session_client_id(s);
    struct subs_row *r;

    if (q->skip > 0) {
        q->skip--;
        return;
    }
    r = mem_zalloc(sizeof(*r) + id.len + topic.len);
    r->options = o;
    r->durable = s->durable != NULL;
    r->client_id_len = id.len;
    r->topic_len = topic.len;
    memcpy(r->text, id.p, id.len);
    memcpy(r->text + id.len, topic.p, topic.len);
    *q->end = r;
    q->end = &r->next;
    q->want--;
}

static void look_at_shared(struct subs_look *q, const struct session *s, const struct shared_member *m)
{
    const struct shared_group *g = m->group;
    struct view                name = g->queue ? VIEW("") : g->name;
    struct buffer              whole;

    buffer_init(&whole);
    buffer_printf(&whole, g->queue ? "$queue/" : "$share/%.*s/", VIEW_ARG(name));
    buffer_append_view(&whole, g->filter);
    if (takes(&q->filter, g->filter, name, buffer_view(&whole), m->options.qos, s->durable != NULL))
        add_row(q, s, buffer_view(&whole), m->options);
    buffer_fini(&whole);
}

/* True: all of this session's were looked at. */
static bool look_at_session(struct subs_look *q, const struct session *s)
{
    const struct shared_member *m = s->shared;

    if (q->filter.is_portion && suspension_keeps_offline(s) != q->filter.wants_offline)
        return true;
    if (q->place.inside == 0 && q->filter.takes_all && session_subscription_count(s) <= q->skip) {
        q->skip -= session_subscription_count(s);
        return true;
    }
    for (; q->place.inside < s->subscriptions.capacity && may_go_on(q); q->place.inside++) {
        const struct subscription *sub = s->subscriptions.slots[q->place.inside];
        struct view                filter = sub ? filter_entry_filter(sub->member.entry) : VIEW_NONE;

        if (sub && !durable_is_import(filter) &&    /* nobody asked for those */
            sub_options_are_listed(subscription_options(sub)) &&
            takes(&q->filter, filter, VIEW(""), filter, subscription_options(sub).qos, s->durable != NULL))
            add_row(q, s, filter, subscription_options(sub));
    }
    if (q->place.inside < SHARED && q->place.inside >= s->subscriptions.capacity)
        q->place.inside = SHARED;
    for (uint32_t n = SHARED; m && n < q->place.inside; n++)
        m = m->next;
    for (; m && may_go_on(q); m = m->next, q->place.inside++)
        look_at_shared(q, s, m);
    return q->place.inside >= SHARED && !m;
}

static void look_at_subscriptions(struct worker *w, struct question *question)
{
    struct subs_look *q = (struct subs_look *)question;

    q->share = share_begin();
    while (may_go_on(q)) {
        uint32_t              behind = q->place.at;
        const struct session *s;

        if (!q->filter.client_id.p)
            s = session_table_next(&w->sessions, &behind);
        else
            s = q->place.at == 0 ? registry_session_on(w->broker->registry, q->filter.client_id, w) : NULL;
        if (!s || (q->filter.wants_offline && list_empty(suspensions_of(w)))) {
            q->ended = true;
            return;
        }
        if (s->serial != q->place.serial)
            q->place = (struct subs_place){ .serial = s->serial, .at = q->place.at };
        if (!s->dead && !look_at_session(q, s))
            return;
        q->place = (struct subs_place){ .at = q->filter.client_id.p ? 1 : behind };
    }
}

/* ---- the list: workers, then the disk ---- */

struct subs_gather {
    struct gather     gather;    /* first */
    struct call      *call;
    struct subs_look *look;
    json_t           *suspended; /* suspended_elsewhere(); NULL until it is needed */
};

static bool look_at_worker(struct subs_gather *g, struct standing *at, struct portion *p, bool *ended)
{
    struct subs_look *q = g->look;
    struct view       place = buffer_view(&at->place);

    q->place = (struct subs_place){ 0 };
    if (place.len == sizeof(q->place))
        memcpy(&q->place, place.p, sizeof(q->place));
    q->skip = p->skip;
    q->want = p->want;
    q->ended = false;
    q->end = &q->rows;
    if (!question_ask(&q->question, g->call->broker, (int)at->source))
        return false;
    for (const struct subs_row *r = q->rows; r; r = r->next)
        (void)json_array_append_new(p->rows, row_json(g->call, (struct view){ r->text, r->client_id_len },
                                                      (struct view){ r->text + r->client_id_len, r->topic_len },
                                                      r->options, r->durable));
    free_rows(q);
    p->skip = q->skip;
    p->want = q->want;
    *ended = q->ended;
    buffer_clear(&at->place);
    buffer_append(&at->place, &q->place, sizeof(q->place));
    return true;
}

static bool takes_away(const void *filter, const struct listed_session *s, const struct listed_subscription *sub)
{
    struct view         whole = { sub->filter, sub->filter_len };
    struct topic_filter f;

    (void)s;
    return topic_filter_parse(whole, &f) &&
           takes(filter, f.filter, f.group, whole, sub_options_unpack(sub->options).qos, true);
}

static bool is_topic(struct view topic, struct view stored)
{
    struct topic_filter f;

    return view_eq(topic, stored) || (topic_filter_parse(stored, &f) && view_eq(topic, f.filter));
}

static bool is_match(struct view match_topic, struct view stored)
{
    struct topic_filter f;

    return topic_filter_parse(stored, &f) && matches_parameter(f.filter, match_topic);
}

static bool is_cover(struct view covered, struct view stored)
{
    struct topic_filter f;

    return topic_filter_parse(stored, &f) && topic_filter_covers(f.filter, covered);
}

static struct filter_search search_of(const struct subs_filter *f)
{
    if (f->topic.p)
        return (struct filter_search){ is_topic, f->topic };
    if (f->match.p)
        return (struct filter_search){ is_match, f->match };
    return (struct filter_search){ f->covered.p ? is_cover : NULL, f->covered };
}

static json_t *away_json(const struct call *c, const struct listed_session *s, const struct listed_subscription *sub)
{
    struct sub_options o = sub_options_unpack(sub->options);

    o.state = sub->is_suspended ? SUBSCRIPTION_SUSPENDED : SUBSCRIPTION_ACTIVE;
    return row_json(c, (struct view){ s->text, s->client_id_len }, (struct view){ sub->filter, sub->filter_len },
                    o, true);
}

/* { client ID: { topic: true } }. The rows of a shard that this node lacks come without their suspensions. */
static json_t *suspended_elsewhere(struct call *c)
{
    json_t *all = elsewhere_documents(c, NULL, "&portion_at=0000&portion_want=10000&portion_offline=true");
    json_t *by_client = json_object(), *node, *row;
    size_t  i, k;

    json_array_foreach(all, i, node) {
        json_array_foreach(json_object_get(json_object_get(node, "document"), "rows"), k, row) {
            json_t *one = json_pack("{s:{s:O*}}", json_text_at(row, "clientid"), json_text_at(row, "topic"), json_object_get(row, "suspended"));

            (void)json_object_update_recursive(by_client, one);
            json_decref(one);
        }
    }
    json_decref(all);
    return by_client;
}

static void mark_suspended(struct subs_gather *g, json_t *stored_rows)
{
    json_t *row;
    size_t  i;

    if (json_array_size(stored_rows) == 0 || g->gather.own == 0 || !elsewhere_is_some(g->call) ||
        call_query(g->call, "node").p)
        return;
    if (!g->suspended)
        g->suspended = suspended_elsewhere(g->call);
    json_array_foreach(stored_rows, i, row) {
        if (json_object_get(json_object_get(g->suspended, json_text_at(row, "clientid")), json_text_at(row, "topic")))
            (void)json_object_set_new(row, "suspended", json_true());
    }
}

static bool look(struct gather *gather, struct standing *at, struct portion *p, bool *ended)
{
    struct subs_gather       *g = (struct subs_gather *)gather;
    const struct subs_filter *f = &g->look->filter;
    bool is_answered;

    if (at->source < g->call->broker->worker_count)
        return look_at_worker(g, at, p, ended);
    is_answered = disk_rows_look(g->call,
                                 &(struct disk_rows){ .client_id = f->client_id,
                                                      .subscriptions = true,
                                                      .takes_all = f->takes_all,
                                                      .search = search_of(f),
                                                      .takes = takes_away,
                                                      .row = away_json,
                                                      .arg = f },
                                 at, p, ended);
    mark_suspended(g, p->rows);
    return is_answered;
}

static void begin(struct subs_gather *g, struct call *c, struct view client_id)
{
    struct subs_look *q = mem_zalloc(sizeof(*q));

    question_init(&q->question, look_at_subscriptions, free_look);
    filter_init(&q->filter, c, client_id);
    *g = (struct subs_gather){ .gather = { .sources = c->broker->worker_count + 1,
                                           .alike = (uint64_t)metric_get(METRIC_DURABLE_SUBSCRIPTIONS_COUNT),
                                           .look = look },
                               .call = c,
                               .look = q };
}

void api_subscriptions(struct call *c)
{
    struct view        client_id = call_query(c, "clientid");
    struct subs_gather g;

    if (view_starts_with(call_query(c, "match_topic"), VIEW("$share/"))) {
        reply_error(c, 400, "INVALID_PARAMETER",
                    "match_topic: expected a topic without $share/GROUP/; use share_group");
        return;
    }
    if (elsewhere_by_query(c))
        return;
    begin(&g, c, client_id);
    g.gather.own = c->broker->worker_count;
    gather_reply_page(c, &g.gather,
                      g.look->filter.takes_all && !client_id.p ? (uint64_t)metric_get(METRIC_SUBSCRIPTIONS_COUNT)
                                                               : GATHER_COUNT);
    json_decref(g.suspended);
    question_unref(&g.look->question);
}

void api_reply_subscriptions_of(struct call *c, struct view client_id)
{
    struct subs_gather g;

    begin(&g, c, client_id);
    gather_reply_all(c, &g.gather, "/subscriptions?clientid=");
    question_unref(&g.look->question);
}
