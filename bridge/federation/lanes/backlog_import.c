/* backlog_import.c - stores the queues of an export, also while federation is off; see backlog_archive.h. */
#include <stdlib.h>

#include "bridge/federation/lanes/backlog_archive.h"
#include "bridge/federation/peer.h"
#include "bridge/federation/status/rollback.h"
#include "broker/core/broker.h"
#include "broker/core/durable/durable.h"
#include "broker/core/durable/feed/log_upload.h"
#include "broker/core/worker.h"
#include "broker/lib/base/awaited.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/os/store_clock.h"
#include "broker/store/node_state.h"
#include "cluster/link/links.h"
#include "cluster/tables/tables.h"
#include "storage/shard/lane/lane_import.h"

enum { COMMAND_OVERHEAD = 64 };

/* It owns copies of the piece's bytes, because the importing thread may stop waiting. */
struct piece_import {
    struct durable_request request;
    struct awaited         awaited;
    struct lane_target     target;
    uint64_t               first;
    struct buffer          state, records, payload;
    enum status            status;
};

bool fed_backlog_piece_check(const struct fed_backlog_piece *piece, unsigned long *messages)
{
    struct cursor      c = cursor_of(piece->state.len ? piece->state : piece->records);
    struct lanes_state state;
    struct lane_record r;
    size_t             parts_bytes = 0;

    if (cursor_left(&c) == 0 || cursor_left(&c) > PROPOSAL_MAX - COMMAND_OVERHEAD)
        return false;
    if (piece->state.len)
        return lanes_state_get(&c, &state);
    while (parts_bytes == 0 && lane_record_next(&c, &r)) {
        *messages += r.gap.count == 0;
        parts_bytes = r.parts_bytes;
    }
    return !cursor_failed(&c) && cursor_left(&c) == 0 && parts_bytes == piece->payload.len &&
           piece->target.lane < LANES && piece->first < LANE_SEQ_MAX;
}

static void import_free(struct piece_import *import)
{
    durable_request_fini(&import->request);
    buffer_fini(&import->state);
    buffer_fini(&import->records);
    buffer_fini(&import->payload);
    free(import);
}

/* ---- on a worker ---- */

static void finish_import(struct piece_import *import, enum status st)
{
    import->status = st;
    if (awaited_answer(&import->awaited))
        import_free(import);
}

static void on_applied(struct durable_request *r, UNUSED struct worker *w)
{
    finish_import(CONTAINER_OF(r, struct piece_import, request),
                  r->proposal.status == ST_OK ? r->answer.status : r->proposal.status);
}

static uint64_t to_store_ms(uint64_t unix_ms)
{
    int64_t store_ms = (int64_t)unix_ms - store_clock_offset_ms();

    return store_ms > 0 ? (uint64_t)store_ms : 1;
}

static void propose_records(struct piece_import *import, struct worker *w, uint64_t blob)
{
    struct buffer      records = { 0 };
    struct lane_record r;

    for (struct cursor c = cursor_of(buffer_view(&import->records)); lane_record_next(&c, &r);) {
        r.blob = r.parts_bytes ? blob : 0;
        r.is_part &= node_state_all_know(w->broker->state, LINK_FEATURE_0_9);
        fed_backlog_convert_times(&r, to_store_ms);
        lane_record_put(&records, &r);
    }
    lanes_import_records_put(durable_command(&import->request), &import->target, import->first, buffer_view(&records));
    buffer_fini(&records);
    durable_propose(w, &import->request);
}

static void on_payload_uploaded(void *import, struct worker *w, struct blob_ref blob)
{
    if (blob.size == 0)
        finish_import(import, ST_CLOSED);
    else
        propose_records(import, w, blob.blob);
}

static void begin_import(struct worker *w, void *arg)
{
    struct piece_import *import = arg;

    if (!w->durable) {
        finish_import(import, ST_CLOSED);
    } else if (buffer_len(&import->state) > 0) {
        lanes_import_state_put(durable_command(&import->request), import->target.peer, buffer_view(&import->state));
        durable_propose(w, &import->request);
    } else if (buffer_len(&import->payload) > 0) {
        log_upload_start(w, &(struct upload_options){ .shard = import->request.proposal.group,
                                                      .payload = buffer_view(&import->payload),
                                                      .done = on_payload_uploaded,
                                                      .arg = import });
    } else {
        propose_records(import, w, 0);
    }
}

/* ---- on the importing thread ---- */

/* The report of another broker may count more connections. It would then outrank all reports of the present connection. */
bool fed_backlog_imports_row(const struct broker *b, struct view key)
{
    struct buffer row = { 0 };
    bool          has_connected = key.len > 0 && key.p[0] == 'r' && tables_get(b->state->tables, TABLES_FEDERATION, key, &row) &&
                         fed_report_of_row(buffer_view(&row)).connects > 0;

    buffer_fini(&row);
    return !has_connected && !view_eq(key, FED_ROLLBACK_ROW);
}

enum status fed_backlog_import(struct broker *b, const struct fed_backlog_piece *piece, unsigned long *refused)
{
    struct piece_import *import;
    enum status          st;

    if (!b->durable)
        return fed_backlog_piece_check(piece, refused) ? ST_OK : ST_CORRUPT;
    st = piece->state.len ? fed_rollback_note_import(b) : ST_OK;
    if (st != ST_OK)
        return st;
    import = mem_zalloc(sizeof(*import));
    durable_request_init(&import->request, (uint16_t)(piece->target.peer % b->durable->placement.shards), on_applied);
    awaited_init(&import->awaited, "federation queue");
    import->target = piece->target;
    import->first = piece->first;
    buffer_append_view(&import->state, piece->state);
    buffer_append_view(&import->records, piece->records);
    buffer_append_view(&import->payload, piece->payload);
    worker_call(b->workers[0], begin_import, import);
    if (!awaited_in_time(&import->awaited) && awaited_leave(&import->awaited))
        return ST_IN_DOUBT;
    st = import->status;
    if (st == ST_OK && piece->state.len == 0)
        *refused += (unsigned long)import->request.answer.value;
    import_free(import);
    return st == ST_EXISTS ? ST_OK : st; /* the records that follow count what is left out */
}
