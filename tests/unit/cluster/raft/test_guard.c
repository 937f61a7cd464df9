/*
 * test_guard.c - each bug of libraft 0.15.0 that is fixed in later versions, in a schedule that shows it without the
 * guard and shows it gone with the guard. test_guard_found.c has the others.
 *
 *   row                                            shown without the guard as
 *    1  entries of old terms committed by counting  two servers apply different values at one position
 *    2  no entry at the start of a term             a leader for seconds that has committed none of its term
 *    3  an ack tests only the leader's last entry   nothing is committed while the load lasts
 *    4  a failed write leaves the leader leading    it leads on; with the guard the process has ended
 *    5  a late answer goes to the wrong leader      two servers apply different values at one position
 *    6  elections on entries not yet on disk        a candidate whose log is ahead of its disk
 *    7  commit index while the disk lags            it goes back; with the guard the process has ended
 *    8  candidate while a snapshot is installed     a candidate with an unfinished install
 *    9  rollback of a compacted configuration       the process crashes; after a restart: a stale configuration
 *   10  the transfer's request outlives it          the dead request is used
 *   11  raft_uv                                     not used here: nothing to show
 *
 * Exceptions to what prove() does: 2, 3, 4, 7 and 10 are no single place that could be switched off; what row 5 does is
 * done before by 6 and 12, so both are off for it.
 */
#include "tests/unit/cluster/fixture.h"

/* ---- row 1: figure 8 of the paper ---- */

static bool old_entries_stay_agreed(bool guarded)
{
    struct fixture *x = fixture_new(3, 3, guarded);
    bool            good;

    assert_true(elect(x, 0));
    run_for(x, 300);
    isolate(x, 0);
    (void)submit_now(x, 0, 'X');    /* on the first server only */
    run_for(x, 1500);
    assert_true(elect(x, 1));
    isolate(x, 1);
    (void)submit_now(x, 1, 'Y');    /* on the second only, in a later term */
    run_for(x, 1500);
    heal(x, 0);
    cut(x, 0, 1);
    cut(x, 1, 0);
    raft_fixture_set_disk_latency(&x->f, 0, 350);    /* whatever it begins its term with is not stored soon, */
    x->shims[0].entries_lost_to = 3;                 /* nor does it come with X */
    x->shims[0].entries_lost_after = 1;
    assert_true(elect(x, 0));       /* its X is of an old term now */
    for (raft_time end = now(x) + 400; now(x) < end && !applied(x, 0, 'X');)
        step(x);
    isolate(x, 0);                  /* before the third server hears that X is committed */
    heal(x, 1);
    cut(x, 0, 1);
    cut(x, 1, 0);
    run_for(x, 1500);
    (void)elect(x, 1);              /* possible only if what the third server has is older than Y */
    run_for(x, 500);
    (void)submit(x, 1, 'Z');
    run_for(x, 500);
    good = agree(x);
    fixture_free(x);
    return good;
}

static void test_row_1_entries_of_old_terms_are_not_committed_by_counting(void **state)
{
    (void)state;
    prove(old_entries_stay_agreed, ROW << 1);
}

/* ---- row 2 ----
 * In 0.15.0 its effect hides behind row 1: a leader without an entry of its own commits the old ones by counting. What
 * can be shown is that there is none. */

static bool leader_commits_an_entry_of_its_term(bool guarded)
{
    struct fixture          *x = fixture_new(3, 3, guarded);
    struct guard             eye = { .raft = server(x, 1) };
    const struct raft_entry *last;
    bool                     good;

    assert_true(elect(x, 0));
    run_for(x, 300);
    (void)submit(x, 0, 'a');
    run_for(x, 300);
    raft_fixture_kill(&x->f, 0);
    assert_true(elect(x, 1));
    run_for(x, 3000);
    last = guard_entry(&eye, server(x, 1)->commit_index);
    good = last && last->term == server(x, 1)->current_term;
    fixture_free(x);
    return good;
}

static void test_row_2_a_leader_begins_with_an_entry_of_its_term(void **state)
{
    (void)state;
    prove(leader_commits_an_entry_of_its_term, 0);
}

/* ---- row 3 ---- */

static bool commits_under_load(bool guarded)
{
    struct fixture *x = fixture_new(3, 3, guarded);
    bool            good;

    for (unsigned i = 0; i < 3; i++) {
        raft_fixture_set_network_latency(&x->f, i, 1);
        raft_fixture_set_disk_latency(&x->f, i, i == 0 ? 1 : 10);
    }
    assert_true(elect(x, 0));
    run_for(x, 500);
    for (unsigned ms = 0; ms < 400; ms += 2) {
        (void)submit(x, 0, 'v');
        run_for(x, 2);
    }
    good = x->machines[0].count > 10;
    fixture_free(x);
    return good;
}

static void test_row_3_entries_are_committed_while_the_load_lasts(void **state)
{
    (void)state;
    prove(commits_under_load, 0);
}

/* ---- row 4 ---- */

/* In a child: 0 the server leads on, 42 the guard ended the process. */
static int after_a_failed_write(bool guarded)
{
    struct fixture *x = fixture_new(3, 3, guarded);

    if (!elect(x, 0))
        return 1;
    run_for(x, 300);
    raft_fixture_io_fault(&x->f, 0, 0, 1);    /* the next thing the disk is asked fails */
    (void)submit(x, 0, 'X');
    run_for(x, 500);
    return leads(x, 0) ? 0 : 2;
}

static void test_row_4_a_failed_write_ends_the_process(void **state)
{
    (void)state;
    assert_int_equal(in_child(after_a_failed_write, false), 0);
    assert_int_equal(in_child(after_a_failed_write, true), 42);
}

/* ---- row 5: a slow disk answers the leader of the next term ---- */

static bool late_answers_are_not_counted(bool guarded)
{
    struct fixture *x = fixture_new(5, 5, guarded);
    bool            good;

    assert_true(elect(x, 0));
    run_for(x, 300);
    for (unsigned i = 2; i < 5; i++)
        cut(x, 0, i);
    raft_fixture_set_disk_latency(&x->f, 1, 900);
    for (unsigned i = 0; i < 3; i++)
        (void)submit_now(x, 0, 'X');    /* goes to the second server, whose disk is slow */
    run_for(x, 60);
    isolate(x, 0);
    x->shims[2].entries_lost_to = 2;    /* from the next leader it gets heartbeats only */
    campaign(x, 2);                     /* elected by the fourth and the fifth */
    for (raft_time end = now(x) + 300; now(x) < end && !leads(x, 2);)
        step(x);
    assert_true(leads(x, 2));
    cut(x, 2, 4);
    run_for(x, 300);                    /* the second server has heard of it */
    (void)submit_now(x, 2, 'Y');        /* goes to the fourth only: two of five have it */
    run_for(x, 1000);           /* the second server's X is stored now */
    isolate(x, 2);
    isolate(x, 3);
    heal(x, 0);
    cut(x, 0, 2);
    cut(x, 0, 3);
    cut(x, 2, 0);
    cut(x, 3, 0);
    raft_fixture_desaturate(&x->f, 1, 4);
    raft_fixture_desaturate(&x->f, 4, 1);
    run_for(x, 1500);
    raft_fixture_set_disk_latency(&x->f, 1, 10);
    (void)elect(x, 1);          /* by the first and the fifth */
    run_for(x, 1000);
    (void)submit(x, 1, 'Z');
    run_for(x, 1000);
    good = agree(x);
    fixture_free(x);
    return good;
}

static void test_row_5_a_late_answer_does_not_reach_another_leader(void **state)
{
    (void)state;
    prove(late_answers_are_not_counted, ROW << 6 | ROW << 12);
}

/* ---- row 6: a disk slower than the network ---- */

/* True if within ms a server stood for election with entries it had not stored. */
static bool stands_too_early(struct fixture *x, unsigned i, unsigned ms)
{
    const struct raft *r = server(x, i);
    bool               seen = false;

    for (raft_time end = now(x) + ms; now(x) < end;) {
        step(x);
        seen = seen || (r->state == RAFT_CANDIDATE && r->last_stored < raft_last_index(server(x, i)));
    }
    return seen;
}

static bool no_election_on_unwritten_entries(bool guarded, bool by_transfer)
{
    struct fixture      *x = fixture_new(3, 3, guarded);
    struct raft_transfer transfer = { 0 };
    bool                 early = false;

    assert_true(elect(x, 0));
    run_for(x, 300);
    (void)submit(x, 0, 'a');
    run_for(x, 300);
    raft_fixture_set_disk_latency(&x->f, 1, 600);
    (void)submit(x, 0, 'X');
    if (by_transfer) {
        (void)raft_transfer(server(x, 0), &transfer, 2, NULL);    /* TimeoutNow follows the entry on its heels */
    } else {
        run_for(x, 60);
        isolate(x, 0);
        campaign(x, 1);
    }
    early = stands_too_early(x, 1, 500);
    run_for(x, 3000);
    fixture_free(x);
    return !early;
}

static bool no_election_after_a_timeout(bool guarded) { return no_election_on_unwritten_entries(guarded, false); }
static bool no_election_after_a_transfer(bool guarded) { return no_election_on_unwritten_entries(guarded, true); }

static void test_row_6_no_election_on_entries_that_are_not_on_disk(void **state)
{
    (void)state;
    prove(no_election_after_a_timeout, ROW << 6);
    prove(no_election_after_a_transfer, ROW << 6);
}

/* ---- row 7 ---- */

/* A lagging follower gets a snapshot, which its slow disk takes long to store; meanwhile another leads. */
static void install_slowly(struct fixture *x)
{
    for (unsigned i = 0; i < 3; i++) {
        raft_set_snapshot_threshold(server(x, i), 3);
        raft_set_snapshot_trailing(server(x, i), 1);
    }
    assert_true(elect(x, 0));
    run_for(x, 300);
    (void)submit(x, 0, 'a');
    run_for(x, 300);
    isolate(x, 1);
    do {
        (void)submit(x, 0, 'b');
        run_for(x, 300);
    } while (server(x, 0)->log.snapshot.last_index < raft_last_index(server(x, 0)) || x->machines[0].count < 6);
    raft_fixture_set_disk_latency(&x->f, 1, 1500);
    heal(x, 1);
    for (raft_time end = now(x) + 1000; now(x) < end && !server(x, 1)->snapshot.put.data;)
        step(x);
    assert_non_null(server(x, 1)->snapshot.put.data);
    isolate(x, 0);
}

/* The snapshot cannot be stored: libraft goes on with nothing stored, and the next heartbeat moves the commit index to
 * that. In a child: 0 it went back, 1 it did not, 42 the guard ended the process. */
static int commit_index_without_a_disk(bool guarded)
{
    struct fixture *x = fixture_new(3, 3, guarded);
    raft_index      highest = 0;
    bool            back = false;

    x->shims[1].fails_puts = true;
    install_slowly(x);
    heal(x, 0);
    for (raft_time end = now(x) + 5000; now(x) < end && !back;) {
        step(x);
        back = server(x, 1)->commit_index < highest;
        highest = server(x, 1)->commit_index;
    }
    return back ? 0 : 1;
}

static void test_row_7_the_commit_index_never_goes_back(void **state)
{
    (void)state;
    assert_int_equal(in_child(commit_index_without_a_disk, false), 0);
    assert_int_equal(in_child(commit_index_without_a_disk, true), 42);
}

/* ---- row 8 ---- */

static bool no_candidate_during_an_install(bool guarded)
{
    struct fixture *x = fixture_new(3, 3, guarded);
    bool            candidate = false;

    install_slowly(x);
    campaign(x, 1);
    for (raft_time end = now(x) + 1000; now(x) < end;) {
        step(x);
        candidate = candidate || (server(x, 1)->snapshot.put.data && server(x, 1)->state == RAFT_CANDIDATE);
    }
    raft_fixture_set_disk_latency(&x->f, 1, 10);
    heal(x, 0);
    run_for(x, 3000);
    (void)elect(x, 0);
    run_for(x, 3000);
    assert_true(agree(x));
    fixture_free(x);
    return !candidate;
}

static void test_row_8_no_candidate_while_a_snapshot_is_installed(void **state)
{
    (void)state;
    prove(no_candidate_during_an_install, ROW << 8);
}

/* ---- row 9 ---- */

enum { ROLLED_BACK = 3, STALE = 4 };

/* A configuration that never gets committed, on the first server; with `compacted` the one before it is in a snapshot
 * only, with `restarted` the server came back from its disk. Returns how many servers the configuration has at the end. */
static int servers_after_rollback(bool guarded, bool compacted, bool restarted)
{
    static struct raft_change change;
    struct fixture           *x = fixture_new(3, 3, guarded);
    unsigned                  n;

    if (compacted) {
        raft_set_snapshot_threshold(server(x, 0), 3);
        raft_set_snapshot_trailing(server(x, 0), 1);
    }
    if (!elect(x, 0))
        return BROKEN;
    run_for(x, 300);
    for (unsigned i = 0; i < 6; i++) {
        (void)submit(x, 0, (char)('a' + i));
        run_for(x, 200);
    }
    isolate(x, 0);
    if (raft_add(server(x, 0), &change, 4, "4", on_changed) != 0)
        return BROKEN;
    run_for(x, 100);
    if (restarted)
        restart_server(x, 0);
    run_for(x, 1500);
    if (!elect(x, 1))
        return BROKEN;
    run_for(x, 300);
    (void)submit(x, 1, 'Z');
    run_for(x, 300);
    heal(x, 0);
    run_for(x, 3000);
    if (!agree(x) || !applied(x, 0, 'Z'))
        return BROKEN;
    n = server(x, 0)->configuration.n;
    fixture_free(x);
    return (int)n;
}

static int rollback_of_compacted(bool guarded) { return servers_after_rollback(guarded, true, false); }
static int rollback_after_restart(bool guarded) { return servers_after_rollback(guarded, false, true); }

static void test_row_9_an_uncommitted_configuration_is_rolled_back(void **state)
{
    (void)state;
    assert_int_equal(in_child(rollback_of_compacted, false), -1);    /* crashes */
    assert_int_equal(in_child(rollback_of_compacted, true), ROLLED_BACK);
    assert_int_equal(in_child(rollback_after_restart, false), STALE);
    assert_int_equal(in_child(rollback_after_restart, true), ROLLED_BACK);
    guard_disabled_rows = ROW << 9;
    assert_int_not_equal(in_child(rollback_of_compacted, true), ROLLED_BACK);
    assert_int_not_equal(in_child(rollback_after_restart, true), ROLLED_BACK);
    guard_disabled_rows = 0;
}

/* The first server comes back with two changes in its log and hears that the first of them is committed. */
static void test_row_9_no_snapshot_has_a_configuration_from_behind_it(void **state)
{
    static struct raft_change first, second;
    struct fixture           *x = fixture_new(3, 3, true);
    struct raft_message       heartbeat = { .type = RAFT_IO_APPEND_ENTRIES };
    raft_index                committed;

    (void)state;
    assert_true(elect(x, 0));
    run_for(x, 300);
    assert_int_equal(raft_add(server(x, 0), &first, 4, "4", on_changed), 0);
    run_for(x, 300);
    committed = raft_last_index(server(x, 0));
    assert_true(guard_may_snapshot(&x->guards[0]));
    isolate(x, 0);
    assert_int_equal(raft_add(server(x, 0), &second, 5, "5", on_changed), 0);
    run_for(x, 100);
    assert_false(guard_may_snapshot(&x->guards[0]));
    restart_server(x, 0);
    heartbeat.append_entries = (struct raft_append_entries){ .term = server(x, 0)->current_term + 1,
                                                             .prev_log_index = committed,
                                                             .prev_log_term = server(x, 0)->current_term,
                                                             .leader_commit = committed };
    inject(x, 0, 1, heartbeat);
    assert_int_equal(raft_last_applied(server(x, 0)), committed);
    assert_int_equal(server(x, 0)->configuration.n, 5);    /* libraft has the second, and takes it for the first */
    assert_false(guard_may_snapshot(&x->guards[0]));
    fixture_free(x);
}

/* ---- row 10 ---- */

static bool request_used_after_its_end;

static void on_dead_request(struct raft_io_send *req, int status)
{
    (void)req;
    (void)status;
    request_used_after_its_end = true;
}

/* The user's struct is his again: he does something else with it. */
static void on_transferred(struct raft_transfer *req)
{
    req->send.cb = on_dead_request;
}

static void finish_timeout_now(struct shim *s)
{
    struct raft_io_send *req = s->timeout_now;

    s->timeout_now = NULL;
    if (req->cb)
        req->cb(req, 0);
}

static bool transfers_own_their_request(bool guarded)
{
    static struct raft_transfer transfer;
    struct fixture             *x = fixture_new(3, 3, guarded);

    request_used_after_its_end = false;
    assert_true(elect(x, 0));
    run_for(x, 300);
    (void)submit(x, 0, 'a');
    run_for(x, 300);
    x->shims[0].keeps_timeout_now = true;
    transfer = (struct raft_transfer){ 0 };
    assert_int_equal(raft_transfer(server(x, 0), &transfer, 2, on_transferred), 0);
    assert_non_null(x->shims[0].timeout_now);
    run_for(x, 3000);    /* the transfer is given up */
    assert_ptr_equal(transfer.send.cb, on_dead_request);
    finish_timeout_now(&x->shims[0]);
    if (guarded) {       /* and the guard's own way */
        assert_int_equal(guard_transfer(&x->guards[0], 2), 0);
        run_for(x, 6000);
        finish_timeout_now(&x->shims[0]);
    }
    fixture_free(x);
    return !request_used_after_its_end;
}

static void test_row_10_a_transfer_owns_its_request(void **state)
{
    (void)state;
    prove(transfers_own_their_request, 0);
}

/* The guard does not stand in the way of what works. */
static void test_a_guarded_cluster_works(void **state)
{
    struct fixture *x = fixture_new(5, 5, true);

    (void)state;
    assert_true(elect(x, 2));
    for (unsigned i = 0; i < 50; i++) {
        run_for(x, 100);
        assert_true(submit(x, 2, (char)('a' + i % 26)));
        if (i == 25)
            raft_fixture_kill(&x->f, 4);
    }
    run_for(x, 1000);
    assert_true(agree(x));
    for (unsigned i = 0; i < 4; i++)
        assert_int_equal(x->machines[i].count, 50);
    for (unsigned i = 0; i < 5; i++)
        assert_int_equal(x->restarts[i], 0);
    fixture_free(x);
}

int main(void)
{
    static const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_row_1_entries_of_old_terms_are_not_committed_by_counting),
        cmocka_unit_test(test_row_2_a_leader_begins_with_an_entry_of_its_term),
        cmocka_unit_test(test_row_3_entries_are_committed_while_the_load_lasts),
        cmocka_unit_test(test_row_4_a_failed_write_ends_the_process),
        cmocka_unit_test(test_row_5_a_late_answer_does_not_reach_another_leader),
        cmocka_unit_test(test_row_6_no_election_on_entries_that_are_not_on_disk),
        cmocka_unit_test(test_row_7_the_commit_index_never_goes_back),
        cmocka_unit_test(test_row_8_no_candidate_while_a_snapshot_is_installed),
        cmocka_unit_test(test_row_9_an_uncommitted_configuration_is_rolled_back),
        cmocka_unit_test(test_row_9_no_snapshot_has_a_configuration_from_behind_it),
        cmocka_unit_test(test_row_10_a_transfer_owns_its_request),
        cmocka_unit_test(test_a_guarded_cluster_works),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
