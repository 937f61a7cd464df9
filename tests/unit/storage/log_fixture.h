#pragma once
/* log_fixture.h - a log in the test's folder, requests that count their done(), and images to compare. */
#include <poll.h>
#include <sys/resource.h>
#include <sys/wait.h>

#include "broker/lib/base/clock.h"
#include "broker/lib/base/mailbox.h"
#include "broker/lib/base/mem.h"
#include "storage/log/log_store.h"
#include "tests/unit/storage/fixture.h"

enum { ENTRIES_MAX = 4 };

/* One request with room for what it points to. */
struct job {
    struct log_request request;
    struct log_entry   entries[ENTRIES_MAX];
    char              *data;
    unsigned           number;    /* of all jobs submitted */
};

static struct {
    struct mailbox           mailbox;
    struct log_store_options options;
    struct log_store        *store;
    unsigned                 submitted;
    unsigned                 done;
    size_t                   letters;
    bool                     in_order;    /* done() comes in the order of submit */
    void (*on_done)(const struct job *j);
} fixture;

/* Letter `i` of an entry's data tells group, index and version. */
UNUSED static void fill_data(char *p, size_t len, uint16_t group, uint64_t index, unsigned version)
{
    for (size_t i = 0; i < len; i++)
        p[i] = (char)('A' + (group * 7 + index * 31 + version * 101 + i * 13) % 61);
}

/* 0 to 3,000 bytes. */
UNUSED static size_t data_len(uint64_t index)
{
    return index * 97 % 3001;
}

UNUSED static void log_setup_options(void)
{
    static char path[sizeof(folder) + 8];

    (void)snprintf(path, sizeof(path), "%s/log", folder);
    memset(&fixture, 0, sizeof(fixture));
    fixture.in_order = true;
    fixture.options = (struct log_store_options){ .path = path, .profile = DB_EDGE, .done = &fixture.mailbox };
}

UNUSED static void log_open(void)
{
    if (!mailbox_init(&fixture.mailbox))
        fail();
    assert_int_equal(log_store_open(&fixture.options, &fixture.store), ST_OK);
}

UNUSED static void drain(void)
{
    fixture.letters += mailbox_drain(&fixture.mailbox, NULL);
}

UNUSED static void log_close_store(void)
{
    log_store_close(fixture.store);
    drain();
    assert_int_equal(fixture.done, fixture.submitted);
    mailbox_fini(&fixture.mailbox);
    fixture.store = NULL;
}

UNUSED static void job_done(struct log_request *r)
{
    struct job *j = (struct job *)r;    /* the first member */

    fixture.in_order &= j->number == fixture.done;
    fixture.done++;
    if (fixture.on_done)
        fixture.on_done(j);
    free(j->data);
    free(j);
}

UNUSED static void submit(struct job *j)
{
    j->number = fixture.submitted++;
    j->request.done = job_done;
    log_submit(log_store_log(fixture.store), &j->request);
}

/* Until `done` requests are done, a minute at most. */
UNUSED static void wait_for(unsigned done)
{
    uint64_t end_ms = clock_monotonic_ms() + 60000;

    drain();
    while (fixture.done < done && clock_monotonic_ms() < end_ms) {
        if (mailbox_may_sleep(&fixture.mailbox)) {
            struct pollfd p = { .fd = fixture.mailbox.event_fd, .events = POLLIN };

            (void)poll(&p, 1, 1000);
            mailbox_clear_event(&fixture.mailbox);
        }
        mailbox_woken(&fixture.mailbox);
        drain();
    }
    assert_true(fixture.done >= done);
}

UNUSED static void wait_for_all(void)
{
    wait_for(fixture.submitted);
}

UNUSED static void append_sized(uint16_t group, uint64_t index, unsigned count, uint64_t term, unsigned version,
                                size_t len)
{
    struct job *j = mem_zalloc(sizeof(*j));

    assert_true(count <= ENTRIES_MAX);
    j->data = mem_alloc(count * len + 1);
    for (unsigned i = 0; i < count; i++) {
        char *p = j->data + i * len;

        fill_data(p, len, group, index + i, version);
        j->entries[i] = (struct log_entry){ .term = term, .kind = 1, .data = { p, len } };
    }
    j->request = (struct log_request){
        .kind = LOG_APPEND, .group = group, .index = index, .entries = j->entries, .count = count
    };
    submit(j);
}

UNUSED static void append_one(uint16_t group, uint64_t index, uint64_t term, unsigned version)
{
    append_sized(group, index, 1, term, version, data_len(index));
}

UNUSED static void truncate_at(uint16_t group, uint64_t index)
{
    struct job *j = mem_zalloc(sizeof(*j));

    j->request = (struct log_request){ .kind = LOG_TRUNCATE, .group = group, .index = index };
    submit(j);
}

/* The snapshot stands at `snapshot_index`; entries from `keep_from` on stay. */
UNUSED static void snapshot_at(uint16_t group, uint64_t snapshot_index, uint64_t keep_from)
{
    struct job *j = mem_zalloc(sizeof(*j));

    j->request = (struct log_request){ .kind = LOG_SNAPSHOT, .group = group, .index = keep_from };
    j->request.snapshot = (struct log_snapshot){ .index = snapshot_index,
                                                 .term = 1,
                                                 .configuration_index = 1,
                                                 .configuration = VIEW("three voters"),
                                                 .data = VIEW("image") };
    submit(j);
}

UNUSED static void set_term(uint16_t group, uint64_t term, uint64_t vote)
{
    log_set_term(log_store_log(fixture.store), group, term, vote);
}

UNUSED static struct log_image load(uint16_t group)
{
    struct log_image image;

    assert_int_equal(log_load(log_store_log(fixture.store), group, &image), ST_OK);
    return image;
}

UNUSED static enum status load_fails(uint16_t group)
{
    struct log_image image;
    enum status      st = log_load(log_store_log(fixture.store), group, &image);

    assert_int_not_equal(st, ST_OK);
    return st;
}

UNUSED static void assert_entry(const struct log_image *image, uint16_t group, uint64_t index, uint64_t term,
                                unsigned version, size_t len)
{
    const struct log_entry *e;
    char                   *expected = mem_alloc(len + 1);

    assert_true(index >= image->first && index - image->first < image->count);
    e = &image->entries[index - image->first];
    fill_data(expected, len, group, index, version);
    assert_int_equal(e->term, term);
    assert_int_equal(e->kind, 1);
    assert_int_equal(e->data.len, len);
    assert_memory_equal(e->data.p, expected, len);
    free(expected);
}

/* Entries first..last, each as append_one() makes it, and nothing else. */
UNUSED static void assert_entries(uint16_t group, uint64_t first, uint64_t last, uint64_t term, unsigned version)
{
    struct log_image image = load(group);

    assert_int_equal(image.first, first);
    assert_int_equal(image.count, last + 1 - first);
    for (uint64_t index = first; index <= last; index++)
        assert_entry(&image, group, index, term, version, data_len(index));
    log_image_free(&image);
}

UNUSED static int log_setup(void **state)
{
    if (folder_setup(state) != 0)
        return -1;
    log_setup_options();
    log_open();
    return 0;
}

UNUSED static int log_teardown(void **state)
{
    if (fixture.store)
        log_close_store();
    return folder_teardown(state);
}

UNUSED static void reopen(void)
{
    struct log_store_options o = fixture.options;

    wait_for_all();
    log_close_store();
    log_setup_options();
    fixture.options = o;
    log_open();
}
