/* test_state_cipher.c - sealed on one thread, opened on another, and nothing to read in the files. */
#include "storage/state/state_cipher.h"

#include <poll.h>

#include "storage/db/crypt.h"
#include "tests/unit/storage/state_fixture.h"

static struct master_key master = { .bytes = { 1, 2, 3 }, .source = "test" };

static void wait_for(struct mailbox *box)
{
    struct pollfd ready = { .fd = box->event_fd, .events = POLLIN };

    while (mailbox_drain(box, NULL) == 0) {
        if (mailbox_may_sleep(box)) {
            assert_int_equal(poll(&ready, 1, 30000), 1);
            mailbox_clear_event(box);
            mailbox_woken(box);
        }
    }
}

static bool secret_found;

static enum status look_for_secret(void *arg, const char *path)
{
    struct buffer content;
    char          whole[512];

    (void)arg;
    (void)snprintf(whole, sizeof(whole), "%s/%s", in_folder("state"), path);
    buffer_init(&content);
    assert_int_equal(file_read(whole, 64 * MIB, &content), ST_OK);
    secret_found = secret_found || memmem(buffer_view(&content).p, buffer_len(&content), "secret", 6) != NULL;
    buffer_fini(&content);
    return ST_OK;
}

static struct crypt *crypt_made(void)
{
    struct crypt *c = NULL;

    assert_int_equal(crypt_create(in_folder("keyring"), &master), ST_OK);
    assert_int_equal(crypt_open(in_folder("keyring"), &master, &c), ST_OK);
    return c;
}

static bool give_secret(struct checkpoint *c, struct body_place *place, struct view *body)
{
    static unsigned given;

    (void)c;
    *place = (struct body_place){ 1, 1 };
    *body = VIEW("a secret body");
    return given++ == 0;
}

static void assert_body(struct state_store *s)
{
    struct body_reader *r = body_reader_open(state_store_db(s), GROUP, 1, 1, 1);
    struct view         body;
    uint64_t            n;

    assert_int_equal(body_reader_next(r, &n, &body), ST_OK);
    assert_true(view_eq_str(body, "a secret body"));
    body_reader_close(r);
}

static void test_what_users_wrote_is_sealed_in_the_files(void **state)
{
    struct crypt          *crypt = crypt_made();
    struct state_cipher   *cipher = state_cipher_new(crypt);
    struct state_store    *s = open_store(state_cipher_hooks(cipher), false);
    struct rows           *rows = rows_new(state_store_db(s), GROUP);
    struct view            key = VIEW("\x08\0\x07topic");
    struct mailbox         box;
    struct test_checkpoint job = { .job = { .rows = rows,
                                            .image = { .index = 1 },
                                            .generation = state_store_next_generation(s),
                                            .next_body = give_secret,
                                            .reply = &box,
                                            .done = count_done } };
    struct buffer          room;
    struct view            value;

    (void)state;
    assert_true(mailbox_init(&box));
    buffer_init(&room);
    rows_put(rows, key, VIEW("a secret message"));
    rows_freeze(rows);
    state_store_checkpoint(s, &job.job);
    wait_for(&box);
    assert_true(job.done);
    assert_true(rows_get(rows, key, &room, &value));
    assert_true(view_eq_str(value, "a secret message"));
    assert_body(s);
    rows_free(rows);
    state_store_close(s);

    secret_found = false;
    assert_int_equal(file_walk(in_folder("state"), look_for_secret, NULL), ST_OK);
    assert_false(secret_found);
    state_cipher_free(cipher);
    crypt_close(crypt);
    buffer_fini(&room);
    mailbox_fini(&box);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_what_users_wrote_is_sealed_in_the_files, folder_setup, folder_teardown),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
