/* handshake.c - see handshake.h. */
#include "bridge/devices/service/handshake.h"

constexpr uint32_t RECHECK_MS = 100;
constexpr uint32_t RETRY_MS = 1000;
constexpr uint32_t SLOW_STORE_MS = 1000;
constexpr uint32_t PAUSE_MS = 50;

/* In record_id.values. */
constexpr uint64_t NO_PART = 0;
constexpr uint64_t BAD_KEY = 1;

#define TO(state) (1u << HANDSHAKE_##state)
#define TO_BEGIN  (TO(SAVING) | TO(CHECKING) | TO(READING))

/* Every state may also move to IDLE. */
static const unsigned moves[HANDSHAKE_STATES] = {
    [HANDSHAKE_IDLE] = TO_BEGIN,
    [HANDSHAKE_SAVING] = TO_BEGIN,
    [HANDSHAKE_CHECKING] = TO(PAUSING) | TO(READING) | TO(SAVING) | TO(ACKNOWLEDGING),
    [HANDSHAKE_READING] = TO(PAUSING) | TO(CONFIRMING),
    [HANDSHAKE_PAUSING] = TO(CHECKING) | TO(READING) | TO(CONFIRMING),
    [HANDSHAKE_CONFIRMING] = TO(PAUSING) | TO(STORING) | TO(READING) | TO(SAVING) | TO(ACKNOWLEDGING),
    [HANDSHAKE_STORING] = TO(ACKNOWLEDGING) | TO(CHECKING),
    [HANDSHAKE_ACKNOWLEDGING] = TO(CLOSING),
    [HANDSHAKE_CLOSING] = 0,
};

/* ---- what the signals mean ---- */

static bool rises(const struct handshake *h, struct signal trigger)
{
    return h->settings.edge == EDGE_RISING || h->settings.resets_trigger ||
           (h->settings.edge == EDGE_AUTO && trigger.is_boolean);
}

static bool counts(const struct handshake *h, struct signal trigger)
{
    return trigger.is_whole && h->settings.edge == EDGE_AUTO && !h->settings.resets_trigger;
}

bool handshake_is_rising(const struct handshake *h)
{
    return rises(h, h->expected.trigger);
}

bool handshake_level(const struct handshake *h)
{
    return h->expected.trigger.is_high && !h->settings.resets_trigger;
}

static bool signals_agree(const struct handshake *h, struct signal a, struct signal b)
{
    return handshake_is_rising(h) ? a.is_high == b.is_high : a.hash == b.hash;
}

static bool is_as_expected(const struct handshake *h)
{
    return signals_agree(h, h->_polled.trigger, h->expected.trigger) &&
           signals_agree(h, h->_polled.acknowledge, h->expected.acknowledge);
}

static bool has_waiting_part(const struct handshake *h, struct handshake_signals s)
{
    if (!rises(h, s.trigger))
        return s.trigger.hash != s.acknowledge.hash;
    return s.trigger.is_high && (h->settings.resets_trigger || !s.acknowledge.is_high);
}

/* For struct record_id. */
static uint64_t trigger_hash(const struct handshake *h)
{
    return handshake_is_rising(h) ? h->expected.trigger.is_high : h->expected.trigger.hash;
}

/* ---- moves ---- */

[[maybe_unused]] static bool may_move(enum handshake_state from, enum handshake_state to)
{
    return (moves[from] | TO(IDLE)) & 1u << to;
}

[[maybe_unused]] static bool invariant_holds(const struct handshake *h)
{
    bool is_this_part = h->id.trigger == trigger_hash(h), is_saved = !h->id.is_unsaved;

    if (!h->settings.acknowledges)
        return !(1u << h->state & (TO(SAVING) | TO(CHECKING) | TO(ACKNOWLEDGING) | TO(CLOSING)));
    switch (h->state) {
    case HANDSHAKE_CHECKING: return is_saved;
    case HANDSHAKE_READING:
    case HANDSHAKE_CONFIRMING: return is_saved && has_waiting_part(h, h->expected);
    case HANDSHAKE_STORING: return is_this_part && has_waiting_part(h, h->expected);
    case HANDSHAKE_ACKNOWLEDGING: return is_this_part && is_saved && (h->is_stored || h->id.trigger == 0);
    case HANDSHAKE_CLOSING: return h->id.trigger == 0 && !h->is_recorded;
    default: return true;
    }
}

static void move(struct handshake *h, enum handshake_state next, uint64_t now_ms)
{
    bool is_routine_poll = next == HANDSHAKE_CHECKING && !h->is_failing && is_as_expected(h);

    assert(may_move(h->state, next));
    h->is_rereading = h->state == HANDSHAKE_PAUSING;
    if (!h->is_rereading && next != HANDSHAKE_PAUSING)
        h->_reread_end_ms = 0;
    if (1u << next & (TO(CHECKING) | TO(CONFIRMING) | TO(ACKNOWLEDGING))) {
        h->_asked_ms = now_ms;
        h->_falls_at_sight = h->settings.acknowledges ? h->_falls : h->_falls_at_sight;
    }
    if (!h->waiting_since_ms && next != HANDSHAKE_IDLE && !is_routine_poll)
        h->waiting_since_ms = now_ms;
    h->state = next;
    h->_state_ms = now_ms;
    assert(invariant_holds(h));
}

static const char *fail(struct handshake *h, const char *why, uint64_t now_ms)
{
    h->is_failing = true;
    h->_has_gap |= !h->settings.acknowledges && !counts(h, h->_polled.trigger);
    move(h, HANDSHAKE_IDLE, now_ms);
    return why;
}

/* False: the time for bad values is over. */
static bool pause_for_reread(struct handshake *h, uint64_t now_ms)
{
    if (!h->_reread_end_ms)
        h->_reread_end_ms = now_ms + HANDSHAKE_REREAD_MS;
    if (now_ms + PAUSE_MS >= h->_reread_end_ms)
        return false;
    h->_paused = h->state;
    move(h, HANDSHAKE_PAUSING, now_ms);
    return true;
}

/* A poll can miss a pulse, so the signals are read sooner while the polled ones are others. */
uint32_t handshake_delay_ms(const struct handshake *h)
{
    uint32_t period_ms = h->settings.period_ms;

    if (h->state == HANDSHAKE_PAUSING)
        return PAUSE_MS;
    if (!h->settings.acknowledges)
        return h->_has_news ? 0 : HANDSHAKE_NO_TIMER;
    if (h->_has_news && !is_as_expected(h))
        return 0;
    if (h->is_failing)
        return RETRY_MS;
    if (!is_as_expected(h))
        return min_u32(RECHECK_MS, period_ms);
    return h->settings.polls_itself ? period_ms - (uint32_t)(h->_state_ms % period_ms) : HANDSHAKE_NO_TIMER;
}

/* ---- accounting for parts ---- */

/* The PLC may have given up a part, or have taken a delayed acknowledgement for that of its next one. */
static bool is_late(const struct handshake *h, uint64_t now_ms)
{
    return h->settings.acknowledges && now_ms >= h->_hold_end_ms;
}

/* No part was waiting at `seen_ms`. A counter shows by itself what has passed. */
static void note_nothing_waits(struct handshake *h, uint64_t seen_ms, uint64_t now_ms)
{
    h->_has_gap |= is_late(h, now_ms) && !counts(h, h->expected.trigger);
    h->_hold_end_ms = seen_ms + h->settings.period_ms + HANDSHAKE_HOLD_MS;
}

static void succeed(struct handshake *h, uint64_t now_ms)
{
    h->is_failing = false;
    h->waiting_since_ms = 0;
    note_nothing_waits(h, h->_asked_ms, now_ms);
    move(h, HANDSHAKE_IDLE, now_ms);
}

/* A gap that no stored record has reported passes to the next. */
static void begin_next_id(struct handshake *h, uint64_t trigger, uint64_t values, bool values_identify)
{
    record_id_advance(&h->id, trigger, values_identify ? values : 0);
    h->id.values = values;
    h->marks = (struct record_marks){ .has_gap = h->marks.has_gap && !h->is_recorded };
    h->is_recorded = h->is_stored = h->_is_acknowledged = false;
}

static void set_count(struct handshake *h, struct signal counter)
{
    h->id.has_count = counts(h, counter);
    h->id.count = h->id.sent_count = h->_unsure_count = counter.number;
}

/* The ID on disk has the count before its part. The acknowledgement tells whether that part was stored too, unless the PLC
 * writes it when it gives up. Without any history, it may never have been written, so it counts only next to the trigger. */
static void restore_count(struct handshake *h, struct handshake_signals s)
{
    int64_t step = s.trigger.number - s.acknowledge.number;

    if (h->id.trigger == 0 ? step != 0 && step != 1 : h->id.trigger != s.acknowledge.hash || h->id.values == NO_PART)
        return;
    if (h->id.cleared_by == CLEARED_BY_PLC)
        h->_has_gap = true;
    else
        set_count(h, s.acknowledge);
}

static void mark_record(struct handshake *h, bool is_new, uint64_t now_ms)
{
    struct signal trigger = h->expected.trigger;
    int64_t       step = trigger.number - h->id.count;

    if (!counts(h, trigger)) {
        h->marks.has_gap |= is_late(h, now_ms);
    } else if (!h->id.has_count) {
        h->marks.has_gap = true;
    } else if (h->id.count < h->_unsure_count && h->_unsure_count < trigger.number) {
        h->marks.missed = (uint64_t)(trigger.number - h->_unsure_count) - 1;
        h->marks.has_gap = true;
    } else if (step > 0) {
        h->marks.missed = (uint64_t)step - 1;
    } else if (step < 0 || is_new) {
        h->marks.doubt = h->marks.doubt ? h->marks.doubt : "counter_stepped_back";
        h->marks.has_gap = true;
    }
}

static void take_gap(struct handshake *h)
{
    h->marks.has_gap |= h->_has_gap;
    h->_has_gap = false;
}

/* A counter or a text does. The values of any other trigger come again. */
static bool names_part(const struct handshake *h)
{
    return !handshake_is_rising(h) && !h->expected.trigger.is_boolean;
}

/* With the same trigger as the last part. A boolean trigger tells only while it is watched, and while a write cannot have ended the
 * part unseen. In doubt it is another part, because a duplicate is better than a loss. */
static bool is_same_part(const struct handshake *h, uint64_t values)
{
    bool has_bad_key = h->settings.has_key && (values == BAD_KEY || h->id.values == BAD_KEY);
    bool trigger_tells = h->_is_watched || names_part(h);

    if (h->id.values == NO_PART || has_bad_key)
        return trigger_tells;
    return values == h->id.values || (trigger_tells && !h->settings.has_key);
}

/* True: it has a new ID. */
static bool identify_part(struct handshake *h)
{
    uint64_t values = !h->settings.has_key ? h->_values : h->_key ? h->_key : BAD_KEY;
    bool     has_same_trigger = h->id.trigger == trigger_hash(h), is_new = !has_same_trigger || !is_same_part(h, values);

    if (is_new)
        begin_next_id(h, trigger_hash(h), values, h->settings.has_key || !names_part(h));
    h->marks.has_gap |= is_new && has_same_trigger;
    if (is_new && has_same_trigger && names_part(h))
        h->marks.doubt = "key_changed";
    if (values != h->id.values && values != BAD_KEY) {
        h->id.values = values;
        h->id.is_unsaved = true;
        h->is_stored = false;
    }
    h->_is_watched = true;
    return is_new;
}

/* ---- what follows each state ---- */

static void begin_reading(struct handshake *h, uint64_t now_ms)
{
    h->_falls_at_read = h->_falls_at_sight;
    move(h, HANDSHAKE_READING, now_ms);
}

/* The poll of a counter's next value saves the check. A polled rising edge could be that of the last part. */
static bool has_polled_next_count(const struct handshake *h)
{
    return !h->is_failing && counts(h, h->_polled.trigger) && counts(h, h->expected.trigger) &&
           !has_waiting_part(h, h->expected) && h->_polled.trigger.number == h->expected.trigger.number + 1;
}

static void begin_handshake(struct handshake *h, uint64_t now_ms)
{
    if (!h->settings.acknowledges) {
        h->expected.trigger = h->_polled.trigger;
        h->expected.trigger.is_high |= handshake_is_rising(h);
        begin_next_id(h, trigger_hash(h), NO_PART, false);
        take_gap(h);
        begin_reading(h, now_ms);
    } else if (h->id.is_unsaved) {
        move(h, HANDSHAKE_SAVING, now_ms);
    } else if (has_polled_next_count(h)) {
        h->expected.trigger = h->_polled.trigger;
        begin_reading(h, now_ms);
    } else {
        move(h, HANDSHAKE_CHECKING, now_ms);
    }
}

static bool plc_has_written_acknowledgement(const struct handshake *h, struct handshake_signals s)
{
    if (counts(h, s.trigger))
        return h->id.has_count && s.acknowledge.number > h->id.count && s.acknowledge.number <= s.trigger.number;
    return h->expected.acknowledge.is_high && !s.acknowledge.is_high;
}

/* A part is closed on disk before its acknowledgement is taken back, so the next one cannot get its ID. */
static void follow_signals(struct handshake *h, struct handshake_signals s, uint64_t now_ms)
{
    bool was_unrecorded = has_waiting_part(h, h->expected) && !(h->is_recorded && h->id.trigger == trigger_hash(h));
    bool has_ended = !has_waiting_part(h, s) || !signals_agree(h, s.trigger, h->expected.trigger);

    if (!counts(h, s.trigger))
        h->_has_gap |= was_unrecorded && has_ended;
    else if (!h->expected.trigger.hash)
        restore_count(h, s);
    if (plc_has_written_acknowledgement(h, s))
        h->id.cleared_by = CLEARED_BY_PLC;
    h->expected = s;
    if (has_waiting_part(h, s)) {
        begin_reading(h, now_ms);
    } else if (h->id.trigger != (handshake_is_rising(h) ? 0 : s.trigger.hash)) {
        h->id.has_count &= s.trigger.number >= h->id.count; /* the PLC has reset both signals */
        begin_next_id(h, handshake_is_rising(h) ? 0 : s.trigger.hash, NO_PART, false);
        move(h, HANDSHAKE_SAVING, now_ms);
    } else if (!s.trigger.is_high && !h->settings.resets_trigger && !signals_agree(h, s.trigger, s.acknowledge)) {
        move(h, HANDSHAKE_ACKNOWLEDGING, now_ms);
    } else {
        succeed(h, now_ms);
    }
}

static bool has_fallen(const struct handshake *h)
{
    return handshake_is_rising(h) && h->_falls != h->_falls_at_read;
}

static void confirm_unacknowledged(struct handshake *h, struct signal trigger, uint64_t now_ms)
{
    if (!trigger.hash)
        h->marks.doubt = "trigger_not_read";
    else if (!signals_agree(h, trigger, h->expected.trigger) || has_fallen(h))
        h->marks.doubt = "trigger_changed";
    mark_record(h, true, now_ms);
    h->id.is_unsaved = false; /* no part is repeated, so it is not kept */
    move(h, HANDSHAKE_STORING, now_ms);
}

static const char *after_signals(struct handshake *h, struct handshake_signals s, uint64_t now_ms)
{
    bool is_bad = !s.trigger.hash || (h->settings.acknowledges && !s.acknowledge.hash);

    if (is_bad && pause_for_reread(h, now_ms))
        return nullptr;
    if (!h->settings.acknowledges) {
        confirm_unacknowledged(h, s.trigger, now_ms);
    } else if (is_bad) {
        return fail(h, "its trigger or its acknowledgement has no good, single value", now_ms);
    } else if (h->state == HANDSHAKE_CONFIRMING && has_waiting_part(h, s) && !has_fallen(h) &&
               signals_agree(h, s.trigger, h->expected.trigger)) {
        bool is_new;

        h->expected = s;
        is_new = identify_part(h);
        if (!h->is_stored) {
            take_gap(h);
            mark_record(h, is_new, now_ms);
            h->id.sent_count = s.trigger.number;
        }
        move(h, HANDSHAKE_STORING, now_ms);
    } else {
        follow_signals(h, s, now_ms);
    }
    return nullptr;
}

static void after_values(struct handshake *h, const struct handshake_outcome *outcome, uint64_t now_ms)
{
    h->_values = outcome->values;
    h->_key = outcome->key;
    if (!outcome->may_recover || !pause_for_reread(h, now_ms))
        move(h, HANDSHAKE_CONFIRMING, now_ms);
}

/* During a long wait the PLC may have given up this part. The acknowledgement would then release the next one. */
static void after_store(struct handshake *h, uint64_t now_ms)
{
    if (!h->settings.acknowledges) {
        succeed(h, now_ms);
    } else if ((h->_has_news && now_ms - h->_state_ms > SLOW_STORE_MS) || (is_late(h, now_ms) && has_fallen(h))) {
        h->_has_news = false;
        move(h, HANDSHAKE_CHECKING, now_ms);
    } else {
        move(h, HANDSHAKE_ACKNOWLEDGING, now_ms);
    }
}

static const char *after_acknowledgement(struct handshake *h, uint64_t now_ms)
{
    bool was_rewritten = h->_is_acknowledged;

    h->expected.trigger.is_high = h->expected.acknowledge.is_high = handshake_level(h);
    h->_is_acknowledged = h->is_stored;
    if (h->id.trigger == 0 && h->id.cleared_by == CLEARED_BY_NOBODY)
        h->id.cleared_by = CLEARED_BY_BROKER;
    if (was_rewritten)
        return fail(h, "the tag of its acknowledgement does not keep the trigger's value", now_ms);
    if (handshake_is_rising(h) && h->id.trigger != 0) {
        begin_next_id(h, 0, NO_PART, false);
        move(h, HANDSHAKE_CLOSING, now_ms);
    } else {
        succeed(h, now_ms);
    }
    return nullptr;
}

/* What holds even if another part of the state's work has failed. */
static void note_effects(struct handshake *h, const struct handshake_outcome *outcome)
{
    h->id.is_unsaved &= !outcome->is_saved;
    if (outcome->is_stored) {
        h->is_recorded = h->is_stored = true;
        set_count(h, h->expected.trigger);
    }
    if (h->state == HANDSHAKE_IDLE || h->state == HANDSHAKE_SAVING)
        h->_has_news = false;
    if (h->state == HANDSHAKE_ACKNOWLEDGING) { /* it is not high until the PLC has confirmed the write */
        h->expected.acknowledge = (struct signal){ .hash = h->expected.trigger.hash, .is_boolean = h->expected.acknowledge.is_boolean };
        h->is_stored &= !outcome->is_unknown; /* the next part may look the same */
        h->_is_watched &= !outcome->is_unknown || h->id.cleared_by == CLEARED_BY_BROKER;
    } else if (outcome->failure && !(1u << h->state & (TO(SAVING) | TO(STORING)))) {
        h->_is_watched = false;
    }
}

const char *handshake_advance(struct handshake *h, const struct handshake_outcome *outcome, uint64_t now_ms)
{
    note_effects(h, outcome);
    if (outcome->failure)
        return fail(h, outcome->failure, now_ms);
    switch (h->state) {
    case HANDSHAKE_IDLE:
    case HANDSHAKE_SAVING: begin_handshake(h, now_ms); break;
    case HANDSHAKE_CHECKING:
    case HANDSHAKE_CONFIRMING: return after_signals(h, outcome->signals, now_ms);
    case HANDSHAKE_READING: after_values(h, outcome, now_ms); break;
    case HANDSHAKE_PAUSING: move(h, h->_paused, now_ms); break;
    case HANDSHAKE_STORING: after_store(h, now_ms); break;
    case HANDSHAKE_ACKNOWLEDGING: return after_acknowledgement(h, now_ms);
    case HANDSHAKE_CLOSING: succeed(h, now_ms); break;
    case HANDSHAKE_STATES: unreachable();
    }
    return nullptr;
}

/* ---- polls ---- */

/* The first value is no edge, because its part may be long gone. */
bool handshake_is_edge(const struct handshake *h, struct signal trigger)
{
    struct signal before = h->_polled.trigger;

    if (!before.hash || !trigger.hash)
        return false;
    return rises(h, trigger) ? trigger.is_high && !before.is_high : trigger.hash != before.hash;
}

static void note_unacknowledged_trigger(struct handshake *h, struct signal now, bool has_gap)
{
    bool is_edge = handshake_is_edge(h, now);

    if (!h->_polled.trigger.hash)
        set_count(h, now);
    if (now.hash)
        h->_polled.trigger = now;
    if (is_edge)
        h->_falls_at_sight = h->_falls;
    h->_has_gap |= (has_gap || !now.hash || (is_edge && h->_has_news)) && !counts(h, h->_polled.trigger);
    h->_has_news |= is_edge;
}

bool handshake_note_poll(struct handshake *h, struct handshake_signals polled, bool is_trigger, bool has_gap,
                         uint64_t now_ms)
{
    bool is_idle = h->state == HANDSHAKE_IDLE;

    h->_falls += is_trigger && polled.trigger.hash && !polled.trigger.is_high;
    if (!h->settings.acknowledges) {
        note_unacknowledged_trigger(h, polled.trigger, has_gap);
        return is_idle && h->_has_news;
    }
    if (is_trigger && (has_gap || !polled.trigger.hash || !signals_agree(h, polled.trigger, h->expected.trigger)))
        h->_is_watched = false;
    h->_has_news |= has_gap || polled.trigger.hash != h->_polled.trigger.hash ||
                    polled.acknowledge.hash != h->_polled.acknowledge.hash;
    h->_polled = polled;
    if (is_idle && is_trigger && polled.trigger.hash && h->_hold_end_ms && !h->is_failing && is_as_expected(h))
        note_nothing_waits(h, now_ms, now_ms);
    return is_idle && h->_has_news && (h->is_failing || !is_as_expected(h));
}

void handshake_init(struct handshake *h, struct handshake_settings settings, struct record_id id,
                    struct handshake_signals polled)
{
    *h = (struct handshake){ .settings = settings, .id = id, ._polled = polled, ._unsure_count = id.sent_count, ._has_gap = !settings.acknowledges };
    if (!settings.acknowledges)
        set_count(h, polled.trigger);
}
