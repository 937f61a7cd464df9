/* rule_retry.c - see rule_retry.h. */
#include "bridge/rules/rule_retry.h"

#include <pthread.h>
#include <stdlib.h>

#include "bridge/queue/dead_letters.h"
#include "bridge/queue/errand.h"
#include "bridge/queue/failed_inputs.h"
#include "bridge/rules/action.h"
#include "bridge/rules/rule_parts.h"
#include "bridge/sql/record.h"
#include "bridge/sql/schema/sparkplug_birth.h"
#include "bridge/sql/sql_parts.h"
#include "broker/core/broker.h"
#include "broker/core/receipts/hold.h"
#include "broker/core/worker.h"
#include "broker/lib/base/awaited.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"

constexpr unsigned PAGE_COUNT = 100;
constexpr size_t   PAGE_BYTES = 1 * MIB;

/* How many retried letters have failed again. Thread: worker 0, which runs all retries. */
static uint64_t repeated_failures;

static bool name_actions(struct eval *e, const struct rule *r, struct value *out)
{
    bool ok = true;

    text_begin(e);
    for (size_t i = 0; ok && i < r->action_count; i++)
        ok = text_add(e, i > 0 ? VIEW(", ") : VIEW("")) && text_add(e, view_of(action_name(r->actions[i])));
    return ok && text_keep(e, out);
}

/* ---- keeping ---- */

static bool write_letter(struct eval *e, const struct rule_pass *p, size_t action, struct buffer *out)
{
    struct rule_event       event = *p->event; /* what it remembers must not lie in `e` */
    struct sparkplug_index *birth = rule_event_birth(&event);
    struct member           members[5] = { { VIEW("event"), value_string(view_of(rule_event_table[event.type].name)) },
                                           { .key = VIEW("input") },
                                           { VIEW("action"), value_int((int64_t)action) },
                                           { .key = VIEW("actions") } };
    struct value            letter = { .type = VALUE_MAP, .members = members, .count = action ? 4 : 2 };
    bool ok = rule_event_input(e, &event, &members[1].value) && name_actions(e, p->rule, &members[3].value);

    if (birth)
        members[letter.count++] = (struct member){ VIEW("birth"), value_string(sparkplug_index_bytes(birth)) };
    ok = ok && record_put(out, rule_event_key(&event), &letter);
    sparkplug_index_unref(birth);
    return ok;
}

/* A stream still has what is replayed, and the result of a window has no single input. */
void rule_retry_keep(const struct rule_pass *p, size_t action, const char *why)
{
    struct rule_event   *event = p->event;
    uint64_t             now_ms = clock_unix_ms(), bit = UINT64_C(1) << min_size(action, 63);
    struct queue_failure letter = { .first_ms = event->retry.attempts ? event->retry.first_ms : now_ms,
                                    .last_ms = now_ms,
                                    .attempts = event->retry.attempts + 1,
                                    .reason = view_of(why) };
    struct buffer        record = { 0 };
    struct eval          e; /* that of the rule may be what has run out */
    char                 unused[8];

    if (event->replay || event->type == EVENT_WINDOW_CLOSED || (event->kept_failures & bit))
        return;
    if (event->retry.attempts > 0 && !event->kept_failures)
        repeated_failures++;
    event->kept_failures |= bit;
    eval_begin(&e, unused, sizeof(unused));
    e.allowed = EVAL_BYTES + 16 * rule_event_input_bytes(event);
    if (write_letter(&e, p, action == 0 ? event->retry.action : action < 63 ? action : 0, &record))
        letter.record = buffer_view(&record);
    failed_inputs_put(p->worker, p->rule->id, &letter, event->retry.attempts > 0);
    buffer_fini(&record);
    eval_end(&e);
}

/* ---- retrying, on worker 0 ---- */

/* One page of letters. It belongs to whoever awaited.h says. */
struct retry_page {
    struct awaited          awaited;
    char                   *rule_id;
    struct dead_letter_page letters;
    uint64_t                done[PAGE_COUNT]; /* their IDs */
    uint16_t                done_count;
    uint16_t                failed_count;     /* among those */
    uint16_t                skipped_count;
    uint64_t                last_id;          /* that was done or skipped */
    uint64_t                failures_before;  /* repeated_failures at its start */
    const char             *refusal;
};

static void page_free(struct retry_page *page)
{
    buffer_fini(&page->letters.rows);
    free(page->rule_id);
    free(page);
}

static struct view text_member(const struct value *map, const char *key)
{
    const struct value *v = map_find(map, view_of(key));

    return v && v->type == VALUE_STRING ? v->string : VIEW("");
}

static enum event_type event_type_named(struct view name)
{
    enum event_type type = 0;

    while (type < EVENT_TYPES && !view_eq_str(name, rule_event_table[type].name))
        type++;
    return type;
}

/* The correction may be a narrower FROM. */
static bool selects(const struct rule *r, const struct rule_event *event, struct view topic)
{
    for (size_t i = 0; i < sql_from_count(r->sql); i++) {
        struct view from = sql_from(r->sql, i);

        if (event->type == EVENT_MESSAGE_PUBLISH ? topic_matches(from, topic)
                                                 : rule_event_is_selected(event->type, event->source, from))
            return true;
    }
    return false;
}

/* A position means nothing in another list of actions, so all of them run then. */
static uint8_t action_to_retry(struct eval *e, const struct rule *r, const struct value *letter)
{
    const struct value *action = map_find(letter, VIEW("action"));
    struct value        names;

    if (!action || !name_actions(e, r, &names) || !view_eq(names.string, text_member(letter, "actions")))
        return 0;
    return (uint8_t)action->number;
}

/* False: it cannot be read or is not selected, and stays. */
static bool retry_letter(struct eval *e, struct worker *w, const struct rule *r, const struct queue_failure *f)
{
    struct rule_event   event = { .node = w->broker->node_name, .timestamp_ms = f->first_ms };
    struct buffer       record = { 0 };
    struct value        letter;
    struct view         key;
    const struct value *input;
    char               *source;
    bool                is_selected;

    eval_again(e);
    if (!record_get(e, f->record, &key, &letter) || !(input = map_find(&letter, VIEW("input"))))
        return false;
    event.type = event_type_named(text_member(&letter, "event"));
    if (event.type == EVENT_TYPES || !record_put(&record, key, input)) {
        buffer_fini(&record);
        return false;
    }
    source = mem_strndup(key);
    event.source = view_of(source);
    event.record = buffer_view(&record);
    event.birth = sparkplug_index_new(text_member(&letter, "birth"));
    event.has_own_birth = event.birth != nullptr;
    event.retry = (struct rule_event_retry){ f->first_ms, max_u32(f->attempts, 1), action_to_retry(e, r, &letter) };
    is_selected = selects(r, &event, text_member(input, "topic"));
    if (is_selected)
        rules_run_one(rules_in_force(), &(struct rule_pass){ w, r, &event });
    arena_reset(&w->arena);
    sparkplug_index_unref(event.birth);
    buffer_fini(&record);
    free(source);
    return is_selected;
}

static const char *refusal_of(struct worker *w, const struct rule *r)
{
    if (!r)
        return "the rule does not exist, or is disabled or invalid";
    if (r->input)
        return "a rule with a window or other state cannot take past messages; replay it from a stream";
    return rule_has_room(w, r, nullptr) ? nullptr : "the disk or the queue of one of the rule's actions is full";
}

static void on_stored(void *retry_page, bool is_stored)
{
    struct retry_page *page = retry_page;

    if (!is_stored) {
        page->done_count = 0;
        page->refusal = "the rule's results could not be stored";
    }
    page->failed_count = (uint16_t)min_u64(repeated_failures - page->failures_before, page->done_count);
    if (awaited_answer(&page->awaited))
        page_free(page);
}

static void run_page(struct worker *w, void *retry_page)
{
    struct retry_page   *page = retry_page;
    const struct rule   *r = rule_find_running(rules_in_force(), page->rule_id);
    struct cursor        rows = cursor_of(buffer_view(&page->letters.rows));
    struct queue_failure f;
    struct hold         *hold;
    struct eval          e;
    char                 unused[8];

    eval_begin(&e, unused, sizeof(unused));
    e.allowed = 64 * MIB;
    page->failures_before = repeated_failures;
    hold_open(w);
    while (!(page->refusal = refusal_of(w, r)) && dead_letters_next(&rows, &f)) {
        if (retry_letter(&e, w, r, &f))
            page->done[page->done_count++] = f.n;
        else
            page->skipped_count++;
        page->last_id = f.n;
    }
    hold = hold_close(w);
    eval_end(&e);
    if (hold)
        hold_then(hold, on_stored, page);
    else
        on_stored(page, true);
}

/* ---- retrying, on the thread of the request ---- */

static bool starts_with_letter(const struct dead_letter_page *letters, uint64_t n)
{
    struct cursor        rows = cursor_of(buffer_view(&letters->rows));
    struct queue_failure f;

    return dead_letters_next(&rows, &f) && f.n == n;
}

struct retry_request {
    const struct broker *broker;
    const char          *rule_id;
    struct queue        *queue;  /* NULL: this node has no letters, and only finds the refusal */
    uint64_t             only;   /* an ID; 0: all */
    uint64_t             from;   /* the next ID */
    struct retry_outcome outcome;
};

/* Returns how many of the next `count` letters were retried or skipped. */
static uint64_t retry_some(struct retry_request *q, unsigned count)
{
    struct retry_page *page = mem_alloc(sizeof(*page));
    uint64_t           seen;

    *page = (struct retry_page){ .rule_id = mem_strdup(q->rule_id), .letters = { .max_count = count, .max_bytes = PAGE_BYTES } };
    if (q->queue)
        dead_letters_read(q->queue, q->from, &page->letters);
    if (q->only && !starts_with_letter(&page->letters, q->only))
        buffer_clear(&page->letters.rows);
    awaited_init(&page->awaited, "retry of a rule");
    worker_call(q->broker->workers[0], run_page, page);
    if (!awaited_in_time(&page->awaited) && awaited_leave(&page->awaited)) {
        q->outcome.refusal = "the rule's results were not stored in time, so its dead letters stay";
        return 0;
    }
    q->outcome.refusal = page->refusal;
    q->outcome.count += page->done_count - page->failed_count;
    q->outcome.failed += page->failed_count;
    q->outcome.skipped += page->skipped_count;
    q->from = page->last_id + 1;
    if (page->done_count > 0 &&
        errand_run_each(q->broker, queue_put_purge, q->queue, page->done, page->done_count, nullptr) != ST_OK)
        q->outcome.refusal = "the retried dead letters could not be deleted";
    seen = page->done_count + page->skipped_count;
    page_free(page);
    return seen;
}

/* Those that fail again come behind the ones that are there now. */
struct retry_outcome rule_retry(const struct broker *b, const char *rule_id, uint64_t n)
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* two requests must not run the same letter */
    struct sink           *s = failed_inputs_of(rule_id);
    struct retry_request   q = { .broker = b, .rule_id = rule_id, .queue = s ? s->queue : nullptr, .only = n, .from = n };
    uint64_t               seen = 0, wanted, some;

    (void)pthread_mutex_lock(&lock);
    wanted = n || !s ? 1 : atomic_load(&s->queue->failed);
    do {
        some = retry_some(&q, (unsigned)min_u64(wanted - seen, PAGE_COUNT));
        seen += some;
    } while (some > 0 && seen < wanted && !q.outcome.refusal);
    (void)pthread_mutex_unlock(&lock);
    return q.outcome;
}
