/* rtu_sync.c - see rtu_sync.h. */
#include "bridge/devices/modbus/rtu_sync.h"

static bool is_shape_unanswered(const struct rtu_sync *s, struct modbus_range read)
{
    size_t size = modbus_data_size(read);

    assert(read.table < RTU_READ_FUNCTIONS && size / 64 < RTU_SIZE_WORDS);
    return s->_unanswered[read.table][size / 64] >> size % 64 & 1;
}

static bool is_function_unanswered(const struct rtu_sync *s, struct modbus_range read)
{
    for (size_t i = 0; i < RTU_SIZE_WORDS; i++) {
        if (s->_unanswered[read.table][i])
            return true;
    }
    return false;
}

static void add_unanswered(struct rtu_sync *s, struct modbus_range read)
{
    size_t size = modbus_data_size(read);

    assert(read.table < RTU_READ_FUNCTIONS && size / 64 < RTU_SIZE_WORDS);
    s->_unanswered[read.table][size / 64] |= UINT64_C(1) << size % 64;
}

static void return_to_step(struct rtu_sync *s)
{
    memset(s->_unanswered, 0, sizeof(s->_unanswered));
    s->state = RTU_IN_STEP;
    s->_was_in_step = true;
    s->_skips_markers = false;
}

void rtu_sync_note_unanswered(struct rtu_sync *s, const struct modbus_pdu *request)
{
    struct modbus_range read;

    if (modbus_range_of_read(request, &read))
        add_unanswered(s, read);
    s->_skips_markers |= !s->_was_in_step && s->state == RTU_NEEDS_MARKER;
    s->state = s->state == RTU_IN_STEP ? RTU_NEEDS_MARKER : RTU_NEEDS_ANSWER;
}

void rtu_sync_note_answer(struct rtu_sync *s, const struct modbus_pdu *request, struct view answer, bool was_resent)
{
    struct modbus_range read;
    struct view         data;
    bool                may_be_another = was_resent || !s->_has_answered;

    s->_has_answered = true;
    s->has_written = !modbus_range_of_read(request, &read);
    if (s->state == RTU_IN_STEP || s->has_written)
        return;
    /* An exception has no length to go by. */
    may_be_another |=
        modbus_check_answer(request, answer, &data) ? is_function_unanswered(s, read) : is_shape_unanswered(s, read);
    if (may_be_another) {
        add_unanswered(s, read);
        s->state = RTU_NEEDS_MARKER;
        return;
    }
    s->_good_marker = read;
    return_to_step(s);
}

static bool try_marker(const struct rtu_sync *s, struct modbus_range read, struct modbus_range *out)
{
    if (read.count == 0 || read.address + read.count > UINT16_MAX + 1 || is_shape_unanswered(s, read))
        return false;
    *out = read;
    return true;
}

/* The exception of a unit that lacks a table serves as well as a value. */
static bool choose_unplanned_marker(const struct rtu_sync *s, struct modbus_range near, struct modbus_range *out)
{
    for (unsigned i = 0; i < RTU_READ_FUNCTIONS; i++) {
        if (try_marker(s, (struct modbus_range){ near.address, 1, (uint8_t)(near.table ^ i) }, out))
            return true;
    }
    near.count = near.table >= MODBUS_COIL ? 9 : 2;
    return try_marker(s, near, out);
}

bool rtu_sync_choose_marker(const struct rtu_sync *s, const struct plan *p, struct modbus_range *out)
{
    struct modbus_range near = { 0 };

    if (s->_skips_markers)
        return false;
    LIST_FOREACH(n, &p->blocks) {
        const struct block *b = NODE_OWNER(n, struct block, link);

        if ((s->_was_in_step && !b->was_answered) || p->tags[b->first].is_failing)
            continue;
        near = p->tags[b->first].point.range;
        if (try_marker(s, near, out) || try_marker(s, b->range, out))
            return true;
    }
    if (near.count == 0 && p->tag_count > 0)
        near = p->tags[0].point.range;
    return try_marker(s, s->_good_marker, out) || (!s->_ignores_markers && choose_unplanned_marker(s, near, out));
}

void rtu_sync_rely_on_silence(struct rtu_sync *s)
{
    assert(s->state == RTU_NEEDS_MARKER);
    s->_ignores_markers = s->_was_in_step && s->_good_marker.count == 0;
    return_to_step(s);
}
