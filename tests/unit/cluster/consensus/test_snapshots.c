/* test_snapshots.c - rows of a group from one node to another, over links that break. */
#include "cluster/consensus/state_thread.h"
#include "tests/unit/cluster/snapshots_fixture.h"

/* Rows that name their place and whose they are. */
static void offer_of(uint16_t group, uint64_t id, struct buffer *descriptor)
{
    struct spool *s = rows_begin(&leader, group, id);

    rows_append(s, 0, ROWS, id);
    offer_rows(s, group, id, BLOCKS, descriptor);
}

static void offer(uint64_t id, struct buffer *descriptor)
{
    offer_of(GROUP, id, descriptor);
}

static void test_rows_go_on_where_a_link_broke(void **state)
{
    struct buffer descriptor = { 0 };
    (void)state;

    open_both(4 * 1024 * 1024);    /* the whole takes three quarters of a second */
    offer(5, &descriptor);
    assert_true(snapshots_is_wanted(leader.snapshots, GROUP));
    assert_false(snapshots_fetch(behind.snapshots, 1, GROUP, VIEW("no descriptor"), VIEW("")));
    assert_true(snapshots_fetch(behind.snapshots, 1, GROUP, buffer_view(&descriptor), VIEW("old term")));
    wait_for_size(2 * SPOOL_BLOCK);
    cut_links();
    assert_true(snapshots_fetch(behind.snapshots, 1, GROUP, buffer_view(&descriptor), VIEW("new term")));
    wait_for_size(4 * SPOOL_BLOCK);
    cut_links();
    wait_for_frame("new term");
    check_fetched(5);
    buffer_fini(&descriptor);
    close_both();
}

static void test_newer_rows_take_the_place_of_older_ones(void **state)
{
    struct buffer descriptor = { 0 };
    struct spool *rows;
    (void)state;

    open_both(0);
    rows = rows_begin(&leader, GROUP, 5);
    rows_append(rows, 0, 3 * SPOOL_BLOCK / 16, 5);
    offer_rows(rows, GROUP, 5, BLOCKS, &descriptor);    /* never whole */
    assert_true(snapshots_fetch(behind.snapshots, 1, GROUP, buffer_view(&descriptor), VIEW("old")));
    wait_for_size(2 * SPOOL_BLOCK);
    offer(6, &descriptor);    /* the older are gone there */
    assert_true(snapshots_fetch(behind.snapshots, 1, GROUP, buffer_view(&descriptor), VIEW("new")));
    wait_for_frame("new");
    check_fetched(6);
    buffer_fini(&descriptor);
    close_both();
}

static off_t size_of(const char *name)
{
    struct stat st = { 0 };

    (void)stat(in_folder(name), &st);
    return st.st_size;
}

/* Else the leader takes back what the last ones wait for, and has to write it again. */
static void test_groups_take_turns_where_the_rate_is_the_limit(void **state)
{
    struct buffer descriptor = { 0 };
    (void)state;

    open_apart(8 * 1024 * 1024);
    for (uint16_t group = OTHER; group <= GROUP; group++) {
        offer_of(group, 5, &descriptor);
        assert_true(snapshots_fetch(behind.snapshots, 1, group, buffer_view(&descriptor), VIEW("")));
    }
    join_both();    /* not before: both begin at once */
    wait_for(&behind.fetched, 1);
    assert_true(size_of("behind/1-0.in") >= BLOCKS / 2 * SPOOL_BLOCK);
    assert_true(size_of("behind/2-0.in") >= BLOCKS / 2 * SPOOL_BLOCK);
    buffer_fini(&descriptor);
    close_both();
}

/* Whoever forgets had heard of them once, and is just being told again. */
static void test_rows_that_are_told_of_again_stay(void **state)
{
    struct buffer descriptor = { 0 };
    struct buffer newer = { 0 };
    (void)state;

    open_both(0);
    offer(5, &descriptor);
    assert_true(snapshots_fetch(behind.snapshots, 1, GROUP, buffer_view(&descriptor), VIEW("first")));
    wait_for(&behind.fetched, 1);
    offer(6, &newer);    /* what is forgotten now cannot be had again */
    assert_true(snapshots_fetch(behind.snapshots, 1, GROUP, buffer_view(&descriptor), VIEW("second")));
    snapshots_forget(behind.snapshots, GROUP, 1);
    assert_true(snapshots_fetch(behind.snapshots, 1, GROUP, buffer_view(&descriptor), VIEW("third")));
    wait_for(&behind.fetched, 3);
    check_fetched(5);
    buffer_fini(&descriptor);
    buffer_fini(&newer);
    close_both();
}

/* ---- a restore that was cut off ---- */

struct machine {
    struct state_machine machine;
    uint64_t             image;
    unsigned             restored;
};

static uint64_t image_index(const struct state_machine *sm)
{
    return CONTAINER_OF(sm, const struct machine, machine)->image;
}

static enum status restore(struct state_machine *sm, uint64_t index, struct rows_source *rows)
{
    struct machine    *m = CONTAINER_OF(sm, struct machine, machine);
    struct rows_reader r;
    uint64_t           pair[2];

    rows_reader_begin(&r, rows);
    assert_true(rows_reader_next(&r, read_pair, pair));
    assert_int_equal(pair[1], 8);
    rows_reader_end(&r);
    m->image = index;
    m->restored++;
    return ST_OK;
}

static void test_a_start_finishes_what_a_crash_cut_off(void **state)
{
    static const struct state_machine_ops ops = { .image_index = image_index, .restore = restore };
    struct machine                        m = { .machine = { &ops, 1 } };
    struct state_machine                 *machines[GROUPS] = { [1] = &m.machine };
    struct snapshots_config               config = { .folder = in_folder("s"), .groups = GROUPS };
    struct spool                         *s;
    (void)state;

    db = state_db_open_memory((struct value_cipher){ 0 });
    config.db = db;
    assert_int_equal(snapshots_mend(&config, machines), ST_OK);    /* no folder yet */
    assert_int_equal(file_make_folder(config.folder), ST_OK);
    assert_int_equal(spool_create(in_folder("s/1-44.restore"), db, &s), ST_OK);
    spool_append(s, (struct view){ (const char *)&(uint64_t[2]){ 0, 8 }, 16 });
    assert_int_equal(spool_finish(s, true), ST_OK);
    spool_close(s);
    assert_int_equal(snapshots_mend(&config, machines), ST_OK);
    assert_int_equal(m.image, 44);
    assert_int_equal(snapshots_mend(&config, machines), ST_OK);
    assert_int_equal(m.restored, 1);
    db->ops->close(db);
}

/* ---- whoever copies the state asks whether a restore is under way ---- */

static struct state_thread *state_thread;
static struct mailbox       back;
static atomic_uint          odd, restored, given_back;

static void open_given_back(struct letter *l, void *owner)
{
    (void)l;
    (void)owner;
    atomic_fetch_add(&given_back, 1);
}

static void start_state_thread(struct state_machine **machines)
{
    atomic_store(&given_back, 0);
    assert_true(mailbox_init(&back));
    state_thread = state_thread_new();
    assert_int_equal(state_thread_start(state_thread, &(struct state_thread_config){ .machines = machines,
                                                                                     .groups = GROUPS,
                                                                                     .back = &back,
                                                                                     .entry_applied = open_given_back,
                                                                                     .snapshots = behind.snapshots,
                                                                                     .db = db }),
                     ST_OK);
}

static void end_state_thread(void)
{
    state_thread_stop(state_thread);
    state_thread_free(state_thread);
    mailbox_fini(&back);
}

static enum status restore_and_look(struct state_machine *sm, uint64_t index, struct rows_source *rows)
{
    atomic_store(&odd, state_thread_replaced(state_thread) % 2);
    return restore(sm, index, rows);
}

static void open_done(struct letter *l, void *owner)
{
    (void)owner;
    atomic_store(&restored, CONTAINER_OF(l, struct state_task, letter)->status == ST_OK);
}

static void offer_fetched(uint16_t group)
{
    char          name[32];
    struct spool *s;

    (void)snprintf(name, sizeof(name), "behind/%u-0.in", group);
    assert_int_equal(spool_create(in_folder(name), db, &s), ST_OK);
    spool_append(s, (struct view){ (const char *)&(uint64_t[2]){ 0, 8 }, 16 });
    assert_int_equal(spool_finish(s, true), ST_OK);
    spool_close(s);
}

static void test_a_restore_is_seen_from_outside(void **state)
{
    static const struct state_machine_ops ops = { .image_index = image_index, .restore = restore_and_look };
    struct machine                        m = { .machine = { &ops, 1 } };
    struct state_machine                 *machines[GROUPS] = { [1] = &m.machine };
    struct state_task                     task = { .kind = STATE_RESTORE, .group = 1, .index = 44, .done = open_done };
    uint64_t                              until;
    (void)state;

    open_both(0);
    offer_fetched(1);
    start_state_thread(machines);
    assert_int_equal(state_thread_replaced(state_thread), 0);
    state_thread_post(state_thread, &task);
    until = clock_monotonic_ms() + PATIENCE_MS;
    while (!atomic_load(&restored) && clock_monotonic_ms() < until) {
        (void)poll(NULL, 0, 2);
        (void)mailbox_drain(&back, NULL);
    }
    assert_int_equal(m.image, 44);
    assert_int_equal(atomic_load(&odd), 1);
    assert_int_equal(state_thread_replaced(state_thread), 2);
    end_state_thread();
    close_both();
}

/* ---- a copy takes as long as it takes: all groups go on meanwhile ---- */

static atomic_uint applied[GROUPS], copying;
static uint16_t    awaited_group;    /* whose entry the copy waits for */
static atomic_bool copied, too_early;

/* Behind a restore comes what follows its index. */
static void apply_and_note(struct state_machine *sm, const struct apply_context *at, struct view command,
                           struct answer *out)
{
    const struct machine *m = CONTAINER_OF(sm, struct machine, machine);
    (void)command;
    (void)out;

    if (at->index > 44 && m->image != 44)
        atomic_store(&too_early, true);
    atomic_fetch_add(&applied[sm->group], 1);
}

static void checkpoint_at_once(struct state_machine *sm, uint64_t index, void (*done)(void *arg), void *arg)
{
    if (atomic_load(&copying) && !atomic_load(&copied))
        atomic_store(&too_early, true);
    CONTAINER_OF(sm, struct machine, machine)->image = index;
    done(arg);
}

static enum status restore_behind_copy(struct state_machine *sm, uint64_t index, struct rows_source *rows)
{
    if (!atomic_load(&copied))
        atomic_store(&too_early, true);
    return restore(sm, index, rows);
}

/* Has no end before two entries that came meanwhile are applied. */
static void copy_slowly(const struct state_machine *sm, struct buffer *out, const struct rows_outlet *outlet)
{
    (void)sm;
    (void)outlet;
    atomic_store(&copying, 1);
    wait_for(&applied[awaited_group], 2);
    buffer_append(out, "rows", 4);
    atomic_store(&copied, true);
}

static const struct state_machine_ops copied_ops = {
    .image_index = image_index,
    .apply = apply_and_note,
    .checkpoint = checkpoint_at_once,
    .save_image = copy_slowly,
    .restore = restore_behind_copy,
};

static void post_entry(struct committed *entry, uint16_t group, uint64_t index)
{
    static const char command[] = "\1\0\0\0x";    /* its length, and a byte */

    *entry = (struct committed){ .group = group, .index = index, .commands = { command, 5 } };
    state_thread_address(state_thread, entry);
    mailbox_post(state_thread_mailbox(state_thread), &entry->letter);
}

static void await_given_back(unsigned count)
{
    uint64_t until = clock_monotonic_ms() + PATIENCE_MS;

    while (atomic_load(&given_back) < count && clock_monotonic_ms() < until) {
        (void)poll(NULL, 0, 2);
        (void)mailbox_drain(&back, NULL);
    }
    assert_int_equal(atomic_load(&given_back), count);
}

/* GROUP is copied from now on, until two entries of `awaited` are applied. */
static void begin_copy(struct state_machine **machines, struct state_task *save, uint16_t awaited)
{
    open_both(0);
    awaited_group = awaited;
    for (unsigned i = 0; i < GROUPS; i++)
        atomic_store(&applied[i], 0);
    atomic_store(&copying, 0);
    atomic_store(&copied, false);
    atomic_store(&too_early, false);
    start_state_thread(machines);
    *save = (struct state_task){ .kind = STATE_SAVE, .group = GROUP, .id = 7, .done = open_given_back };
    state_thread_post(state_thread, save);
    wait_for(&copying, 1);
}

static void end_copy(struct state_task *save)
{
    assert_false(atomic_load(&too_early));
    assert_int_equal(save->status, ST_OK);
    assert_int_equal(save->index, 0);    /* without the entries that came meanwhile */
    assert_true(spool_blocks(save->saved) > 0);
    spool_close(save->saved);
    end_state_thread();
    close_both();
}

static void test_a_group_goes_on_while_it_is_copied(void **state)
{
    struct machine        m = { .machine = { &copied_ops, GROUP } };
    struct state_machine *machines[GROUPS] = { [GROUP] = &m.machine };
    struct state_task     checkpoint = { .kind = STATE_CHECKPOINT, .group = GROUP, .index = 1, .done = open_given_back };
    struct state_task     save;
    struct committed      entries[2];
    (void)state;

    begin_copy(machines, &save, GROUP);
    post_entry(&entries[0], GROUP, 1);
    state_thread_post(state_thread, &checkpoint);    /* it would change what is copied */
    post_entry(&entries[1], GROUP, 2);
    await_given_back(4);
    assert_int_equal(m.image, 2);                    /* with what was applied while it waited */
    end_copy(&save);
}

static void test_what_follows_a_restore_waits_with_it_for_the_copy(void **state)
{
    struct machine        m[GROUPS] = { [OTHER].machine = { &copied_ops, OTHER }, [GROUP].machine = { &copied_ops, GROUP } };
    struct state_machine *machines[GROUPS] = { [OTHER] = &m[OTHER].machine, [GROUP] = &m[GROUP].machine };
    struct state_task     from_another = { .kind = STATE_RESTORE, .group = GROUP, .index = 44, .done = open_given_back };
    struct state_task     save;
    struct committed      entries[3];
    (void)state;

    begin_copy(machines, &save, OTHER);
    offer_fetched(GROUP);
    state_thread_post(state_thread, &from_another);
    post_entry(&entries[0], GROUP, 45);
    post_entry(&entries[1], OTHER, 1);
    post_entry(&entries[2], OTHER, 2);
    await_given_back(5);
    assert_int_equal(from_another.status, ST_OK);
    assert_int_equal(atomic_load(&applied[GROUP]), 1);
    end_copy(&save);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_rows_go_on_where_a_link_broke, folder_setup, folder_teardown),
        cmocka_unit_test_setup_teardown(test_newer_rows_take_the_place_of_older_ones, folder_setup, folder_teardown),
        cmocka_unit_test_setup_teardown(test_groups_take_turns_where_the_rate_is_the_limit, folder_setup,
                                        folder_teardown),
        cmocka_unit_test_setup_teardown(test_rows_that_are_told_of_again_stay, folder_setup, folder_teardown),
        cmocka_unit_test_setup_teardown(test_a_start_finishes_what_a_crash_cut_off, folder_setup, folder_teardown),
        cmocka_unit_test_setup_teardown(test_a_restore_is_seen_from_outside, folder_setup, folder_teardown),
        cmocka_unit_test_setup_teardown(test_a_group_goes_on_while_it_is_copied, folder_setup, folder_teardown),
        cmocka_unit_test_setup_teardown(test_what_follows_a_restore_waits_with_it_for_the_copy, folder_setup,
                                        folder_teardown),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
