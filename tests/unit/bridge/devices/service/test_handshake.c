/* test_handshake.c - the handshake against simulated PLCs, lines and disks. Every part must be accounted for. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "bridge/devices/service/handshake.h"

enum { TICK_MS = 10, PERIOD_MS = 100, GIVE_UP_MS = 2000, PULSE_MS = 300, PARTS = 150, RECORDS_MAX = 2000, SEEDS = 12 };

/* As in tests/support/devices/station.py. The last three: the PLC echoes a counter that it gives up; no acknowledgement. */
enum kind { COUNTER, LEVEL, SELF, RESET, WITHDRAWING_COUNTER, FREE_COUNTER, PULSE, KINDS };
enum phase { LOADING, WAITING, ENDING };

struct plc {
    enum phase phase;
    uint64_t   until_ms;
    int        part; /* the last that was offered; its serial number */
    int        trigger, acknowledge, serial, torque;
    int        reset_before; /* the part that follows the last reset of the counter */
};

struct stored {
    struct record_id    id;
    struct record_marks marks;
    int                 part, serial, torque; /* the values are -1 if they are bad */
    int                 reset_before;
    unsigned            crashes;
    bool                is_id_saved;
};

struct world {
    enum kind kind;
    bool      has_key, has_live_value, has_faults;
    uint64_t  seed, dice, now_ms;

    struct plc plc;
    uint64_t   line_down_until_ms, broker_down_until_ms;
    bool       polls_have_gap;

    struct handshake         h;
    struct handshake_outcome outcome;
    uint64_t                 due_ms[3]; /* two effects of the present state, and its end */
    int                      edge_part, part, serial, torque;
    bool                     is_broken_sensor, had_bad_value[PARTS + 1];
    unsigned                 crashes, pauses;

    struct record_id disk;
    struct stored    stream[RECORDS_MAX];
    size_t           count;
};

static struct world w;

#define CHECK(condition)                                                                                               \
    do {                                                                                                               \
        if (!(condition))                                                                                              \
            fail_msg("kind %d, key %d, live %d, seed %d, record %d: %s", w.kind, w.has_key, w.has_live_value,          \
                     (int)w.seed, (int)(r - w.stream), #condition);                                                    \
    } while (0)

static unsigned roll(unsigned sides)
{
    w.dice = w.dice * UINT64_C(6364136223846793005) + UINT64_C(1442695040888963407);
    return (unsigned)(w.dice >> 33) % sides;
}

static bool fault(unsigned one_in)
{
    return w.has_faults && w.plc.part > 8 && w.plc.part < PARTS - 15 && roll(one_in) == 0;
}

static bool has_counter(void)
{
    return w.kind == COUNTER || w.kind == WITHDRAWING_COUNTER || w.kind == FREE_COUNTER;
}

static bool acknowledges(void)
{
    return w.kind < FREE_COUNTER;
}

static int torque_of(int serial)
{
    return 500 + 7 * serial;
}

/* ---- the PLC ---- */

static void begin_phase(enum phase phase, unsigned lasts_ms)
{
    w.plc.phase = phase;
    w.plc.until_ms = w.now_ms + lasts_ms;
}

/* It changes the values as soon as its trigger no longer offers them. */
static void end_part(bool keeps_values)
{
    struct plc *p = &w.plc;

    if (!keeps_values) {
        p->serial = p->part + 1;
        p->torque = 0;
    }
    p->trigger = has_counter() ? p->trigger : 0;
    if (has_counter() && p->trigger > 30 && fault(10)) {
        p->acknowledge = roll(2) ? 0 : p->acknowledge;
        p->trigger = p->serial = p->torque = 0;
        p->reset_before = p->part + 1;
    }
    begin_phase(w.kind == LEVEL ? ENDING : LOADING, w.kind == LEVEL ? GIVE_UP_MS : PULSE_MS + roll(1000));
}

static void run_plc(void)
{
    struct plc *p = &w.plc;
    bool        is_due = w.now_ms >= p->until_ms;
    bool        is_acknowledged = has_counter()     ? p->acknowledge == p->trigger
                                  : w.kind == RESET ? !p->trigger
                                                    : p->acknowledge;

    if (p->phase == LOADING && is_due && p->part < PARTS) {
        p->serial = ++p->part;
        p->torque = torque_of(p->serial);
        p->trigger = has_counter() ? p->trigger + 1 : 1;
        begin_phase(WAITING, acknowledges() ? GIVE_UP_MS : PULSE_MS);
    } else if (p->phase == WAITING && (is_due || (acknowledges() && is_acknowledged))) {
        if (w.kind == SELF || w.kind == WITHDRAWING_COUNTER)
            p->acknowledge = w.kind == SELF ? 0 : p->trigger;
        end_part(has_counter() && p->acknowledge != p->trigger);
    } else if (p->phase == ENDING && (is_due || !p->acknowledge)) {
        begin_phase(LOADING, PULSE_MS + roll(1000));
    }
}

static struct signal signal_of(int value)
{
    return (struct signal){ .hash = 2 * (uint64_t)value + 3, .number = value, .is_whole = has_counter(), .is_boolean = !has_counter(), .is_high = value != 0 };
}

static struct handshake_signals read_signals(void)
{
    if (fault(25))
        return (struct handshake_signals){ 0 };
    return (struct handshake_signals){ signal_of(w.plc.trigger), signal_of(w.kind == RESET ? w.plc.trigger : w.plc.acknowledge) };
}

static int read_value(int value)
{
    return fault(8) ? -1 : value;
}

/* ---- the broker, in place of records.c ---- */

static bool uses_line(void)
{
    enum handshake_state s = w.h.state;

    return s == HANDSHAKE_CHECKING || s == HANDSHAKE_READING || s == HANDSHAKE_CONFIRMING ||
           s == HANDSHAKE_ACKNOWLEDGING;
}

static void begin_work(void)
{
    unsigned longest = fault(12) ? 150 : 2;

    w.outcome = (struct handshake_outcome){ 0 };
    w.pauses += w.h.state == HANDSHAKE_PAUSING;
    if (w.h.state == HANDSHAKE_READING && !w.h.is_rereading) {
        w.serial = w.torque = -1;
        w.is_broken_sensor = fault(30);
        w.part = w.edge_part;
    }
    for (size_t i = 0; i < 2; i++)
        w.due_ms[i] = w.now_ms + TICK_MS * (1 + roll(longest));
    w.due_ms[2] = max_u64(w.due_ms[0], w.due_ms[1]);
    if (w.h.state == HANDSHAKE_IDLE || w.h.state == HANDSHAKE_PAUSING)
        w.due_ms[2] = w.now_ms + handshake_delay_ms(&w.h);
}

static void save_id(void)
{
    w.outcome.is_saved = !fault(40);
    if (w.outcome.is_saved) {
        if (w.count > 0 && memcmp(w.stream[w.count - 1].id.bytes, w.h.id.bytes, sizeof(w.h.id.bytes)) == 0)
            w.stream[w.count - 1].is_id_saved = true;
        w.disk = w.h.id;
        w.disk.is_unsaved = false;
    } else {
        w.outcome.failure = "not saved";
    }
}

static void publish(void)
{
    assert_true(w.count < RECORDS_MAX);
    w.outcome.is_stored = !fault(20);
    if (w.outcome.is_stored)
        w.stream[w.count++] = (struct stored){
            w.h.id,   w.h.marks,          w.part,    w.serial,
            w.torque, w.plc.reset_before, w.crashes, memcmp(w.disk.bytes, w.h.id.bytes, sizeof(w.disk.bytes)) == 0
        };
    else
        w.outcome.failure = "not stored";
}

static void write_acknowledgement(void)
{
    int value = has_counter() ? (int)w.h.expected.trigger.number : handshake_level(&w.h);

    if (fault(20))
        w.outcome.failure = "busy";
    else
        *(w.kind == RESET ? &w.plc.trigger : &w.plc.acknowledge) = value;
}

static void take_effect(size_t which)
{
    enum handshake_state s = w.h.state;

    if (s == HANDSHAKE_READING && which == 0 && w.serial < 0) {
        w.serial = read_value(w.plc.serial);
    } else if (s == HANDSHAKE_READING && which == 1 && w.torque < 0) {
        w.torque = w.is_broken_sensor ? -1 : read_value(w.plc.torque);
    } else if ((s == HANDSHAKE_CHECKING || s == HANDSHAKE_CONFIRMING) && which == 0) {
        w.outcome.signals = read_signals();
        w.part = acknowledges() ? w.plc.part : w.part;
    } else if (s == HANDSHAKE_ACKNOWLEDGING && which == 0) {
        write_acknowledgement();
    } else if ((s == HANDSHAKE_SAVING || s == HANDSHAKE_CLOSING || s == HANDSHAKE_STORING) && which == 0 &&
               w.h.id.is_unsaved) {
        save_id();
    } else if (s == HANDSHAKE_STORING && which == 1 && !w.h.is_stored) {
        publish();
    }
}

static void poll_signals(void)
{
    struct handshake_signals polled = read_signals();

    if (handshake_is_edge(&w.h, polled.trigger))
        w.edge_part = w.plc.part;
    if (handshake_note_poll(&w.h, polled, true, w.polls_have_gap, w.now_ms))
        w.due_ms[2] = w.now_ms;
    w.polls_have_gap = false;
}

static void start_broker(void)
{
    struct handshake_settings s = { .period_ms = PERIOD_MS, .acknowledges = acknowledges(), .resets_trigger = w.kind == RESET, .has_key = w.has_key };

    handshake_init(&w.h, s, acknowledges() ? w.disk : record_id_random(), (struct handshake_signals){ 0 });
    begin_work();
    w.due_ms[2] = acknowledges() ? w.now_ms : UINT64_MAX;
    w.polls_have_gap = true;
}

static void run_broker(void)
{
    bool is_cut = w.now_ms < w.line_down_until_ms;

    w.polls_have_gap |= is_cut;
    if (!is_cut && w.now_ms % PERIOD_MS == 0)
        poll_signals();
    if (is_cut && (uses_line() || w.h.state == HANDSHAKE_IDLE)) {
        w.outcome.failure = "no answer";
        w.outcome.is_unknown = w.h.state == HANDSHAKE_ACKNOWLEDGING;
    }
    for (size_t i = 0; i < 2; i++) {
        if (w.now_ms == w.due_ms[i] && !(w.outcome.failure && uses_line()))
            take_effect(i);
    }
    if (w.now_ms < w.due_ms[2])
        return;
    w.outcome.key = w.serial < 0 ? 0 : 2 * (uint64_t)w.serial + 3;
    w.outcome.values =
        (uint64_t)(w.serial + 2) << 48 | (uint64_t)(w.torque + 2) << 32 | (w.has_live_value ? w.now_ms : 0);
    w.outcome.may_recover = w.serial < 0 || (w.torque < 0 && !w.is_broken_sensor);
    w.had_bad_value[w.plc.part] |= w.h.state == HANDSHAKE_STORING && (w.serial < 0 || w.torque < 0);
    (void)handshake_advance(&w.h, &w.outcome, w.now_ms);
    begin_work();
}

/* An early outage shows the broker how this PLC gives up. The other faults are likelier within a handshake. They end before the
 * last parts, so that a record follows every loss. */
static void run_world(void)
{
    w.dice = w.seed;
    w.now_ms = 1000;
    w.disk = record_id_random();
    begin_phase(LOADING, 500);
    start_broker();
    for (; w.plc.part < PARTS || w.plc.phase != LOADING; w.now_ms += TICK_MS) {
        unsigned one_in = w.h.state == HANDSHAKE_IDLE || w.due_ms[2] > w.now_ms + 50 ? 3000 : 100;

        if (w.has_faults && w.plc.part == 3)
            w.line_down_until_ms = w.now_ms + 2 * GIVE_UP_MS;
        run_plc();
        if (w.now_ms < w.broker_down_until_ms)
            continue;
        if (w.now_ms == w.broker_down_until_ms)
            start_broker();
        run_broker();
        if (fault(one_in))
            w.line_down_until_ms = w.now_ms + roll(6000);
        if (fault(one_in)) {
            w.broker_down_until_ms = w.now_ms + TICK_MS * (1 + roll(600));
            w.crashes++;
        }
    }
}

/* ---- the ledger ---- */

static bool is_good(const struct stored *r)
{
    return !r->marks.doubt && r->serial >= 0 && r->torque >= 0;
}

static bool have_same_id(const struct stored *a, const struct stored *b)
{
    return memcmp(a->id.bytes, b->id.bytes, sizeof(a->id.bytes)) == 0;
}

/* Only a key or a counter tells a part from the next while one of its values changes by itself, or is bad. */
static void check_identity(const struct stored *r)
{
    bool may_have_two_ids = (w.has_live_value || w.had_bad_value[r->part]) && !w.has_key && !has_counter();

    for (const struct stored *other = w.stream; other < w.stream + w.count; other++)
        may_have_two_ids |= other->part == r->part && !is_good(other);
    for (const struct stored *other = w.stream; other < r && is_good(r); other++) {
        if (is_good(other) && have_same_id(r, other))
            CHECK(other->part == r->part);
        else if (is_good(other) && other->part == r->part)
            CHECK(may_have_two_ids && r->marks.has_gap);
    }
}

/* A counter shows the exact number, except right after its reset. After a crash it may count fewer and report a gap. It counts
 * a stored part only if the crash has also lost the ID of that part. */
static void check_count(const struct stored *r, const struct stored *before)
{
    int  unrecorded = r->part - before->part - 1;
    bool is_counted =
        has_counter() && r->reset_before + 2 < before->part && (acknowledges() || r->crashes == before->crashes);

    if (r->part > before->part && is_counted && !before->marks.has_gap && r->crashes == before->crashes)
        CHECK((int)r->marks.missed == unrecorded);
    if (r->part > before->part && is_counted && before->is_id_saved)
        CHECK((int)r->marks.missed <= unrecorded);
    if (unrecorded > 0)
        CHECK((int)r->marks.missed >= unrecorded || r->marks.has_gap);
}

struct totals {
    unsigned good, uncertain, missed, gaps, repeats, pauses;
};

static void check_ledger(struct totals *t)
{
    for (const struct stored *r = w.stream; r < w.stream + w.count; r++) {
        if (!r->marks.doubt)
            CHECK((r->serial < 0 || r->serial == r->part) && (r->torque < 0 || r->torque == torque_of(r->part)));
        check_identity(r);
        if (r > w.stream)
            check_count(r, r - 1);
        else
            CHECK(r->part == 1 || r->marks.has_gap || (int)r->marks.missed == r->part - 1);
        t->good += is_good(r);
        t->uncertain += r->marks.doubt != nullptr;
        t->missed += (unsigned)r->marks.missed;
        t->gaps += r->marks.has_gap;
        t->repeats += r > w.stream && have_same_id(r, r - 1);
    }
    t->pauses += w.pauses;
    assert_int_equal(w.stream[w.count - 1].part, PARTS);
}

static struct totals simulate(enum kind kind, bool has_faults, unsigned seeds)
{
    struct totals t = { 0 };

    for (unsigned run = 0; run < 4 * seeds; run++) {
        w = (struct world){ .kind = kind, .has_key = run & 1, .has_live_value = run & 2, .has_faults = has_faults, .seed = run };
        run_world();
        check_ledger(&t);
    }
    return t;
}

static void test_without_faults_each_part_has_one_good_record(UNUSED void **state)
{
    for (enum kind kind = 0; kind < KINDS; kind++) {
        struct totals t = simulate(kind, false, 1);

        assert_int_equal(t.good, 4 * PARTS);
        assert_int_equal(t.uncertain + t.missed + t.repeats + t.pauses, 0);
        assert_int_equal(t.gaps, has_counter() && acknowledges() ? 0 : 4); /* the first record after the start */
    }
}

static void test_each_part_is_stored_whole_or_marked_or_counted(UNUSED void **state)
{
    for (enum kind kind = 0; kind < KINDS; kind++) {
        struct totals t = simulate(kind, true, SEEDS);

        assert_true(t.good > SEEDS * PARTS && t.gaps > 0 && t.pauses > 0);
        assert_int_equal(t.missed > 0, has_counter());
        assert_int_equal(t.repeats > 0, acknowledges());
        assert_int_equal(t.uncertain > 0, has_counter() || !acknowledges());
    }
}

static void test_a_bad_value_is_read_again_for_at_most_500_ms(UNUSED void **state)
{
    struct handshake_outcome outcome = { .signals = { { .hash = 3, .is_boolean = true, .is_high = true }, { .hash = 5 } }, .may_recover = true };
    struct handshake         h;
    uint64_t                 now_ms = 1000;

    handshake_init(&h, (struct handshake_settings){ .period_ms = PERIOD_MS, .acknowledges = true }, (struct record_id){ 0 },
                   (struct handshake_signals){ 0 });
    while (h.state != HANDSHAKE_STORING) {
        now_ms += h.state == HANDSHAKE_PAUSING ? handshake_delay_ms(&h) : 0;
        assert_null(handshake_advance(&h, &outcome, now_ms));
    }
    assert_in_range(now_ms - 1000, 400, 500);
}

int main(void)
{
    const struct CMUnitTest tests[] = { cmocka_unit_test(test_without_faults_each_part_has_one_good_record),
                                        cmocka_unit_test(test_each_part_is_stored_whole_or_marked_or_counted),
                                        cmocka_unit_test(test_a_bad_value_is_read_again_for_at_most_500_ms) };

    return cmocka_run_group_tests(tests, nullptr, nullptr);
}
