/* verdict.c - replays the ledgers in order, with one entry for each message that was offered. */
#include "loadtest/plantsim/verdict.h"

#include <errno.h>
#include <inttypes.h>
#include <jansson.h>
#include <limits.h>
#include <stdlib.h>

#include "broker/lib/base/buffer.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/table.h"
#include "loadtest/plantsim/ledger.h"

#define EXPIRY_US (COMMAND_EXPIRY_S * SECOND_US)
/* Message Expiry counts whole seconds, at each of two brokers. */
#define EXPIRY_TOLERANCE_US (2 * SECOND_US)

static const char *const tally_names[TALLY_COUNT] = { "offered",   "acked",     "refused", "missed",
                                                      "delivered", "repeated",  "expired", "lost",
                                                      "doubled",   "reordered", "changed", "late" };
static const char *const latency_names[] = { "p50_ms", "p99_ms", "p999_ms", "max_ms" };

struct line {
    enum ledger_event  event;
    enum message_class class;
    const char        *topic;
    uint64_t           boot, seq, qos, unix_us, checksum, bytes;
};

struct entry {
    uint64_t offered_us, acked_us, received_us;
    uint32_t checksum;
    uint8_t  qos;
};

/* One topic in one boot. */
struct history {
    struct table_item  item;
    struct history    *next;
    char               topic[MAX_TOPIC];
    uint64_t           boot;
    enum message_class class;
    struct entry      *entries;      /* by sequence number */
    size_t             count, capacity;
    uint64_t           received_end; /* one above the highest sequence number received */
};

struct replay {
    struct verdict *verdict;
    struct table    by_topic;
    struct history *histories;
    struct buffer   latencies[CLASS_COUNT + 1]; /* floats in ms; the last has all classes */
    uint64_t        last_us;
};

static void count(struct replay *r, const struct history *h, enum tally tally, uint64_t seq)
{
    struct verdict *v = r->verdict;

    v->classes[h->class].tallies[tally]++;
    v->total.tallies[tally]++;
    if (tally >= TALLY_LOST && !v->example[0])
        (void)snprintf(v->example, sizeof(v->example), "%s: %s, boot %" PRIu64 ", seq %" PRIu64, tally_names[tally],
                       h->topic, h->boot, seq);
}

static bool parse_line(char *text, struct line *l)
{
    const char *event = strsep(&text, ","), *class = strsep(&text, ",");
    uint64_t   *numbers[] = { &l->boot, &l->seq, &l->qos, &l->unix_us, &l->checksum, &l->bytes };
    unsigned    e = 0;

    l->topic = strsep(&text, ",");
    for (size_t i = 0; i < ARRAY_LEN(numbers); i++) {
        char *field = strsep(&text, ","), *end;

        if (!field)
            return false;
        *numbers[i] = strtoull(field, &end, 10);
        if (end == field || (*end && *end != '\r' && *end != '\n'))
            return false;
    }
    while (e < LEDGER_EVENTS && strcmp(event, ledger_event_names[e]) != 0)
        e++;
    l->event = (enum ledger_event)e;
    l->class = message_class_named(class);
    return e < LEDGER_EVENTS && strlen(l->topic) < MAX_TOPIC && (l->class < CLASS_COUNT || e == LEDGER_RECEIVED);
}

static bool is_history_of(const struct table_item *item, const void *line)
{
    const struct history *h = CONTAINER_OF(item, const struct history, item);
    const struct line    *l = line;

    return h->boot == l->boot && strcmp(h->topic, l->topic) == 0;
}

/* A line of the sender creates it; for a line of the receiver it may be NULL. */
static struct history *history_of(struct replay *r, const struct line *l)
{
    uint64_t           hash = plant_checksum(l->topic, strlen(l->topic)) + l->boot;
    struct table_item *item = table_find(&r->by_topic, hash, is_history_of, l);
    struct history    *h;

    if (item || l->event == LEDGER_RECEIVED)
        return item ? CONTAINER_OF(item, struct history, item) : NULL;
    h = mem_alloc(sizeof(*h));
    *h = (struct history){ .next = r->histories, .boot = l->boot, .class = l->class };
    memcpy(h->topic, l->topic, strlen(l->topic) + 1);
    table_add(&r->by_topic, &h->item, hash);
    return r->histories = h;
}

static void replay_offer(struct replay *r, struct history *h, const struct line *l)
{
    if (h->count == h->capacity) {
        h->capacity = h->capacity * 2 + 16;
        h->entries = mem_realloc(h->entries, h->capacity * sizeof(*h->entries));
    }
    h->entries[h->count++] =
        (struct entry){ .offered_us = l->unix_us, .checksum = (uint32_t)l->checksum, .qos = (uint8_t)l->qos };
    count(r, h, TALLY_OFFERED, l->seq);
    r->verdict->classes[h->class].bytes += l->bytes;
    r->verdict->total.bytes += l->bytes;
}

static void replay_receipt(struct replay *r, struct history *h, const struct line *l)
{
    struct entry *e = &h->entries[l->seq];
    float         latency_ms = l->unix_us > e->offered_us ? (float)(l->unix_us - e->offered_us) / 1000 : 0;

    if (l->checksum != e->checksum)
        count(r, h, TALLY_CHANGED, l->seq);
    if (e->received_us) {
        count(r, h, e->qos == 1 ? TALLY_REPEATED : TALLY_DOUBLED, l->seq);
        return;
    }
    e->received_us = l->unix_us;
    count(r, h, TALLY_DELIVERED, l->seq);
    if (l->seq < h->received_end)
        count(r, h, TALLY_REORDERED, l->seq);
    h->received_end = max_u64(h->received_end, l->seq + 1);
    if (h->class == CLASS_COMMAND && e->acked_us && l->unix_us > e->acked_us + EXPIRY_US + EXPIRY_TOLERANCE_US)
        count(r, h, TALLY_LATE, l->seq);
    buffer_append(&r->latencies[h->class], &latency_ms, sizeof(latency_ms));
    buffer_append(&r->latencies[CLASS_COUNT], &latency_ms, sizeof(latency_ms));
}

static bool replay_line(struct replay *r, const struct line *l)
{
    struct history *h = history_of(r, l);
    bool            is_offered = h && l->seq < h->count;

    r->last_us = max_u64(r->last_us, l->unix_us);
    if (!h || (l->event == LEDGER_RECEIVED && !is_offered)) {
        r->verdict->unknown++;
    } else if (l->event == LEDGER_RECEIVED) {
        replay_receipt(r, h, l);
    } else if (l->event == LEDGER_MISSED) {
        count(r, h, TALLY_MISSED, l->seq);
    } else if (l->event == LEDGER_OFFERED && l->seq == h->count) {
        replay_offer(r, h, l);
    } else if (l->event != LEDGER_OFFERED && is_offered) {
        count(r, h, l->event == LEDGER_ACKED ? TALLY_ACKED : TALLY_REFUSED, l->seq);
        h->entries[l->seq].acked_us = l->event == LEDGER_ACKED ? l->unix_us : 0;
    } else {
        return false;
    }
    return true;
}

static bool replay_file(struct replay *r, FILE *file, const char *path)
{
    char        text[512];
    struct line l;

    for (size_t number = 1; fgets(text, sizeof(text), file); number++) {
        if (number == 1 || (!strchr(text, '\n') && feof(file))) /* the header; a last line that is not complete */
            continue;
        if (!parse_line(text, &l) || !replay_line(r, &l))
            return plantsim_error("%s, line %zu: not a ledger line, or out of sequence", path, number);
    }
    return !ferror(file) || plantsim_error("cannot read %s: %s", path, strerror(errno));
}

/* A missing command has expired unless its time has not passed yet, or a later command arrived within that time. */
static void count_missing(struct replay *r, const struct history *h)
{
    uint64_t next_arrival_us = r->last_us;

    for (size_t seq = h->count; seq-- > 0;) {
        const struct entry *e = &h->entries[seq];
        bool                may_have_expired =
            h->class == CLASS_COMMAND && next_arrival_us + EXPIRY_TOLERANCE_US > e->offered_us + EXPIRY_US;

        if (e->received_us)
            next_arrival_us = e->received_us;
        else if (e->acked_us)
            count(r, h, may_have_expired ? TALLY_EXPIRED : TALLY_LOST, seq);
    }
}

static int compare_floats(const void *a, const void *b)
{
    return (*(const float *)a > *(const float *)b) - (*(const float *)a < *(const float *)b);
}

static void set_latencies(struct class_verdict *c, struct buffer *latencies)
{
    static const size_t per_mille[] = { 500, 990, 999, 1000 };
    float              *all = (float *)(void *)latencies->data;
    size_t              n = buffer_len(latencies) / sizeof(*all);

    if (n > 0) {
        qsort(all, n, sizeof(*all), compare_floats);
        for (size_t i = 0; i < ARRAY_LEN(per_mille); i++)
            c->latency_ms[i] = all[(n * per_mille[i] + 999) / 1000 - 1];
    }
    buffer_fini(latencies);
}

static void history_free(struct table_item *item)
{
    struct history *h = CONTAINER_OF(item, struct history, item);

    free(h->entries);
    free(h);
}

bool verdict_judge(struct verdict *v, const char *folder)
{
    struct replay r = { .verdict = v };
    bool          is_read = true;
    char          path[PATH_MAX];

    memset(v, 0, sizeof(*v));
    for (unsigned boot = 1; is_read; boot++) {
        FILE *file;

        (void)snprintf(path, sizeof(path), "%s/boot-%u.csv", folder, boot);
        if (!(file = fopen(path, "re"))) {
            is_read = (boot > 1 && errno == ENOENT) || plantsim_error("cannot read %s: %s", path, strerror(errno));
            break;
        }
        is_read = replay_file(&r, file, path);
        (void)fclose(file);
    }
    for (const struct history *h = r.histories; h; h = h->next)
        count_missing(&r, h);
    for (unsigned i = 0; i <= CLASS_COUNT; i++)
        set_latencies(i < CLASS_COUNT ? &v->classes[i] : &v->total, &r.latencies[i]);
    table_drain(&r.by_topic, history_free);
    return is_read;
}

/* Prints the row and returns it as JSON. */
static json_t *report_row(const char *name, const struct class_verdict *c, bool is_consumed)
{
    json_t *row = json_pack("{sI}", "bytes", (json_int_t)c->bytes);

    (void)printf("%-8s", name);
    for (unsigned i = 0; i < (is_consumed ? TALLY_COUNT : TALLY_DELIVERED); i++) {
        (void)printf(" %9" PRIu64, c->tallies[i]);
        (void)json_object_set_new(row, tally_names[i], json_integer((json_int_t)c->tallies[i]));
    }
    for (unsigned i = 0; is_consumed && i < ARRAY_LEN(latency_names); i++) {
        (void)printf(" %9.1f", c->latency_ms[i]);
        (void)json_object_set_new(row, latency_names[i], json_real(c->latency_ms[i]));
    }
    (void)printf("\n");
    return row;
}

/* NULL if the run passed. */
static const char *failure_of(const struct verdict *v, bool is_consumed)
{
    if (is_consumed && v->example[0])
        return v->example;
    return v->total.tallies[TALLY_ACKED] == 0 ? "the broker acknowledged no message" : NULL;
}

bool verdict_report(const struct verdict *v, bool is_consumed, const char *json_path)
{
    const char *failure = failure_of(v, is_consumed), *word = failure ? "fail" : is_consumed ? "pass" : "none";
    json_t     *classes = json_object(), *all;
    bool        is_written;

    (void)printf("%-8s", "class");
    for (unsigned i = 0; i < (is_consumed ? TALLY_COUNT + ARRAY_LEN(latency_names) : TALLY_DELIVERED); i++)
        (void)printf(" %9s", i < TALLY_COUNT ? tally_names[i] : latency_names[i - TALLY_COUNT]);
    (void)printf("\n");
    for (unsigned i = 0; i < CLASS_COUNT; i++)
        if (v->classes[i].tallies[TALLY_OFFERED] + v->classes[i].tallies[TALLY_MISSED] > 0)
            (void)json_object_set_new(classes, message_class_name(i),
                                      report_row(message_class_name(i), &v->classes[i], is_consumed));
    all = json_pack("{ss ss* sI so so}", "verdict", word, "reason", failure, "unknown", (json_int_t)v->unknown, "total",
                    report_row("total", &v->total, is_consumed), "classes", classes);
    if (v->unknown)
        (void)printf("%" PRIu64 " received messages are in no ledger of this folder\n", v->unknown);
    (void)printf("verdict: %s%s%s\n", word, failure || !is_consumed ? "; " : "",
                 failure       ? failure
                 : is_consumed ? ""
                               : "no consumer ran");
    is_written = !json_path || json_dump_file(all, json_path, JSON_INDENT(2) | JSON_REAL_PRECISION(7)) == 0 ||
                 plantsim_error("cannot write %s: %s", json_path, strerror(errno));
    json_decref(all);
    return !failure && is_written;
}
