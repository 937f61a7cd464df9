/* unit.c - one device on a bus: its jobs, and what their outcomes mean. See bus_parts.h. */
#include <stdio.h>
#include <stdlib.h>

#include "bridge/devices/modbus/bus_parts.h"
#include "broker/lib/base/backoff.h"
#include "broker/lib/base/mem.h"

enum { MERGE_AFTER_MS = 600000 };
#define NO_WITNESS UINT32_MAX

#define EACH_BLOCK(b, u)                                                                                              \
    for (struct block *b = NODE_OWNER((u)->plan.blocks.head.next, struct block, link);                                \
         &(b)->link != &(u)->plan.blocks.head; (b) = NODE_OWNER((b)->link.next, struct block, link))

void unit_init(struct unit *u, struct device *d, uint64_t now_ms)
{
    u->device = d;
    u->settings = device_settings(d);
    u->witness = NO_WITNESS;
    u->cycle = 1;
    plan_init(&u->plan, u->settings, now_ms);
}

static void finish_request(struct unit *u, enum command_result result, const char *detail)
{
    if (u->request_is_sent && u->request->kind == REQUEST_WRITE)
        u->request->failed_write = u->request->written;
    request_finish(u->request, result, detail);
    u->request = NULL;
    if (u->unread.tags)
        plan_fini(&u->unread);
    u->unread.tags = NULL;
    u->request_is_sent = false;
}

static void give_up_request(struct unit *u, const char *why)
{
    finish_request(u, u->request_is_sent && u->request->kind == REQUEST_WRITE ? COMMAND_UNKNOWN : COMMAND_OFFLINE, why);
}

void unit_fini(struct unit *u)
{
    if (u->request)
        give_up_request(u, "the device was stopped");
    plan_fini(&u->plan);
}

/* ---- cycles ---- */

static void commit(struct unit *u)
{
    (void)device_commit(u->device);
    u->cycle++;
    u->cycle_began_ms = 0;
}

static void join_cycle(struct unit *u, struct block *b, uint64_t now_ms)
{
    if (b->cycle == u->cycle)
        commit(u);
    b->cycle = u->cycle;
    if (!u->cycle_began_ms)
        u->cycle_began_ms = now_ms;
}

void unit_end_cycle(struct unit *u, bool awaits_poll)
{
    if (!u->cycle_began_ms)
        return;
    if (u->settings->batch && u->state == UNIT_ONLINE) {
        if (awaits_poll)
            return;
        EACH_BLOCK(b, u)
        {
            if (!b->is_silent && !b->is_busy && b->cycle != u->cycle && b->due_ms <= u->cycle_began_ms)
                return;
        }
    }
    commit(u);
}

static void report_block(struct unit *u, const struct block *b, void (*report)(struct device *d, uint32_t tag))
{
    for (uint32_t i = b->first; i < b->first + b->count; i++)
        report(u->device, u->plan.tags[i].tag);
}

/* ---- the next job ---- */

/* Polls that are under way belong to the old plan, so they are sent again. */
static void change_tags(struct unit *u, uint64_t now_ms)
{
    size_t    size = u->request->tag_count * sizeof(uint32_t);
    uint32_t *old_indexes = memcpy(mem_alloc(size + 1), u->request->old_indexes, size);

    bus_forget_jobs(u);
    commit(u);
    request_finish_change(u->device, u->request);
    plan_change(&u->plan, u->settings, old_indexes, now_ms);
    free(old_indexes);
    u->request = NULL;
    u->job_count = 0;
    u->is_probing = false;
    u->witness = NO_WITNESS;
    u->suspect = NULL;
    if (u->state == UNIT_SUSPECT)
        u->state = UNIT_ONLINE;
}

static void take_request(struct unit *u, uint64_t now_ms)
{
    while (!u->request && (u->request = device_next_request(u->device)) != NULL) {
        if (u->request->kind == REQUEST_CHANGE)
            change_tags(u, now_ms);
        else if (u->state == UNIT_OFFLINE)
            finish_request(u, COMMAND_OFFLINE, "the device does not answer");
        else if (u->request->kind == REQUEST_READ && u->request->tag_count == 0)
            finish_request(u, COMMAND_OK, NULL);
    }
}

static bool next_poll(struct unit *u, uint64_t doubtful_from_ms, struct job *out)
{
    out->due_ms = UINT64_MAX;
    EACH_BLOCK(b, u)
    {
        uint64_t due_ms = b->is_silent ? max_u64(b->due_ms, doubtful_from_ms) : b->due_ms;

        if (!b->is_busy && due_ms < out->due_ms)
            *out = (struct job){ .kind = JOB_POLL, .block = b, .due_ms = due_ms, .is_doubtful = b->is_silent };
    }
    return out->due_ms != UINT64_MAX;
}

static bool is_out_of_step(const struct unit *u)
{
    return u->sync && u->sync->state != RTU_IN_STEP;
}

static bool can_send_marker(const struct unit *u, struct modbus_range *marker)
{
    return u->sync->state == RTU_NEEDS_MARKER && rtu_sync_choose_marker(u->sync, &u->plan, marker);
}

/* A read goes between two RTU writes, so that a repeated answer to the first cannot decide the second. */
static enum job_kind kind_for_request(const struct unit *u)
{
    return u->sync && u->sync->has_written && u->request->kind == REQUEST_WRITE ? JOB_PROBE : JOB_REQUEST;
}

bool unit_next_job(struct unit *u, uint64_t now_ms, bool may_poll, uint64_t doubtful_from_ms, struct job *out)
{
    bool is_offline = u->state == UNIT_OFFLINE;
    bool may_echo = u->sync != NULL;
    struct modbus_range marker;

    take_request(u, now_ms);
    if (u->merge_ms && now_ms >= u->merge_ms && u->job_count == 0 && u->state == UNIT_ONLINE) {
        plan_merge(&u->plan);
        u->merge_ms = 0;
    }
    if (is_offline || u->state == UNIT_SUSPECT || (u->state == UNIT_NEW && u->plan.tag_count == 0)) {
        *out = (struct job){ .kind = JOB_PROBE, .is_doubtful = is_offline };
        out->due_ms = is_offline ? max_u64(u->probe_ms, doubtful_from_ms) : 0;
        if (u->is_probing)
            return false;
    } else if (is_out_of_step(u)) {
        *out = (struct job){ .kind = can_send_marker(u, &marker) ? JOB_MARKER : JOB_PROBE, .due_ms = u->tried_ms };
        if (out->kind == JOB_MARKER)
            modbus_encode_read(marker, &out->pdu);
    } else if (u->request && !u->request_is_sent && (u->state != UNIT_NEW || !may_echo)) {
        /* Requests go first, but take turns with the polls that are due. On a serial line, a read must have shown
         * whether the line echoes. */
        if (!u->has_served || !may_poll || !next_poll(u, UINT64_MAX, out) || out->due_ms > now_ms)
            *out = (struct job){ .kind = kind_for_request(u) };
    } else if (!may_poll || !next_poll(u, doubtful_from_ms, out)) {
        return false;
    }
    out->due_ms = max_u64(out->due_ms, u->quiet_until_ms);
    out->unit = u;
    return true;
}

static void begin_poll(struct unit *u, struct job *j, uint64_t now_ms)
{
    struct block *b = j->block;
    uint64_t      missed = (now_ms - b->due_ms) / b->period_ms;

    if (missed > 0 && !b->is_silent && u->state == UNIT_ONLINE && b->cycle > 0)
        report_block(u, b, device_missed_period);
    j->due_ms = b->due_ms + missed * b->period_ms;
    b->due_ms = j->due_ms + b->period_ms;
    b->is_busy = true;
    modbus_encode_read(b->range, &j->pdu);
}

/* The witness, unless it is the suspect itself. An offline unit's tags also take turns, since the witness may be silent. */
static uint32_t choose_probe(struct unit *u)
{
    const struct block *b = u->suspect;
    uint32_t            count = max_u32(u->plan.tag_count, 1);
    bool                has_witness = u->witness != NO_WITNESS;

    if (u->state != UNIT_SUSPECT) {
        u->probe_count++;
        if (has_witness && u->state == UNIT_ONLINE)
            return u->witness;
        return !has_witness ? u->probe_count % count : u->probe_count % 4 ? u->witness : u->probe_count / 4 % count;
    }
    if (has_witness && (u->witness - b->first >= b->count || plan_can_split(&u->plan, b)))
        return u->witness;
    EACH_BLOCK(other, u)
    {
        if (other != b && !other->is_silent && !other->is_busy)
            return other->first;
    }
    return b->first + b->count - 1;
}

static enum command_result encode_write(const struct unit *u, uint32_t position, struct modbus_pdu *out)
{
    const struct tag_write *w = &u->request->writes[position];
    const struct tag       *t = &u->settings->tags[w->tag];
    struct modbus_point     point;
    struct buffer           why = { 0 };
    const char             *key;
    bool                    is_valid = modbus_point_of(t, &point, &key, &why);

    buffer_fini(&why);
    return is_valid ? modbus_encode_write(t, &point, w->value, w->rounding, out) : COMMAND_INVALID;
}

/* A device may take function 16 only for the registers of one value. */
static bool may_share_request(const struct unit *u, uint32_t position)
{
    return u->settings->tags[u->request->writes[position].tag].write_function == MODBUS_WRITE_16;
}

static enum command_result encode_next_writes(struct unit *u, struct modbus_pdu *out)
{
    struct request   *r = u->request;
    uint32_t          end = r->written + (may_share_request(u, r->written) ? request_batch_limit(r) : 1), i;
    struct modbus_pdu next;

    for (i = 0; r->written == 0 && i < r->write_count; i++) {
        enum command_result result = encode_write(u, i, &next);

        if (result != COMMAND_OK) {
            r->failed_write = i;
            return result;
        }
    }
    if (encode_write(u, r->written, out) != COMMAND_OK)
        return COMMAND_INVALID;
    for (i = r->written + 1; i < end && may_share_request(u, i); i++) {
        if (encode_write(u, i, &next) != COMMAND_OK || !modbus_join_writes(out, &next))
            break;
    }
    u->batch_size = i - r->written;
    return COMMAND_OK;
}

static enum command_result encode_next_read(struct unit *u, struct job *j)
{
    if (!u->unread.tags)
        plan_init_read(&u->unread, &u->plan, u->request->tags, u->request->tag_count);
    if (u->unread.tag_count < u->request->tag_count)
        return COMMAND_INVALID;
    j->block = NODE_OWNER(list_first(&u->unread.blocks), struct block, link);
    modbus_encode_read(j->block->range, &j->pdu);
    return COMMAND_OK;
}

static bool begin_request(struct unit *u, struct job *j)
{
    enum command_result result = COMMAND_EXPIRED;

    if (!request_has_expired(u->request))
        result = u->request->kind == REQUEST_WRITE ? encode_next_writes(u, &j->pdu) : encode_next_read(u, j);
    u->request_is_sent = result == COMMAND_OK;
    if (result != COMMAND_OK)
        finish_request(u, result,
                       result == COMMAND_EXPIRED ? "the line was busy until the request had expired"
                                                 : "the value does not fit the tag's type");
    return result == COMMAND_OK;
}

bool unit_begin_job(struct unit *u, struct job *j, uint64_t now_ms)
{
    if (j->kind == JOB_REQUEST && !begin_request(u, j))
        return false;
    if (j->kind == JOB_POLL)
        begin_poll(u, j, now_ms);
    if (j->kind == JOB_PROBE) {
        j->probed = choose_probe(u);
        u->is_probing = true;
        u->tried_ms = now_ms;
        modbus_encode_read(u->plan.tag_count ? u->plan.tags[j->probed].point.range : (struct modbus_range){ .count = 1 },
                           &j->pdu);
    }
    u->has_served = j->kind == JOB_REQUEST;
    u->job_count++;
    return true;
}

/* ---- outcomes ---- */

static void end_job(struct unit *u, const struct job *j)
{
    u->job_count--;
    if (j->kind == JOB_POLL)
        j->block->is_busy = false;
    if (j->kind == JOB_PROBE)
        u->is_probing = false;
}

void unit_go_offline(struct unit *u, const char *why, uint64_t now_ms)
{
    bool was_offline = u->state == UNIT_OFFLINE;

    u->pause_ms = backoff_next_ms(was_offline ? u->pause_ms : 0, DEVICE_RETRY_FIRST_MS, DEVICE_RETRY_MAX_MS);
    u->probe_ms = (was_offline ? u->tried_ms : now_ms) + u->pause_ms;
    u->state = UNIT_OFFLINE;
    u->suspect = NULL;
    if (u->request && !u->request_is_sent)
        give_up_request(u, why);
    device_offline(u->device, "no_answer", why);
    commit(u);
}

static void fail_block(struct unit *u, struct block *b, const char *reason, uint64_t now_ms)
{
    join_cycle(u, b, now_ms);
    for (uint32_t i = b->first; i < b->first + b->count; i++) {
        u->plan.tags[i].is_failing = true;
        device_reading(u->device, u->plan.tags[i].tag, &(struct reading){ .quality = QUALITY_BAD, .reason = reason });
    }
}

/* Neither half counts as late before it has been read. */
static void split_block(struct unit *u, struct block *b, uint64_t due_ms, uint64_t now_ms)
{
    b->due_ms = due_ms;
    b->cycle = 0;
    plan_split(&u->plan, b);
    u->merge_ms = now_ms + MERGE_AFTER_MS;
}

/* The unit answers, but not this block. */
static void blame_block(struct unit *u, struct block *b, uint64_t now_ms)
{
    b->due_ms = now_ms;
    if (plan_blame_holes(&u->plan, b))
        return;
    if (plan_can_split(&u->plan, b)) {
        split_block(u, b, now_ms, now_ms);
        return;
    }
    b->due_ms = now_ms + (b->is_silent ? DEVICE_RETRY_MAX_MS : 0);
    b->is_silent = true;
    fail_block(u, b, "no_answer", now_ms);
}

static const char *reason_of(unsigned exception)
{
    return exception == MODBUS_ILLEGAL_ADDRESS ? "illegal_address"
           : exception == MODBUS_MALFORMED     ? "malformed_answer"
                                               : "device_exception";
}

/* It may concern only some of the addresses. */
static bool is_local(unsigned exception)
{
    return exception != MODBUS_ILLEGAL_FUNCTION && exception != MODBUS_ACKNOWLEDGE && exception != MODBUS_BUSY;
}

static void take_poll(struct unit *u, const struct job *j, unsigned exception, struct view data, uint64_t now_ms)
{
    struct block *b = j->block;
    char          text[MODBUS_STRING_MAX];

    b->is_silent = false;
    u->witness = b->first;
    if (exception && is_local(exception) && plan_can_split(&u->plan, b)) {
        split_block(u, b, j->due_ms, now_ms);
        return;
    }
    if (exception) {
        fail_block(u, b, reason_of(exception), now_ms);
        return;
    }
    join_cycle(u, b, now_ms);
    plan_note_read(&u->plan, b);
    for (struct planned_tag *t = u->plan.tags + b->first; t < u->plan.tags + b->first + b->count; t++) {
        struct reading r = modbus_decode(&u->settings->tags[t->tag], &t->point, b->range.address, data, text);

        if (t->is_failing && !u->merge_ms)
            u->merge_ms = now_ms + MERGE_AFTER_MS;
        t->is_failing = false;
        device_reading(u->device, t->tag, &r);
    }
}

static void take_write(struct unit *u, unsigned exception)
{
    char detail[64];

    (void)snprintf(detail, sizeof(detail), "the device answered with exception %u", exception);
    if (exception == MODBUS_MALFORMED) {
        finish_request(u, COMMAND_UNKNOWN, "the answer does not fit the request");
    } else if (exception != 0) {
        finish_request(u, exception == MODBUS_ACKNOWLEDGE ? COMMAND_UNKNOWN : COMMAND_FAILED, detail);
    } else {
        u->request_is_sent = false;
        u->request->written += u->batch_size;
        if (u->request->written == u->request->write_count)
            finish_request(u, COMMAND_OK, NULL);
    }
}

/* `failure` is the reason of all its readings, or null. */
static void finish_read_block(struct unit *u, struct block *b, const char *failure, struct view data)
{
    char text[MODBUS_STRING_MAX];

    for (const struct planned_tag *t = u->unread.tags + b->first; t < u->unread.tags + b->first + b->count; t++) {
        struct reading r = failure ? reading_bad(failure)
                                   : modbus_decode(&u->request->tags[t->tag], &t->point, b->range.address, data, text);

        request_add_reading(u->request, t->tag, &r);
    }
    list_remove(&b->link);
    free(b);
    if (list_empty(&u->unread.blocks))
        finish_request(u, COMMAND_OK, NULL);
}

/* A failure that one tag may have caused divides the block, so that it spoils no other. */
static void take_read(struct unit *u, struct block *b, const char *failure, bool may_be_local, struct view data)
{
    u->request_is_sent = false;
    if (failure && may_be_local && plan_can_split(&u->unread, b))
        plan_split(&u->unread, b);
    else
        finish_read_block(u, b, failure, data);
}

/* True: the suspect's request was lost in the gateway's queue. */
static bool come_back(struct unit *u, const struct job *j, uint64_t now_ms)
{
    struct block *suspect = u->suspect;
    bool          was_offline = u->state == UNIT_OFFLINE;

    u->state = UNIT_ONLINE;
    u->suspect = NULL;
    device_online(u->device);
    EACH_BLOCK(b, u)
    {
        if (was_offline && !b->is_busy) {
            b->due_ms = now_ms;
            b->is_silent = false;
        }
    }
    if (!suspect || suspect == j->block)
        return false;
    if (u->suspect_was_queued)
        suspect->due_ms = now_ms;
    else
        blame_block(u, suspect, now_ms);
    return u->suspect_was_queued;
}

bool unit_take_answer(struct unit *u, const struct job *j, unsigned exception, struct view data, uint64_t now_ms)
{
    bool loses_requests = u->state != UNIT_ONLINE && come_back(u, j, now_ms);
    struct modbus_range marker;

    end_job(u, j);
    if (is_out_of_step(u) && !can_send_marker(u, &marker)) {
        rtu_sync_rely_on_silence(u->sync);
        u->quiet_until_ms = now_ms + u->settings->timeout_ms;
    }
    u->last_answered = max_u64(u->last_answered, j->number);
    if (j->kind == JOB_POLL && exception == MODBUS_BUSY && j->was_queued) {
        j->block->due_ms = j->due_ms;
        return true;
    }
    if (j->kind == JOB_POLL)
        take_poll(u, j, exception, data, now_ms);
    else if (j->kind == JOB_PROBE && u->plan.tag_count > 0)
        u->witness = j->probed;
    else if (j->kind == JOB_REQUEST && u->request->kind == REQUEST_WRITE)
        take_write(u, exception);
    else if (j->kind == JOB_REQUEST)
        take_read(u, j->block, exception ? reason_of(exception) : NULL, is_local(exception), data);
    return loses_requests;
}

/* Whether a probe could read something else that is expected to be answered. */
static bool has_alternative(struct unit *u, const struct block *b)
{
    EACH_BLOCK(other, u)
    {
        if (other != b && !other->is_silent)
            return true;
    }
    return plan_can_split(&u->plan, b);
}

static void miss_poll(struct unit *u, const struct job *j, const char *why, uint64_t now_ms)
{
    struct block *b = j->block;
    bool          was_queued = j->was_queued && !j->is_passed;

    report_block(u, b, device_gap);
    if (u->state == UNIT_SUSPECT || u->state == UNIT_OFFLINE)
        return;
    if (u->last_answered > j->number || (b->is_silent && has_alternative(u, b))) {
        blame_block(u, b, now_ms);
    } else if (was_queued || has_alternative(u, b)) {
        u->state = UNIT_SUSPECT;
        u->suspect = b;
        u->suspect_was_queued = was_queued;
    } else {
        unit_go_offline(u, why, now_ms);
    }
}

void unit_miss_answer(struct unit *u, const struct job *j, const char *why, uint64_t now_ms)
{
    end_job(u, j);
    if (j->kind == JOB_POLL)
        miss_poll(u, j, why, now_ms);
    else if (j->kind == JOB_PROBE && (u->state != UNIT_ONLINE || u->sync))
        unit_go_offline(u, why, now_ms);
    else if (j->kind == JOB_REQUEST && u->request->kind == REQUEST_READ && u->state != UNIT_OFFLINE)
        take_read(u, j->block, "no_answer", true, VIEW(""));
    else if (j->kind == JOB_REQUEST)
        give_up_request(u, why);
}

void unit_repeat_job(struct unit *u, const struct job *j, const char *why)
{
    end_job(u, j);
    if (j->kind == JOB_POLL)
        j->block->due_ms = j->due_ms;
    else if (j->kind == JOB_REQUEST && (u->request->kind == REQUEST_WRITE || u->state == UNIT_OFFLINE))
        give_up_request(u, why);
    else if (j->kind == JOB_REQUEST)
        u->request_is_sent = false;
}
