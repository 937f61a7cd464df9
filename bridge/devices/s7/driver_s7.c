/* driver_s7.c - the driver s7: polls and writes the variables of a Siemens CPU with PUT/GET. */
#include <stdio.h>
#include <stdlib.h>

#include "bridge/devices/big_endian.h"
#include "bridge/devices/s7/s7_link.h"
#include "bridge/devices/s7/s7_value.h"
#include "bridge/devices/siemens_time.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/text_file.h"

struct cpu {
    struct device  *device;
    struct s7_link  link;
    struct s7_read *reads; /* one for each configured tag */
    uint32_t        read_count;
    struct buffer   scratch;
};

/* ---- settings ---- */

static const char *parse_tag(const struct tag *t, struct s7_variable *out)
{
    struct view type = view_of(t->type);
    char        sized[32];

    if (t->length > 0) {
        if (!text_is_word(type, "string") && !text_is_word(type, "wstring"))
            return "`length` needs the type string or wstring, without a length of its own";
        (void)snprintf(sized, sizeof(sized), "%s[%d]", t->type, t->length);
        type = view_of(sized);
    }
    return s7_variable_parse(view_of(t->address), type, out);
}

static bool check_device(const struct device_settings *s, const char **key, struct buffer *why)
{
    return endpoint_check(s, key, why) && siemens_check_zone(s->time_zone, key, why);
}

static bool check_tag(const struct device_settings *s UNUSED, const struct tag *t, const char **key, struct buffer *why)
{
    struct s7_variable v;
    const char        *wrong = parse_tag(t, &v);

    if (wrong) {
        *key = t->type && s7_type_parse(view_of(t->type), &v) ? "type" : "address";
    } else if (t->writable) {
        wrong = s7_value_write_problem(&v);
        *key = "writable";
    }
    if (wrong)
        buffer_printf(why, "%s", wrong);
    return !wrong;
}

static enum tag_type type_of(const struct tag *t)
{
    struct s7_variable v;

    return parse_tag(t, &v) ? TAG_UNKNOWN : s7_value_type(&v);
}

/* ---- reading ---- */

static struct s7_read read_of_variable(const struct s7_variable *v)
{
    return (struct s7_read){ .variable = *v, .bytes = mem_zalloc(s7_variable_size(v)) };
}

static struct s7_read read_of_tag(const struct device_settings *s, const struct tag *t)
{
    struct s7_variable v;

    if (parse_tag(t, &v))
        abort(); /* every tag has passed check_tag() */
    v.zone = s->time_zone;
    return read_of_variable(&v);
}

/* A configured tag keeps its read from poll to poll. Any other gets `spare`. */
static struct s7_read *find_read(struct cpu *c, const struct tag *t, struct s7_read *spare)
{
    const struct device_settings *s = device_settings(c->device);
    size_t                        index = ((uintptr_t)t - (uintptr_t)s->tags) / sizeof(*t);

    if (index < s->tag_count)
        return &c->reads[index];
    *spare = read_of_tag(s, t);
    return spare;
}

static int compare_reads(const void *a, const void *b)
{
    return s7_variable_compare(&(*(struct s7_read *const *)a)->variable, &(*(struct s7_read *const *)b)->variable);
}

static bool read_tags(void *link, struct poll *p, struct device_failure *f)
{
    struct cpu      *c = link;
    struct s7_read  *spares = mem_zalloc((p->count + 1) * sizeof(*spares));
    struct s7_read **reads = mem_alloc((2 * p->count + 1) * sizeof(struct s7_read *)), **sorted = reads + p->count;
    bool             ok;

    for (size_t i = 0; i < p->count; i++)
        reads[i] = sorted[i] = find_read(c, p->tags[i], &spares[i]);
    qsort(sorted, p->count, sizeof(struct s7_read *), compare_reads);
    ok = s7_link_read(&c->link, sorted, p->count, f);
    for (size_t i = 0; ok && i < p->count; i++) {
        struct reading r = reads[i]->code == S7_SUCCESS
                               ? s7_value_read(&reads[i]->variable, reads[i]->bytes, &c->scratch)
                               : reading_bad(s7_code_reason(reads[i]->code));

        poll_reading(p, i, &r);
    }
    for (size_t i = 0; i < p->count; i++)
        free(spares[i].bytes);
    free(spares);
    free(reads);
    return ok;
}

/* Reads the variable's first byte, or first character. *number is 0 if the CPU refuses. */
static bool read_start(struct cpu *c, const struct s7_variable *v, uint64_t *number, struct device_failure *f)
{
    bool           is_wide = v->type->encoding == S7_STRING && v->type->size == 2;
    char           bytes[2] = { 0 };
    struct s7_read start = { .variable = { v->area, v->block, v->offset, 0, s7_type_find(view_of(is_wide ? "u16" : "u8")), 0, 0, nullptr },
                             .bytes = bytes };
    struct cursor  cursor = cursor_of((struct view){ bytes, sizeof(bytes) });

    if (!s7_link_read(&c->link, (struct s7_read *[]){ &start }, 1, f))
        return false;
    *number = read_be(&cursor, start.variable.type->size);
    return true;
}

/* ---- writing ---- */

/* One value of a command. */
struct s7_write {
    const struct s7_variable *variable;
    uint32_t                  skip;       /* the variable's first bytes, which stay */
    size_t                    start, end; /* of its bytes in `scratch`, where the next value's follow */
};

struct s7_command {
    struct request     *request;
    struct s7_write    *writes;
    enum command_result result;
    char                detail[80];
};

/* Returns true, because the connection goes on. */
static bool end_command(struct s7_command *m, uint32_t position, enum command_result result, const char *why,
                        const char *refusal)
{
    m->request->failed_write = position;
    m->result = result;
    (void)snprintf(m->detail, sizeof(m->detail), "%s%s", why, refusal);
    return true;
}

/* The capacity of a string is the CPU's to declare, and is read first: a longer text would overwrite the next variable. */
static bool encode_write(struct cpu *c, struct s7_command *m, uint32_t position, struct device_failure *f)
{
    const struct tag_write   *from = &m->request->writes[position];
    const struct s7_variable *v = &c->reads[from->tag].variable;
    size_t                    start = buffer_len(&c->scratch);
    enum command_result       result = s7_value_write(v, from->value, from->rounding, &c->scratch);
    size_t                    size = buffer_len(&c->scratch) - start;
    uint64_t                  capacity = 0;

    if (result != COMMAND_OK)
        return end_command(m, position, result, "the value does not fit the tag's type", "");
    if (size + S7_WRITE_REQUEST_HEAD > c->link.pdu_size)
        return end_command(m, position, COMMAND_OUT_OF_RANGE, "the value does not fit into one request to this CPU",
                           "");
    if (v->type->encoding == S7_STRING && !read_start(c, v, &capacity, f))
        return false;
    if (capacity > 0 && size / v->type->size - 2 > capacity)
        return end_command(m, position, COMMAND_OUT_OF_RANGE,
                           "the string in the CPU is shorter than the tag's type says", "");
    m->writes[position] = (struct s7_write){ v, capacity > 0 ? v->type->size : 0, start, start + size };
    return true;
}

/* Such writes become one item, which the CPU takes or refuses whole. The items of a request would each succeed or fail. */
static bool adjoins(const struct s7_write *a, const struct s7_write *b)
{
    const struct s7_variable *x = a->variable, *y = b->variable;

    return x->area == y->area && x->block == y->block && x->offset + (a->end - a->start) == y->offset &&
           x->type->encoding != S7_BOOL && y->type->encoding != S7_BOOL && b->skip == 0;
}

static bool send_next_writes(struct cpu *c, struct s7_command *m, struct device_failure *f)
{
    struct request        *r = m->request;
    const struct s7_write *w = &m->writes[r->written];
    size_t                 start = w->start + w->skip;
    uint32_t               count = 1;
    const char            *refusal;

    while (count < request_batch_limit(r) && adjoins(&w[count - 1], &w[count]) &&
           w[count].end - start + S7_WRITE_REQUEST_HEAD <= c->link.pdu_size)
        count++;
    if (request_has_expired(r))
        return end_command(m, NO_WRITE, COMMAND_EXPIRED, "", "");
    r->failed_write = r->written; /* until it is confirmed */
    if (!s7_link_write(&c->link, w->variable, w->skip,
                       (struct view){ buffer_view(&c->scratch).p + start, w[count - 1].end - start }, &refusal, f))
        return false;
    if (refusal)
        return end_command(m, r->written, COMMAND_FAILED, "the CPU refuses the write: ", refusal);
    r->failed_write = NO_WRITE;
    r->written += count;
    return true;
}

static bool write_tags(void *link, struct request *r, struct device_failure *f)
{
    struct cpu       *c = link;
    struct s7_command m = { .request = r, .writes = mem_alloc(r->write_count * sizeof(*m.writes)), .result = COMMAND_OK };
    bool              is_connected = true;

    buffer_clear(&c->scratch);
    for (uint32_t i = 0; is_connected && m.result == COMMAND_OK && i < r->write_count; i++)
        is_connected = encode_write(c, &m, i, f);
    while (is_connected && m.result == COMMAND_OK && r->written < r->write_count)
        is_connected = send_next_writes(c, &m, f);
    if (is_connected)
        request_finish(r, m.result, m.detail);
    free(m.writes);
    return is_connected;
}

/* ---- the connection ---- */

static void free_reads(struct cpu *c)
{
    for (uint32_t i = 0; i < c->read_count; i++)
        free(c->reads[i].bytes);
    free(c->reads);
}

static void prepare_reads(void *link)
{
    struct cpu                   *c = link;
    const struct device_settings *s = device_settings(c->device);

    free_reads(c);
    c->read_count = s->tag_count;
    c->reads = mem_zalloc((s->tag_count + 1) * sizeof(*c->reads));
    for (uint32_t i = 0; i < s->tag_count; i++)
        c->reads[i] = read_of_tag(s, &s->tags[i]);
}

static void disconnect_cpu(void *link)
{
    struct cpu *c = link;

    s7_link_close(&c->link);
    free_reads(c);
    buffer_fini(&c->scratch);
    free(c);
}

/* A CPU without PUT/GET accepts the connection, and refuses only a read. */
static bool probe_cpu(void *link, struct device_failure *f)
{
    struct cpu        *c = link;
    struct s7_variable flag = { .area = S7_MEMORY, .type = s7_type_find(VIEW("u8")) };
    uint64_t           ignored;

    return read_start(c, device_settings(c->device)->tag_count > 0 ? &c->reads[0].variable : &flag, &ignored, f);
}

static bool read_mode(void *link, enum device_mode *mode, struct device_failure *f)
{
    return s7_link_read_mode(&((struct cpu *)link)->link, mode, f);
}

static void *connect_cpu(struct device *d, struct device_failure *f)
{
    const struct device_settings *s = device_settings(d);
    struct cpu                   *c = mem_alloc(sizeof(*c));

    *c = (struct cpu){ .device = d };
    buffer_init(&c->scratch);
    prepare_reads(c);
    if (!s7_link_open(&c->link, d, f) || (s->tag_count == 0 && !probe_cpu(c, f))) {
        disconnect_cpu(c);
        return NULL;
    }
    device_fact(d, "pdu_size", json_integer(c->link.pdu_size));
    return c;
}

static void run(struct device *d)
{
    static const struct poller_ops ops = { .connect = connect_cpu,
                                           .disconnect = disconnect_cpu,
                                           .tags_changed = prepare_reads,
                                           .read = read_tags,
                                           .serve = write_tags,
                                           .read_mode = read_mode,
                                           .keep_alive = probe_cpu,
                                           .idle_ms = 10000 };

    poller_run(d, &ops);
}

const struct driver driver_s7 = { .name = "s7",
                                  .can_write = true,
                                  .check_device = check_device,
                                  .check_tag = check_tag,
                                  .type_of = type_of,
                                  .run = run };
