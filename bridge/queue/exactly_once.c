/* exactly_once.c - see exactly_once.h. */
#include "bridge/queue/exactly_once.h"

#include <stdlib.h>

#include "auth/client_info.h"
#include "bridge/queue/markers.h"
#include "bridge/queue/shared_members.h"
#include "bridge/queue/sink.h"
#include "bridge/sql/record.h"
#include "broker/core/broker.h"
#include "broker/core/hook.h"
#include "broker/core/receipts/hold.h"
#include "broker/core/receipts/id_request.h"
#include "broker/core/session/receipts.h"
#include "broker/core/worker.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/os/store_clock.h"
#include "broker/lib/base/random.h"
#include "storage/shard/placement.h"

/* What a queue remembers of a publisher. Only a message that awaits its PUBREL can come again. */
enum { SERIES_PER_MESSAGE = 4, SERIES_BESIDES = 16 };

enum publication_state {
    PUBLICATION_WAITING,
    PUBLICATION_IDENTIFIED,
    PUBLICATION_LOST,       /* the log has not taken it: its publisher gets no answer, and sends it again */
    PUBLICATION_REFUSED,    /* its packet identifier is in use */
};

/* The records that one rule makes for one sink. */
struct series {
    uint64_t source;    /* hash of the two */
    uint32_t count;
};

struct publication {
    struct id_request      request;
    struct worker         *worker;
    unsigned               refs;
    enum publication_state state;
    bool                   may_be_repetition;
    bool                   ends_later;   /* a slow rule works for it */
    struct result_cause    cause;        /* sid 0: the session is not durable */
    uint64_t               publisher;    /* this and `recent` as in struct queue_mark */
    uint16_t               recent;
    struct series         *series;
    size_t                 series_count;
    struct buffer          lines;        /* hash8 of each line in which it has records */
};

struct waiting_record {
    struct waiting_record *next;
    struct sink           *sink;
    struct publication    *publication;    /* one reference; NULL: it only keeps its place in the order */
    struct hold           *hold;           /* joined; or NULL */
    struct record_source   sender;         /* current_source when it was made */
    uint64_t               source;
    uint32_t               index;          /* in its series */
    struct shared_members *shared;         /* one reference, or NULL; this and `after` as in struct new_record */
    size_t                 after;
    bool                   is_incoming;    /* sink_add_incoming() has counted it */
    size_t                 len;
    char                   bytes[];
};

/* The waiting records of one key for one sink. It is never empty. */
struct line {
    struct table_item       item;
    uint64_t                hash;
    struct waiting_record  *first;
    struct waiting_record **end;
};

static _Thread_local struct {
    struct publication *current;
    struct table        lines;
    size_t              line_count;
    uint64_t            nonce;    /* the last one; the first is random */
} local;

/* ---- lines ---- */

static bool is_line_of(const struct table_item *item, const void *hash)
{
    return CONTAINER_OF(item, const struct line, item)->hash == *(const uint64_t *)hash;
}

static struct line *find_line(uint64_t hash)
{
    struct table_item *item = local.line_count ? table_find(&local.lines, hash, is_line_of, &hash) : NULL;

    return item ? CONTAINER_OF(item, struct line, item) : NULL;
}

static struct line *add_line(uint64_t hash)
{
    struct line *l = mem_zalloc(sizeof(*l));

    l->hash = hash;
    l->end = &l->first;
    table_add(&local.lines, &l->item, hash);
    local.line_count++;
    return l;
}

/* Not hash_mix(): identities must be equal on all nodes and in all releases. */
static uint64_t stable_hash_of_pair(uint64_t first, uint64_t second)
{
    uint8_t bytes[16];

    (void)le_put(bytes, first, 8);
    (void)le_put(bytes + 8, second, 8);
    return stable_hash((struct view){ (const char *)bytes, sizeof(bytes) });
}

static uint64_t source_of(const struct sink *s, const char *rule_id)
{
    return stable_hash_of_pair(stable_hash(view_of(s->id)), stable_hash(view_of(rule_id)));
}

static uint64_t number_in_series(uint64_t series, uint32_t index)
{
    return (series >> 2) + index;
}

uint64_t exactly_once_number(uint64_t nonce, const struct sink *s, const char *rule_id, uint32_t index)
{
    return number_in_series(stable_hash_of_pair(nonce, source_of(s, rule_id)), index);
}

static void queue_identified(struct worker *w, const struct waiting_record *r)
{
    const struct publication *p = r->publication;
    struct queue_mark         mark = { p->publisher, stable_hash_of_pair(p->request.id.nonce, r->source), r->index, p->recent };
    struct buffer             record;
    uint64_t                  unused;

    buffer_init(&record);
    if (record_identity((struct view){ r->bytes, r->len }, &unused, &unused))    /* a point's */
        buffer_append(&record, r->bytes, r->len);
    else
        record_put_identified(&record, (struct view){ r->bytes, r->len }, p->request.id.time_ms, number_in_series(mark.series, r->index));
    sink_take_waited(w, r->sink, (struct new_record){ buffer_view(&record), r->shared, r->after }, &mark, r->hold);
    buffer_fini(&record);
}

static void end_waiting(struct worker *w, struct waiting_record *r)
{
    struct record_source outer = current_source;

    current_source = r->sender;
    w->parked_bytes -= r->len;
    sink_remove_incoming(r->sink, r->is_incoming, r->len);
    if (!r->publication)
        sink_take_waited(w, r->sink, (struct new_record){ { r->bytes, r->len }, r->shared, r->after }, NULL, r->hold);
    else if (r->publication->state == PUBLICATION_IDENTIFIED)
        queue_identified(w, r);
    else if (r->hold)
        hold_leave(r->hold, r->publication->state == PUBLICATION_REFUSED);
    current_source = outer;
    publication_unref(r->publication);
    shared_members_unref(r->shared);
    free(r);
}

static bool waits_for_id(const struct waiting_record *r)
{
    return r->publication && r->publication->state == PUBLICATION_WAITING;
}

/* The line is looked up for each record, because an acknowledgement that is sent meanwhile can run rules. */
void exactly_once_advance(struct worker *w, uint64_t line)
{
    struct line *l;

    while ((l = find_line(line)) != NULL && !waits_for_id(l->first)) {
        struct waiting_record *r = l->first;

        l->first = r->next;
        if (!l->first) {
            table_remove(&local.lines, &l->item);
            local.line_count--;
            free(l);
        }
        end_waiting(w, r);
    }
}

static uint32_t next_index(struct publication *p, uint64_t source)
{
    for (size_t i = 0; i < p->series_count; i++) {
        if (p->series[i].source == source)
            return p->series[i].count++;
    }
    p->series = mem_realloc(p->series, (p->series_count + 1) * sizeof(*p->series));
    p->series[p->series_count++] = (struct series){ source, 1 };
    return 0;
}

bool exactly_once_defers(struct worker *w, struct sink *s, const char *rule_id, const struct new_record *record,
                         uint64_t *line)
{
    struct publication    *p = rule_id ? local.current : NULL;
    struct waiting_record *r;
    struct line           *l;
    uint64_t               hash;

    if (LIKELY(!p && local.line_count == 0))
        return false;
    hash = hash_view(record_key(record->own)) ^ hash_view(view_of(s->id)) << 1;
    l = find_line(hash);
    if (!p && !l)
        return false;
    r = mem_alloc(sizeof(*r) + record->own.len);
    *r = (struct waiting_record){ .sink = s, .hold = hold_join(w), .sender = current_source, .shared = shared_members_ref(record->shared), .after = record->after, .len = record->own.len };
    memcpy(r->bytes, record->own.p, r->len);
    if (p) {
        r->publication = p;
        p->refs++;
        r->source = source_of(s, rule_id);
        r->index = next_index(p, r->source);
        put_le(&p->lines, hash, 8);
    }
    if (!l)
        l = add_line(hash);
    *l->end = r;
    l->end = &r->next;
    w->parked_bytes += r->len;
    r->is_incoming = sink_add_incoming(s, r->len);
    *line = hash;
    return true;
}

static void drop_line(struct table_item *item)
{
    struct line *l = CONTAINER_OF(item, struct line, item);

    for (struct waiting_record *r = l->first, *next; r; r = next) {
        next = r->next;
        end_waiting(this_worker, r);
    }
    free(l);
}

void exactly_once_stop(void)
{
    local.line_count = 0;
    table_drain(&local.lines, drop_line);
}

/* ---- publications ---- */

static void on_id_told(struct id_request *request, bool is_duplicate)
{
    struct publication *p = CONTAINER_OF(request, struct publication, request);

    p->state = request->id.time_ms == 0                ? PUBLICATION_LOST
               : is_duplicate && !p->may_be_repetition ? PUBLICATION_REFUSED
                                                       : PUBLICATION_IDENTIFIED;
    for (size_t at = 0; at < buffer_len(&p->lines); at += 8)
        exactly_once_advance(p->worker, le_get((const uint8_t *)buffer_view(&p->lines).p + at, 8));
    publication_unref(p);
}

static struct message_id new_message_id(void)
{
    if (local.nonce == 0)
        local.nonce = random_u64();
    return (struct message_id){ max_u64(store_clock_ms(), 1), ++local.nonce };
}

struct publication *publication_new(struct worker *w, const struct publish_request *r)
{
    const struct session *s = r->session;
    struct publication   *p;
    uint64_t              unreleased;

    if (!r->packet_id || r->client_qos != 2 || (!s->durable && s->expiry_s == 0))
        return NULL;
    unreleased = s->receipts ? s->receipts->count : 0;
    p = mem_alloc(sizeof(*p));
    *p = (struct publication){
        .request = { new_message_id(), on_id_told },
        .worker = w,
        .refs = 1,
        .may_be_repetition = r->dup || r->client->version != MQTT_5_0,
        .cause = result_cause_of(r),
        .publisher = stable_hash(session_client_id(s)),
        /* While a client resends, the session does not know yet how many more will follow. */
        .recent = r->dup ? 0 : (uint16_t)min_u64(SERIES_PER_MESSAGE * unreleased + SERIES_BESIDES, UINT16_MAX),
    };
    buffer_init(&p->lines);
    return p;
}

void publication_propose_id(uint64_t time_ms, uint64_t nonce)
{
    if (local.current)
        local.current->request.id = (struct message_id){ time_ms, nonce };
}

void publication_ask_for_id(struct publication *p, struct publish_request *r)
{
    if (p && p->cause.sid && (p->ends_later || (p->cause.has_results && p->cause.shard == RECEIPT_SHARDS_ALL)))
        r->more_receipts = true;
    else if (p && p->cause.has_results)
        r->result_shard = (uint16_t)(p->cause.shard + 1);
    if (p && p->refs > 1)
        r->id_request = &p->request;    /* the reference is now the log's */
    else
        publication_unref(p);
}

struct publication *publication_switch(struct publication *p)
{
    struct publication *before = local.current;

    local.current = p;
    return before;
}

struct publication *publication_ref_current(void)
{
    if (local.current) {
        local.current->refs++;
        local.current->ends_later = true;
    }
    return local.current;
}

bool publication_begin_result(struct worker *w, const char *rule_id, struct result_outer *outer)
{
    struct publication *p = local.current;
    uint64_t            series;

    if (LIKELY(!p) || p->cause.sid == 0)
        return false;
    series = stable_hash(view_of(rule_id));
    *outer = result_begin(w, &p->cause, series, next_index(p, series));
    return true;
}

void publication_unref(struct publication *p)
{
    if (!p || --p->refs > 0)
        return;
    buffer_fini(&p->lines);
    free(p->series);
    free(p);
}
