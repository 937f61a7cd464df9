/* test_client_shard.c - sessions, from the claim to the end, and replicas of them: rules of sessions.md §5.2. */
#include "tests/unit/storage/shard/client_fixture.h"

/* ---- claims ---- */

static void test_a_claim_makes_a_session_or_goes_on_with_it(void **state)
{
    struct bench        *b = bench_new(NULL, NULL);
    struct claim_command c = { .client_id = VIEW("c"), .site = 1, .expiry_s = 10, .will = VIEW("will one") };
    struct claimed       first = claim_with(b, &c);
    struct claimed       again, clean;
    struct seen_session  seen;
    (void)state;

    assert_true(first.ref.sid == ((uint64_t)SHARD << 48 | 1) && first.ref.epoch == 1 && !first.answer.present);
    assert_true(first.answer.created_ms == b->time_ms && first.answer.ended_sid == 0);
    b->time_ms += 5;
    c.site = 2;
    c.will = VIEW("will two");
    c.attributes = VIEW("zone");
    again = claim_with(b, &c);
    assert_true(again.answer.present && again.ref.sid == first.ref.sid && again.ref.epoch == 2);
    assert_true(again.answer.created_ms == first.answer.created_ms && again.answer.ended_sid == 0);
    seen = look_session(b, "c");
    assert_true(seen.found && seen.row.owner_site == 2 && seen.row.state == SESSION_ROW_ATTACHED);
    assert_true(view_eq_str(seen.row.will, "will two") && view_eq_str(seen.row.attributes, "zone"));
    c.clean = true;
    clean = claim_with(b, &c);
    assert_true(!clean.answer.present && clean.ref.sid == first.ref.sid + 1 && clean.ref.epoch == 1);
    assert_true(clean.answer.ended_sid == first.ref.sid && clean.answer.created_ms == b->time_ms);
    bench_free(b);
}

static void check_expired(void *sid, struct view client_id, const struct session_row *row)
{
    assert_true(view_eq_str(client_id, "c") && row->sid == *(uint64_t *)sid && row->expiry_s == 10);
}

static void test_an_expiry_is_recorded_until_the_sweep(void **state)
{
    static const struct {
        bool is_claim;
        enum expire_mode mode;
        uint64_t away_ms;
        unsigned expired;
    } cases[] = { { false, EXPIRE_IF_DUE, 10000, 1 }, { false, EXPIRE_TIMED_OUT, 9000, 1 }, { false, EXPIRE_FORCE, 9000, 0 },
                  { true, EXPIRE_IF_DUE, 10000, 1 }, { true, EXPIRE_IF_DUE, 9000, 0 } };
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct bench *b = bench_new(NULL, NULL);
        struct session_ref s = claim_session(b, "c");
        struct claim_command clean = { .client_id = s.client_id, .clean = true, .records_expiry = true };

        detach(b, &s, 10);
        b->time_ms += cases[i].away_ms;
        if (cases[i].is_claim)
            assert_true(claim_with(b, &clean).answer.ended_sid == (cases[i].expired ? 0 : s.sid));
        else
            expire(b, &s, cases[i].mode);
        assert_int_equal(client_each_expired(shard_client(b->shard), 10, check_expired, &s.sid), cases[i].expired);
        bench_checkpoint(b);
        bench_crash(b);
        assert_int_equal(client_each_expired(shard_client(b->shard), 10, check_expired, &s.sid), cases[i].expired);
        sweep(b, s.sid);
        assert_int_equal(client_each_expired(shard_client(b->shard), 10, check_expired, &s.sid), 0);
        bench_free(b);
    }
}

/* EXPIRE may be late; the session has ended all the same. */
static void test_a_claim_finds_a_session_until_it_is_due(void **state)
{
    static const struct { uint32_t expiry_s; uint64_t away_ms; bool present; } cases[] = {
        { 10, 0, true },     { 10, 9999, true }, { 10, 10000, false }, { 0, 0, false },
        { UINT32_MAX, 1000ull * UINT32_MAX + 1, true },
    };
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct bench      *b = bench_new(NULL, NULL);
        struct session_ref s = claim_session(b, "c");
        struct claimed     back;

        detach(b, &s, cases[i].expiry_s);
        b->time_ms += cases[i].away_ms;
        back = claim_with(b, &(struct claim_command){ .client_id = s.client_id });
        assert_int_equal(back.answer.present, cases[i].present);
        assert_true((back.ref.sid == s.sid) == cases[i].present);
        assert_true(back.answer.ended_sid == (cases[i].present ? 0 : s.sid));
        bench_free(b);
    }
}

static void two_claims_at_once_one_wins_s(void **state)
{
    struct bench        *b = bench_new(NULL, NULL);
    struct claim_command c = { .client_id = VIEW("c"), .site = 1 };
    struct session_ref   first = { .client_id = c.client_id }, last = first;
    struct cursor        more;
    struct claim_answer  answer;
    uint64_t             hash;
    (void)state;

    bench_entry(b);
    for (uint16_t i = 0; i < 2; i++) {
        struct session_ref *s = i ? &last : &first;

        c.site = i;
        claim_put(&b->command, &c);
        bench_apply_more(b, i);
        more = cursor_of(buffer_view(&b->more));
        assert_true(claim_answer_get(&more, &answer));
        s->sid = b->answer.value;
        s->epoch = answer.epoch;
        assert_int_equal(answer.present, i);
    }
    assert_true(first.sid == last.sid && first.epoch == 1 && last.epoch == 2);
    hash = bench_hash(b);
    detach(b, &first, 0);
    assert_int_equal(b->answer.status, ST_DENIED);
    assert_true(bench_hash(b) == hash);
    assert_int_equal(look_session(b, "c").row.owner_site, 1);
    detach(b, &last, 0);
    assert_int_equal(b->answer.status, ST_OK);
    bench_free(b);
}

static void test_sids_and_epochs_never_fall_or_repeat(void **state)
{
    struct bench *b = bench_new(NULL, NULL);
    uint64_t      newest = 0;
    (void)state;

    for (unsigned i = 0; i < 200; i++) {
        struct claim_command c = { .client_id = i % 3 ? VIEW("a") : VIEW("b"), .clean = i % 5 == 0, .expiry_s = 1 };
        struct seen_session  before = look_session(b, i % 3 ? "a" : "b");
        struct claimed       now = claim_with(b, &c);

        if (now.answer.present)
            assert_true(now.ref.sid == before.row.sid && now.ref.epoch == before.row.epoch + 1);
        else
            assert_true(now.ref.sid > newest && now.ref.epoch == 1);
        newest = max_u64(newest, now.ref.sid);
        if (i % 7 == 0)
            expire(b, &now.ref, true);
        if (i % 11 == 0)
            detach(b, &now.ref, 1);
        if (now.answer.ended_sid)
            sweep(b, now.answer.ended_sid);
        b->time_ms += 400;
        if (i % 13 == 0)
            bench_checkpoint(b);
        if (i % 17 == 0)
            bench_crash(b);
    }
    sweep(b, newest);
    sweep(b, 0);    /* no session's */
    assert_true(claim_session(b, "c").sid > newest);
    bench_free(b);
}

/* ---- fences ---- */

typedef void command_fn(struct buffer *b, const struct session_ref *s);

static void fenced_detach(struct buffer *b, const struct session_ref *s)
{
    detach_begin(b, s, 0, true);
}

static void fenced_prog(struct buffer *b, const struct session_ref *s)
{
    prog_begin(b, s);
    progress_add(b, &(struct progress_item){ .kind = PROGRESS_WINDOW_PUT,
                                             .window = { .packet_id = 9, .kind = WINDOW_QOS1, .qos = 1 } });
}

static void fenced_subc(struct buffer *b, const struct session_ref *s)
{
    static const struct sub_place place = { 1, 7, 0, 99 };

    subc_begin(b, s);
    subc_add(b, &(struct subc_item){ .filter = VIEW("b"), .place_count = 1, .places = &place });
}

static void fenced_unsub(struct buffer *b, const struct session_ref *s)
{
    unsub_begin(b, s, VIEW("a"));
}

static void fenced_wput(struct buffer *b, const struct session_ref *s)
{
    wput_put(b, s, &(struct window_row){ .packet_id = 2, .kind = WINDOW_QOS2_SENT, .qos = 2 });
}

static void fenced_wrel(struct buffer *b, const struct session_ref *s)
{
    wrel_put(b, s, 1);
}

static void fenced_wdone(struct buffer *b, const struct session_ref *s)
{
    wdone_put(b, s);
}

static void fenced_expire(struct buffer *b, const struct session_ref *s)
{
    expire_put(b, s, true);
}

static command_fn *const session_commands[] = { fenced_detach, fenced_prog, fenced_subc,  fenced_unsub,
                                                fenced_wput,   fenced_wrel, fenced_wdone, fenced_expire };

/* A session that each of session_commands changes. */
static struct session_ref busy_session(struct bench *b)
{
    struct session_ref s;
    struct window_row  w;

    s = claim_with(b, &(struct claim_command){ .client_id = VIEW("c"), .expiry_s = 60, .will = VIEW("will") }).ref;
    subscribe(b, &s, "a", 5, 0, 1);
    w = window_of(b, &s, "a", WINDOW_QOS2_SENT, 1, 3);
    wput(b, &s, &w);
    return s;
}

static void test_who_is_not_the_owner_changes_nothing(void **state)
{
    struct bench      *b = bench_new(NULL, NULL);
    struct session_ref s = busy_session(b);
    struct session_ref strangers[] = { s, s, s, s };
    uint64_t           hash = bench_hash(b);
    (void)state;

    strangers[0].epoch--;
    strangers[1].epoch++;
    strangers[2].sid++;
    strangers[3].client_id = VIEW("d");
    for (size_t i = 0; i < ARRAY_LEN(session_commands); i++) {
        for (size_t k = 0; k < ARRAY_LEN(strangers); k++) {
            session_commands[i](&b->command, &strangers[k]);
            bench_apply(b);
            if (session_commands[i] == fenced_expire && k == 3)
                assert_int_equal(b->answer.status, ST_NOT_FOUND);
            else
                assert_int_equal(b->answer.status, ST_DENIED);
            assert_int_equal(buffer_len(&b->more), 0);
            assert_true(bench_hash(b) == hash);
        }
    }
    for (size_t i = 0; i < ARRAY_LEN(session_commands); i++) {    /* the owner does change something */
        session_commands[i](&b->command, &s);
        bench_apply(b);
        assert_int_equal(b->answer.status, ST_OK);
        assert_true(bench_hash(b) != hash);
        hash = bench_hash(b);
    }
    bench_free(b);
}

/* All or nothing: the last of several items is damaged. */
static void test_a_damaged_command_changes_nothing(void **state)
{
    static const uint8_t damage[] = { PROGRESS_CURSOR, 0xee };
    static command_fn *const with_items[] = { fenced_detach, fenced_prog, fenced_subc, fenced_unsub, fenced_wrel };
    struct bench            *b = bench_new(NULL, NULL);
    struct session_ref       s = busy_session(b);
    uint64_t                 hash = bench_hash(b);
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(with_items); i++) {
        with_items[i](&b->command, &s);
        buffer_append(&b->command, damage, sizeof(damage));
        bench_apply(b);
        assert_int_equal(b->answer.status, ST_CORRUPT);
        assert_true(bench_hash(b) == hash);
    }
    floortick_begin(&b->command);
    floortick_add(&b->command, 1, 5);
    buffer_append(&b->command, damage, sizeof(damage));
    bench_apply(b);
    assert_int_equal(b->answer.status, ST_CORRUPT);
    assert_true(bench_hash(b) == hash);
    bench_free(b);
}

/* A filter has one index in each shard. */
static void test_places_out_of_order_are_refused(void **state)
{
    static const struct sub_place cases[][2] = { { { 2, 5, 0, 1 }, { 1, 6, 0, 1 } },
                                                 { { 1, 5, 0, 1 }, { 1, 5, 0, 1 } },
                                                 { { 1, 5, 0, 1 }, { 2, 0, 0, 1 } } };
    struct bench                 *b = bench_new(NULL, NULL);
    struct session_ref            s = claim_session(b, "c");
    uint64_t                      hash = bench_hash(b);
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        subscribe_at(b, &s, "#", 1, cases[i], 2);
        assert_int_equal(b->answer.status, ST_CORRUPT);
        assert_true(bench_hash(b) == hash);
    }
    bench_free(b);
}

static void test_a_detach_told_twice_happened_once(void **state)
{
    struct bench      *b = bench_new(NULL, NULL);
    struct session_ref s = claim_session(b, "c");
    uint64_t           left_ms = b->time_ms;
    (void)state;

    detach(b, &s, 10);
    b->time_ms += 5000;
    detach(b, &s, 10);
    assert_int_equal(b->answer.status, ST_OK);
    assert_true(look_session(b, "c").row.detached_ms == left_ms);
    bench_free(b);
}

static void test_a_will_goes_when_it_is_done_or_not_wanted(void **state)
{
    struct bench        *b = bench_new(NULL, NULL);
    struct claim_command c = { .client_id = VIEW("c"), .will = VIEW("will"), .will_delay_s = 7, .expiry_s = 60 };
    struct session_ref   s = claim_with(b, &c).ref;
    (void)state;

    detach(b, &s, 60);    /* will_stays */
    assert_true(view_eq_str(look_session(b, "c").row.will, "will"));
    assert_int_equal(look_session(b, "c").row.will_delay_s, 7);
    wdone_put(&b->command, &s);
    bench_apply(b);
    assert_int_equal(look_session(b, "c").row.will.len, 0);
    s = claim_with(b, &c).ref;
    detach_begin(&b->command, &s, 60, false);
    bench_apply(b);
    assert_int_equal(look_session(b, "c").row.will.len, 0);
    bench_free(b);
}

/* ---- the end ---- */

static void expiry_not_early_after_clock_step_s(void **state)
{
    struct bench      *b = bench_new(NULL, NULL);
    struct session_ref s = claim_session(b, "c");
    (void)state;

    detach(b, &s, 10);
    b->time_ms += 9999;    /* the proposer's clock may say anything: entry time counts, and it never falls */
    expire(b, &s, false);
    assert_int_equal(b->answer.status, ST_AGAIN);
    assert_true(look_session(b, "c").found);
    b->time_ms += 1;
    expire(b, &s, false);
    assert_int_equal(b->answer.status, ST_OK);
    assert_true(b->answer.value == s.sid && !look_session(b, "c").found);
    expire(b, &s, false);
    assert_int_equal(b->answer.status, ST_NOT_FOUND);
    bench_free(b);
}

static void test_what_expires(void **state)
{
    struct bench      *b = bench_new(NULL, NULL);
    struct session_ref s = claim_session(b, "c"), any = { .client_id = VIEW("c") };
    (void)state;

    b->time_ms += 1000000000;
    expire(b, &s, false);    /* attached */
    assert_int_equal(b->answer.status, ST_AGAIN);
    detach(b, &s, UINT32_MAX);
    b->time_ms += 1000000000;
    expire(b, &s, false);    /* never */
    assert_int_equal(b->answer.status, ST_AGAIN);
    expire(b, &any, false);  /* any session, but not by force */
    assert_int_equal(b->answer.status, ST_DENIED);
    expire(b, &any, true);
    assert_true(b->answer.status == ST_OK && b->answer.value == s.sid);
    s = claim_session(b, "c");
    expire(b, &s, true);     /* attached, by its owner */
    assert_true(b->answer.status == ST_OK && b->answer.value == s.sid);
    bench_free(b);
}

static void remember_sweep(void *arg, uint64_t sid)
{
    uint64_t *only = arg;

    assert_int_equal(*only, 0);
    *only = sid;
}

/* A slice of it in `subscriptions` commands of one each. */
static void subscribe_many(struct bench *b, const struct session_ref *s, unsigned count)
{
    char filter[16];

    for (unsigned i = 0; i < count; i++) {
        (void)snprintf(filter, sizeof(filter), "f/%u", i);
        subscribe(b, s, filter, 100 + i, 0, i + 1);
    }
}

static void test_a_session_goes_in_slices_and_nothing_is_left(void **state)
{
    struct bench         *b = bench_new(NULL, NULL);
    struct session_ref    s = claim_session(b, "c"), other = claim_session(b, "d");
    struct window_row     w;
    struct freed_interest f;
    unsigned              slices = 0, freed_count = 0;
    uint64_t              pending = 0;
    (void)state;

    subscribe_many(b, &s, 1050);
    subscribe_many(b, &other, 1);    /* wants one of them, too */
    w = window_of(b, &s, "f/3", WINDOW_QOS2_SENT, 4, 2);
    wput(b, &s, &w);
    sweep(b, s.sid);                 /* it lives */
    assert_int_equal(count_rows(b, TABLE_U, s.sid), 1050);
    bench_checkpoint(b);
    expire(b, &s, true);
    client_each_sweep(shard_client(b->shard), remember_sweep, &pending);
    assert_true(pending == s.sid);
    do {
        struct cursor more;
        unsigned      before = count_rows(b, TABLE_U, s.sid);

        if (slices == 4)
            bench_crash(b);
        sweep(b, s.sid);
        slices++;
        assert_int_equal(before - count_rows(b, TABLE_U, s.sid), min_u32(before, 100));
        more = cursor_of(buffer_view(&b->more));
        while (freed_next(&more, &f)) {
            assert_int_equal(f.token, f.fid - 99);
            freed_count++;
        }
    } while (b->answer.value);
    assert_int_equal(slices, 11);
    assert_int_equal(freed_count, 1049);
    for (enum state_table t = TABLE_U; t <= TABLE_Y; t++) {
        if (t != TABLE_X && t != TABLE_Z && t != TABLE_K)
            assert_int_equal(count_rows(b, t, s.sid), 0);
    }
    assert_int_equal(count_rows(b, TABLE_X, 0), 1);
    assert_int_equal(count_rows(b, TABLE_U, other.sid), 1);
    sweep(b, s.sid);    /* told twice */
    assert_int_equal(b->answer.value, 0);
    bench_free(b);
}

/* I16: wide filters fill a slice sooner. */
static void test_a_slice_is_about_500_rows(void **state)
{
    struct sub_place   places[256];
    struct bench      *b = bench_new(NULL, NULL);
    struct session_ref s = claim_session(b, "c");
    char               filter[16];
    (void)state;

    for (uint16_t i = 0; i < 256; i++)
        places[i] = (struct sub_place){ i, 0, 0, 1 };
    for (unsigned i = 0; i < 10; i++) {
        for (unsigned k = 0; k < 256; k++)
            places[k].fid = 1 + i;
        (void)snprintf(filter, sizeof(filter), "+/%u", i);
        subscribe_at(b, &s, filter, 1, places, 256);
    }
    assert_int_equal(count_rows(b, TABLE_X, 0), 2560);
    expire(b, &s, true);
    for (unsigned left = 8;; left -= 2) {
        sweep(b, s.sid);
        assert_int_equal(count_rows(b, TABLE_U, s.sid), left);
        assert_int_equal(count_rows(b, TABLE_X, 0), left * 256);
        assert_int_equal(b->answer.value, left > 0);
        if (left == 0)
            break;
    }
    bench_free(b);
}

/* A node died with its clients attached: they count as away since the last entry before its next start, and a minute. */
static void owner_lost_starts_expiry_s(void **state)
{
    struct bench        *b = bench_new(NULL, NULL);
    struct claim_command c = { .client_id = VIEW("c"), .site = 7, .incarnation = 1, .expiry_s = 100, .receive_max = 5 };
    struct session_ref   s = claim_with(b, &c).ref;
    uint64_t             last_ms = b->time_ms;
    struct claimed       back;
    (void)state;

    b->time_ms += 3600 * 1000;
    lost_put(&b->command, 7, 2);
    bench_apply(b);
    expire(b, &s, false);    /* an hour is more than a minute and its expiry */
    assert_int_equal(b->answer.status, ST_OK);

    s = claim_with(b, &c).ref;
    b->time_ms += 90 * 1000;
    lost_put(&b->command, 7, 3);
    bench_apply(b);
    expire(b, &s, false);    /* away for half a minute at least, and nobody knows of more */
    assert_int_equal(b->answer.status, ST_AGAIN);
    detach(b, &s, 100);      /* who walks says so, and does not begin anew */
    b->time_ms += 60 * 1000;
    expire(b, &s, false);
    assert_int_equal(b->answer.status, ST_AGAIN);
    b->time_ms += 11 * 1000;
    expire(b, &s, false);
    assert_int_equal(b->answer.status, ST_OK);

    s = claim_with(b, &c).ref;
    lost_put(&b->command, 7, 4);
    bench_apply(b);
    back = claim_with(b, &c);    /* it was not let go: so many may have been sent */
    assert_true(back.answer.present && back.answer.again == 5 && back.ref.sid == s.sid);
    assert_true(b->time_ms > last_ms);
    bench_free(b);
}

/* ---- the QoS 0 cutoff ---- */

static void test_a_claim_sets_the_cutoff_unless_the_owner_has_detached(void **state)
{
    static const struct {
        bool is_lost, has_detached, is_repeated, is_clean, sets_cutoff, is_set;
    } cases[] = {
        { .sets_cutoff = true, .is_set = true },
        { .sets_cutoff = true, .is_lost = true, .is_set = true },
        { .sets_cutoff = true, .is_lost = true, .has_detached = true, .is_set = true }, /* the leader's DETACH */
        { .sets_cutoff = true, .has_detached = true },
        { .sets_cutoff = true, .is_repeated = true },
        { .sets_cutoff = true, .is_clean = true },
        { .sets_cutoff = false },
    };
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct bench        *b = bench_new(NULL, NULL);
        struct claim_command c = {
            .client_id = VIEW("c"), .site = 7, .incarnation = 1, .expiry_s = 100, .attributes = VIEW("first")
        };
        struct session_ref s = claim_with(b, &c).ref;
        struct claimed     next;
        uint64_t           cutoff_ms;

        if (cases[i].is_lost) {
            lost_put(&b->command, 7, 0);
            bench_apply(b);
        }
        if (cases[i].has_detached)
            detach(b, &s, 100);
        b->time_ms += 5000;
        c.attributes = cases[i].is_repeated ? c.attributes : VIEW("second");
        c.clean = cases[i].is_clean;
        c.sets_cutoff = cases[i].sets_cutoff;
        next = claim_with(b, &c);
        cutoff_ms = cases[i].is_set ? b->time_ms : 0;
        assert_int_equal(next.answer.cutoff_ms, cutoff_ms);

        lost_put(&b->command, 7, 1); /* the node is back */
        bench_apply(b);
        detach(b, &next.ref, 100); /* the cutoff outlasts an orderly end and a restart */
        bench_checkpoint(b);
        bench_crash(b);
        b->time_ms += 5000;
        c.clean = false;
        c.sets_cutoff = true;
        assert_int_equal(claim_with(b, &c).answer.cutoff_ms, cutoff_ms);
        bench_free(b);
    }
}

/* ---- replicas ---- */

/* Something in every table; `round` makes it different. Nothing of it is read. */
static void make_clients(struct bench *b, unsigned round)
{
    static const char *const ids[] = { "a", "b", "c", "d" };
    struct session_ref       s[4];
    struct window_row        w;
    uint64_t                 start = round * 5;

    for (unsigned i = 0; i < 4; i++) {
        struct claim_command c = {
            .client_id = view_of(ids[i]), .expiry_s = 5, .clean = (i + round) % 4 == 3, .will = VIEW("will")
        };
        struct claimed       got = claim_with(b, &c);

        s[i] = got.ref;
        if (got.answer.ended_sid)
            sweep(b, got.answer.ended_sid);
        subscribe(b, &s[i], "x/y", 5, start, 10 * round + i);
        subscribe(b, &s[i], i % 2 ? "x/#" : "z", 6 + i, start, 10 * round + i);
        advance(b, &s[i], "x/y", start + i, VIEW("\x06"));
        w = window_of(b, &s[i], "x/y", WINDOW_QOS2_SENT, (uint16_t)(i + round + 1), start + i + 2);
        wput(b, &s[i], &w);
        b->time_ms += 300;
    }
    (void)floor_tick(b, 5);
    wrel(b, &s[0], (uint16_t)(round + 1));
    unsubscribe(b, &s[1], "x/#");
    detach(b, &s[2], 1 + round % 3);
    expire(b, &s[3], true);
    b->time_ms += 1500;
    expire(b, &s[2], false);
}

static void replica_physical_layout_differs_logical_hash_equal_s(void **state)
{
    struct bench *never = bench_new(NULL, NULL);
    struct bench *often = bench_new(NULL, NULL);
    struct bench *late = bench_new(NULL, NULL);
    (void)state;

    for (unsigned round = 0; round < 6; round++) {
        make_clients(never, round);
        make_clients(often, round);
        bench_checkpoint(often);
        make_clients(late, round);
        if (round % 3 == 2)
            bench_checkpoint_start(late);
        if (round % 3 == 0)
            while (state_store_step(late->store)) {}
        assert_true(bench_hash(often) == bench_hash(never));
        assert_true(bench_hash(late) == bench_hash(never));
    }
    bench_free(never);
    bench_free(often);
    bench_free(late);
}

/* The image of each entry in turn, then a crash at the end. */
static void test_a_replay_from_any_image_ends_in_the_same_state(void **state)
{
    struct bench *calm = bench_new(NULL, NULL);
    struct bench *b = bench_new(NULL, NULL);
    (void)state;

    make_clients(calm, 0);
    make_clients(calm, 1);
    for (size_t image = 0; image <= calm->log_count; image++) {
        bench_free(b);
        b = bench_new(NULL, NULL);
        for (size_t i = 0; i < calm->log_count; i++) {
            struct cursor c = cursor_of(buffer_view(&calm->log[i].commands));

            if (i == image)
                bench_checkpoint(b);
            b->time_ms = calm->log[i].time_ms;
            buffer_append_view(&b->command, read_le_view(&c, 4));
            bench_apply(b);
        }
        bench_crash(b);
        assert_true(bench_hash(b) == bench_hash(calm));
    }
    bench_free(calm);
    bench_free(b);
}

static void test_another_replica_takes_over_sessions(void **state)
{
    struct bench *from = bench_new(NULL, NULL);
    struct bench *to = bench_new(NULL, NULL);
    (void)state;

    make_clients(from, 0);
    make_clients(to, 7);
    bench_take_over(to, from);
    assert_true(bench_hash(to) == bench_hash(from));
    make_clients(from, 1);
    make_clients(to, 1);
    assert_true(bench_hash(to) == bench_hash(from));
    bench_crash(to);
    assert_true(bench_hash(to) == bench_hash(from));
    bench_free(from);
    bench_free(to);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_an_expiry_is_recorded_until_the_sweep),
        cmocka_unit_test(test_a_claim_makes_a_session_or_goes_on_with_it),
        cmocka_unit_test(test_a_claim_finds_a_session_until_it_is_due),
        cmocka_unit_test(two_claims_at_once_one_wins_s),
        cmocka_unit_test(test_sids_and_epochs_never_fall_or_repeat),
        cmocka_unit_test(test_who_is_not_the_owner_changes_nothing),
        cmocka_unit_test(test_a_damaged_command_changes_nothing),
        cmocka_unit_test(test_places_out_of_order_are_refused),
        cmocka_unit_test(test_a_detach_told_twice_happened_once),
        cmocka_unit_test(test_a_will_goes_when_it_is_done_or_not_wanted),
        cmocka_unit_test(expiry_not_early_after_clock_step_s),
        cmocka_unit_test(test_what_expires),
        cmocka_unit_test(test_a_session_goes_in_slices_and_nothing_is_left),
        cmocka_unit_test(test_a_slice_is_about_500_rows),
        cmocka_unit_test(replica_physical_layout_differs_logical_hash_equal_s),
        cmocka_unit_test(test_a_replay_from_any_image_ends_in_the_same_state),
        cmocka_unit_test(test_another_replica_takes_over_sessions),
        cmocka_unit_test(owner_lost_starts_expiry_s),
        cmocka_unit_test(test_a_claim_sets_the_cutoff_unless_the_owner_has_detached),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
