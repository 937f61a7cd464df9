/* wire.c - raft messages as bytes and back. */
#include "cluster/raft/wire.h"

#include <stdlib.h>

#include "broker/lib/base/cursor.h"
#include "broker/lib/base/little_endian.h"
#include "cluster/raft/raft_memory.h"

enum { ENTRY_RECORD = 13, CONFIGURATION_VERSION = 1, SERVERS_MAX = 1024, ADDRESS_MAX = 256 };
enum { NOTICE_TYPE = 64, HISTORY_LENGTH_BYTES = 4 };

/* ---- writing ---- */

static void put_number(struct buffer *out, uint64_t v, unsigned bytes)
{
    char *p = buffer_reserve(out, bytes);

    for (unsigned i = 0; i < bytes; i++)
        p[i] = (char)(v >> (8 * (bytes - 1 - i)));
    buffer_commit(out, bytes);
}

static void put_u8(struct buffer *out, uint8_t v) { put_number(out, v, 1); }
static void put_u32(struct buffer *out, uint32_t v) { put_number(out, v, 4); }
static void put_u64(struct buffer *out, uint64_t v) { put_number(out, v, 8); }

static void put_bytes(struct buffer *out, struct view v)
{
    put_u32(out, (uint32_t)v.len);
    buffer_append_view(out, v);
}

static void put_head(struct buffer *out, uint16_t group, uint64_t from, const struct raft_message *m, uint64_t term)
{
    put_u8(out, WIRE_VERSION);
    put_u8(out, (uint8_t)m->type);
    put_number(out, group, 2);
    put_u64(out, from);
    put_u64(out, m->server_id);
    put_u64(out, term);
}

static void put_append_result(struct buffer *out, uint16_t group, uint64_t from, const struct raft_message *m)
{
    put_head(out, group, from, m, m->append_entries_result.term);
    put_u64(out, m->append_entries_result.rejected);
    put_u64(out, m->append_entries_result.last_log_index);
}

static void put_request_vote(struct buffer *out, uint16_t group, uint64_t from, const struct raft_message *m)
{
    const struct raft_request_vote *v = &m->request_vote;

    put_head(out, group, from, m, v->term);
    put_u64(out, v->candidate_id);
    put_u64(out, v->last_log_index);
    put_u64(out, v->last_log_term);
    put_u8(out, (uint8_t)((v->disrupt_leader ? 1 : 0) | (v->pre_vote ? 2 : 0)));
}

static void put_vote_result(struct buffer *out, uint16_t group, uint64_t from, const struct raft_message *m)
{
    const struct raft_request_vote_result *v = &m->request_vote_result;

    put_head(out, group, from, m, v->term);
    put_u8(out, (uint8_t)((v->vote_granted ? 1 : 0) | (v->pre_vote != raft_tribool_unknown ? 2 : 0) |
                          (v->pre_vote == raft_tribool_true ? 4 : 0)));
}

static void put_timeout_now(struct buffer *out, uint16_t group, uint64_t from, const struct raft_message *m)
{
    put_head(out, group, from, m, m->timeout_now.term);
    put_u64(out, m->timeout_now.last_log_index);
    put_u64(out, m->timeout_now.last_log_term);
}

void wire_encode(struct buffer *out, uint16_t group, uint64_t from, const struct raft_message *m)
{
    switch (m->type) {
    case RAFT_IO_APPEND_ENTRIES_RESULT: put_append_result(out, group, from, m); break;
    case RAFT_IO_REQUEST_VOTE:          put_request_vote(out, group, from, m); break;
    case RAFT_IO_REQUEST_VOTE_RESULT:   put_vote_result(out, group, from, m); break;
    case RAFT_IO_TIMEOUT_NOW:           put_timeout_now(out, group, from, m); break;
    default:                            assert(false); break;    /* these have functions of their own */
    }
}

/* How many entries from `first` on fit into one frame: at least one. */
static unsigned entries_that_fit(const struct raft_append_entries *a, unsigned first)
{
    size_t   bytes = 0;
    unsigned n = 0;

    while (first + n < a->n_entries) {
        bytes += ENTRY_RECORD + a->entries[first + n].buf.len;
        if (n > 0 && bytes > WIRE_ENTRIES_MAX)
            break;
        n++;
    }
    return n;
}

unsigned wire_encode_entries(struct buffer *out, uint16_t group, uint64_t from, const struct raft_message *m,
                             unsigned first)
{
    const struct raft_append_entries *a = &m->append_entries;
    unsigned                          n = entries_that_fit(a, first);
    raft_index                        prev_index = a->prev_log_index + first;

    put_head(out, group, from, m, a->term);
    put_u64(out, prev_index);
    put_u64(out, first > 0 ? a->entries[first - 1].term : a->prev_log_term);
    put_u64(out, min_u64(a->leader_commit, prev_index + n));    /* else the receiver commits what it has behind it */
    put_u32(out, n);
    for (unsigned i = first; i < first + n; i++) {
        put_u64(out, a->entries[i].term);
        put_u8(out, (uint8_t)a->entries[i].type);
        put_u32(out, (uint32_t)a->entries[i].buf.len);
    }
    for (unsigned i = first; i < first + n; i++)
        buffer_append(out, a->entries[i].buf.base, a->entries[i].buf.len);
    return n;
}

void wire_encode_snapshot(struct buffer *out, uint16_t group, uint64_t from, const struct raft_message *m,
                          uint64_t rows_index, struct view rows)
{
    const struct raft_install_snapshot *s = &m->install_snapshot;
    struct buffer                       conf;

    buffer_init(&conf);
    wire_configuration_encode(&conf, &s->conf);
    put_head(out, group, from, m, s->term);
    put_u64(out, s->last_index);
    put_u64(out, s->last_term);
    put_u64(out, s->conf_index);
    put_bytes(out, buffer_view(&conf));
    put_bytes(out, (struct view){ s->data.base, s->data.len });
    put_u64(out, rows_index);
    buffer_append_view(out, rows);
    buffer_fini(&conf);
}

void wire_encode_notice(struct buffer *out, uint16_t group, uint64_t from, uint64_t to)
{
    put_head(out, group, from, &(struct raft_message){ .type = NOTICE_TYPE, .server_id = to }, 0);
}

void wire_end_history(struct buffer *frame, size_t message_len)
{
    assert(message_len >= WIRE_HEAD && buffer_len(frame) - message_len <= UINT32_MAX);
    frame->data[frame->start] = WIRE_VERSION_HISTORY;
    put_number(frame, buffer_len(frame) - message_len, HISTORY_LENGTH_BYTES);
}

/* ---- reading ---- */

bool wire_is_notice(struct view frame)
{
    return frame.len > WIRE_HEAD && frame.p[1] == NOTICE_TYPE;
}

struct view wire_history(struct view frame)
{
    struct cursor c;
    size_t        end, len;

    if (frame.len < WIRE_HEAD + HISTORY_LENGTH_BYTES || frame.p[0] != WIRE_VERSION_HISTORY)
        return VIEW_NONE;
    end = frame.len - HISTORY_LENGTH_BYTES;
    c = cursor_of(view_skip(frame, end));
    len = read_u32(&c);
    return len <= end - WIRE_HEAD ? (struct view){ frame.p + end - len, len } : VIEW_NONE;
}

static uint64_t read_u64(struct cursor *c)
{
    uint64_t high = read_u32(c);

    return high << 32 | read_u32(c);
}

static void *copy_of(struct view v)
{
    void *p = raft_malloc(v.len ? v.len : 1);

    if (p && v.len)
        memcpy(p, v.p, v.len);
    return p;
}

static size_t aligned(size_t n) { return (n + 7u) & ~(size_t)7u; }

/* An entry as its record and its data say. The data starts on a multiple of 8: libraft reads configurations in place. */
static bool read_entry(struct cursor *record, struct cursor *data, char **batch_end, struct raft_entry *e)
{
    struct view bytes;

    e->term = read_u64(record);
    e->type = read_u8(record);
    bytes = read_bytes(data, read_u32(record));
    if (cursor_failed(record) || cursor_failed(data) || e->term == 0 || e->type < RAFT_COMMAND || e->type > RAFT_CHANGE)
        return false;
    if (e->type == RAFT_CHANGE) {
        struct raft_configuration conf;
        enum status               st = wire_configuration_decode(bytes, &conf);

        raft_configuration_close(&conf);
        if (st != ST_OK)
            return false;
    }
    e->buf = (struct raft_buffer){ .base = *batch_end, .len = bytes.len };
    memcpy(*batch_end, bytes.p, bytes.len);
    *batch_end += aligned(bytes.len);
    return true;
}

/* n > 0 entries, whose records and data are all that is left of the frame. */
static bool read_entries(struct cursor *c, struct raft_append_entries *a, unsigned n)
{
    struct cursor      records = cursor_of(read_bytes(c, (size_t)n * ENTRY_RECORD));
    struct cursor      data = cursor_of((struct view){ (const char *)c->p, cursor_left(c) });
    struct raft_entry *entries = raft_calloc(n, sizeof(*entries));
    char              *batch = raft_entry_alloc(cursor_left(&data) + (size_t)n * 8 + 8);
    char              *end = batch;
    raft_term          term = a->prev_log_term;
    bool               good = entries && batch;

    for (unsigned i = 0; good && i < n; i++) {
        good = read_entry(&records, &data, &end, &entries[i]) && entries[i].term >= term && entries[i].term <= a->term;
        entries[i].batch = batch;
        term = entries[i].term;
    }
    if (!good || cursor_left(&data) > 0) {
        raft_free(entries);
        raft_free(batch);
        return false;
    }
    c->p = c->end;
    a->entries = entries;
    a->n_entries = n;
    return true;
}

static bool read_append_entries(struct cursor *c, struct raft_append_entries *a, raft_term term)
{
    uint32_t n;

    a->term = term;
    a->prev_log_index = read_u64(c);
    a->prev_log_term = read_u64(c);
    a->leader_commit = read_u64(c);
    a->entries = NULL;
    a->n_entries = 0;
    n = read_u32(c);
    if (cursor_failed(c) || a->prev_log_index > UINT64_MAX / 2 || (a->prev_log_index == 0) != (a->prev_log_term == 0) ||
        a->prev_log_term > term || a->leader_commit > a->prev_log_index + n)
        return false;
    if (n == 0)
        return true;
    return n <= cursor_left(c) / ENTRY_RECORD && read_entries(c, a, n);
}

static bool read_append_result(struct cursor *c, struct raft_append_entries_result *r, raft_term term)
{
    r->term = term;
    r->rejected = read_u64(c);
    r->last_log_index = read_u64(c);
    return r->rejected <= UINT64_MAX / 2 && r->last_log_index <= UINT64_MAX / 2;
}

static bool read_request_vote(struct cursor *c, struct raft_request_vote *v, raft_term term)
{
    uint8_t flags;

    v->term = term;
    v->candidate_id = read_u64(c);
    v->last_log_index = read_u64(c);
    v->last_log_term = read_u64(c);
    flags = read_u8(c);
    v->disrupt_leader = (flags & 1) != 0;
    v->pre_vote = (flags & 2) != 0;
    return flags <= 3 && v->candidate_id != 0 && v->last_log_term <= term;
}

static bool read_vote_result(struct cursor *c, struct raft_request_vote_result *v, raft_term term)
{
    uint8_t flags = read_u8(c);

    v->term = term;
    v->vote_granted = (flags & 1) != 0;
    v->pre_vote = !(flags & 2) ? raft_tribool_unknown : TO_RAFT_TRIBOOL(flags & 4);
    return flags <= 7 && (flags & 6) != 4;
}

static bool read_timeout_now(struct cursor *c, struct raft_timeout_now *t, raft_term term)
{
    t->term = term;
    t->last_log_index = read_u64(c);
    t->last_log_term = read_u64(c);
    return t->last_log_term <= term;
}

bool wire_is_snapshot(struct view frame)
{
    return frame.len > WIRE_HEAD && frame.p[1] == RAFT_IO_INSTALL_SNAPSHOT;
}

bool wire_is_vote(struct view frame)
{
    return frame.len > WIRE_HEAD && frame.p[1] == RAFT_IO_REQUEST_VOTE_RESULT;
}

bool wire_is_election(struct view frame)
{
    return wire_is_vote(frame) || (frame.len > WIRE_HEAD && frame.p[1] == RAFT_IO_REQUEST_VOTE);
}

bool wire_is_replication(struct view frame, uint64_t term)
{
    struct cursor c;

    if (frame.len <= WIRE_HEAD || (frame.p[1] != RAFT_IO_APPEND_ENTRIES && frame.p[1] != RAFT_IO_APPEND_ENTRIES_RESULT))
        return false;
    c = cursor_of(view_skip(frame, WIRE_HEAD - sizeof(term)));
    return read_u64(&c) == term;
}

static bool read_snapshot(struct cursor *c, struct wire_frame *out, raft_term term)
{
    struct raft_install_snapshot *s = &out->message.install_snapshot;
    struct view                   conf;
    struct view                   descriptor;

    s->term = term;
    s->last_index = read_u64(c);
    s->last_term = read_u64(c);
    s->conf_index = read_u64(c);
    conf = read_bytes(c, read_u32(c));
    descriptor = read_bytes(c, read_u32(c));
    out->rows_index = read_u64(c);
    out->rows = read_bytes(c, cursor_left(c));
    if (cursor_failed(c) || s->last_index == 0 || s->last_index > UINT64_MAX / 2 || s->last_term == 0 ||
        s->last_term > term || s->conf_index == 0 || s->conf_index > s->last_index || out->rows_index < s->last_index)
        return false;
    if (wire_configuration_decode(conf, &s->conf) != ST_OK)
        return false;
    s->data = (struct raft_buffer){ .base = copy_of(descriptor), .len = descriptor.len };
    return true;
}

static bool read_body(struct cursor *c, struct wire_frame *out, raft_term term)
{
    struct raft_message *m = &out->message;

    switch (m->type) {
    case RAFT_IO_APPEND_ENTRIES:        return read_append_entries(c, &m->append_entries, term);
    case RAFT_IO_APPEND_ENTRIES_RESULT: return read_append_result(c, &m->append_entries_result, term);
    case RAFT_IO_REQUEST_VOTE:          return read_request_vote(c, &m->request_vote, term);
    case RAFT_IO_REQUEST_VOTE_RESULT:   return read_vote_result(c, &m->request_vote_result, term);
    case RAFT_IO_INSTALL_SNAPSHOT:      return read_snapshot(c, out, term);
    case RAFT_IO_TIMEOUT_NOW:           return read_timeout_now(c, &m->timeout_now, term);
    default:                            return false;
    }
}

enum status wire_decode(struct view frame, struct wire_frame *out)
{
    struct view   history = wire_history(frame);
    struct cursor c = cursor_of(history.len > 0 ? (struct view){ frame.p, (size_t)(history.p - frame.p) } : frame);
    raft_term     term;

    *out = (struct wire_frame){ 0 };
    if (read_u8(&c) != WIRE_VERSION && history.len == 0)
        return ST_CORRUPT;
    out->message.type = read_u8(&c);
    out->group = read_u16(&c);
    out->from = read_u64(&c);
    out->to = read_u64(&c);
    term = read_u64(&c);
    if (cursor_failed(&c) || out->from == 0 || out->to == 0 || term == 0 || term > UINT64_MAX / 2)
        return ST_CORRUPT;
    out->message.server_id = out->from;
    if (!read_body(&c, out, term))
        return ST_CORRUPT;
    if (cursor_failed(&c) || cursor_left(&c) > 0) {
        wire_message_free(&out->message);
        return ST_CORRUPT;
    }
    return ST_OK;
}

void wire_message_free(struct raft_message *m)
{
    if (m->type == RAFT_IO_APPEND_ENTRIES && m->append_entries.entries) {
        raft_free(m->append_entries.entries[0].batch);
        raft_free(m->append_entries.entries);
        m->append_entries.entries = NULL;
    } else if (m->type == RAFT_IO_INSTALL_SNAPSHOT) {
        raft_configuration_close(&m->install_snapshot.conf);
        raft_free(m->install_snapshot.data.base);
        m->install_snapshot.data.base = NULL;
    }
}

/* ---- configurations ---- */

static void put_u64_little(struct buffer *out, uint64_t v)
{
    for (unsigned i = 0; i < 8; i++)
        put_u8(out, (uint8_t)(v >> (8 * i)));
}

void wire_configuration_encode(struct buffer *out, const struct raft_configuration *conf)
{
    size_t start = buffer_len(out);

    put_u8(out, CONFIGURATION_VERSION);
    put_u64_little(out, conf->n);
    for (unsigned i = 0; i < conf->n; i++) {
        put_u64_little(out, conf->servers[i].id);
        buffer_append(out, conf->servers[i].address, strlen(conf->servers[i].address) + 1);
        put_u8(out, (uint8_t)conf->servers[i].role);
    }
    while ((buffer_len(out) - start) % 8 != 0)
        put_u8(out, 0);
}

static bool read_server(struct cursor *c, struct raft_configuration *out)
{
    uint64_t    id = read_le(c, 8);
    struct view rest = { (const char *)c->p, cursor_left(c) };
    size_t      length = view_find(rest, '\0');
    struct view address = read_bytes(c, length + 1);    /* fails when there is no NUL */
    uint8_t     role = read_u8(c);

    return !cursor_failed(c) && id != 0 && address.len <= ADDRESS_MAX &&
           raft_configuration_add(out, id, address.p, role) == 0;
}

enum status wire_configuration_decode(struct view bytes, struct raft_configuration *out)
{
    struct cursor c = cursor_of(bytes);
    uint8_t       version = read_u8(&c);
    uint64_t      count = read_le(&c, 8);
    bool          good = version == CONFIGURATION_VERSION && count > 0 && count <= SERVERS_MAX;

    raft_configuration_init(out);
    for (uint64_t i = 0; good && i < count; i++)
        good = read_server(&c, out);
    good = good && cursor_left(&c) < 8 && bytes.len % 8 == 0;    /* libraft leaves the padding as malloc() gave it */
    if (good)
        return ST_OK;
    raft_configuration_close(out);
    raft_configuration_init(out);
    return ST_CORRUPT;
}
