#pragma once
/*
 * snapshots_fixture.h - two nodes in one process: one has rows of a group, the other one lacks them.
 *
 * Threads    main, but for on_fetched() and on_copy(): "snapshots".
 */
#include <netinet/in.h>
#include <poll.h>
#include <sys/socket.h>
#include <sys/stat.h>

#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"
#include "cluster/consensus/snapshots.h"
#include "storage/state/spool.h"
#include "storage/state/state_db.h"
#include "tests/unit/storage/fixture.h"

enum { OTHER = 1, GROUP = 2, GROUPS = 3, PATIENCE_MS = 30000, BLOCKS = 12, ROWS = BLOCKS * SPOOL_BLOCK / 16 - 5 };
enum { FRAMES = 16 };

struct side {
    struct links     *links;
    struct snapshots *snapshots;
    atomic_uint       up;
    atomic_uint       fetched;
    char              frames[FRAMES][16];    /* each is written once, before `fetched` counts it */
};

static struct state_db *db;
static struct side      leader, behind;
static void (*write_copy)(struct spool *rows);            /* of what the one behind has; NULL: nothing */

static void on_peer(void *context, const struct link_peer *peer, bool up)
{
    (void)peer;
    atomic_store(&((struct side *)context)->up, up);
}

static void on_fetched(void *context, uint64_t from, uint16_t group, struct view frame)
{
    struct side *s = context;
    unsigned     n = atomic_load(&s->fetched);

    assert_int_equal(from, 1);
    assert_true(group == GROUP || group == OTHER);
    assert_true(n < FRAMES);
    (void)snprintf(s->frames[n], sizeof(s->frames[n]), "%.*s", VIEW_ARG(frame));
    atomic_store(&s->fetched, n + 1);
}

/* In a file as an offer or a copy has it. */
static struct spool *rows_begin(const struct side *s, uint16_t group, uint64_t id)
{
    char          path[FILE_PATH_MAX];
    struct spool *rows;

    snapshots_path(s->snapshots, group, id, path);
    assert_int_equal(spool_create(path, db, &rows), ST_OK);
    return rows;
}

static void on_copy(void *context, uint16_t group)
{
    struct side  *s = context;
    struct spool *rows = NULL;

    if (write_copy) {
        rows = rows_begin(s, group, 99);
        write_copy(rows);
        assert_int_equal(spool_finish(rows, false), ST_OK);
    }
    snapshots_copied(s->snapshots, group, 99, rows);
}

static void wait_for(atomic_uint *what, unsigned least)
{
    uint64_t until = clock_monotonic_ms() + PATIENCE_MS;

    while (atomic_load(what) < least && clock_monotonic_ms() < until)
        (void)poll(NULL, 0, 5);
    assert_true(atomic_load(what) >= least);
}

static void open_side(struct side *s, unsigned site, const char *folder_name, uint64_t rate)
{
    const struct snapshots_config config = {
        .folder = in_folder(folder_name),
        .db = db,
        .groups = GROUPS,
        .rate = rate,
        .fetched = on_fetched,
        .copy = on_copy,
        .context = s,
    };

    *s = (struct side){ .links = links_new(), .snapshots = snapshots_new() };
    links_watch(s->links, on_peer, s);
    snapshots_listen(s->snapshots, s->links);
    assert_int_equal(snapshots_start(s->snapshots, &config), ST_OK);
    assert_int_equal(links_start(s->links, &(struct links_config){ .site = site,
                                                                   .incarnation = site,
                                                                   .cluster_name = "test",
                                                                   .name = "n@127.0.0.1",
                                                                   .host = "127.0.0.1",
                                                                   .plain = true,
                                                                   .silent_ms = PATIENCE_MS }),
                     ST_OK);
}

static void close_side(struct side *s)
{
    snapshots_stop(s->snapshots);
    links_stop(s->links);
    links_free(s->links);
    snapshots_free(s->snapshots);
}

static void open_apart(uint64_t rate)
{
    db = state_db_open_memory((struct value_cipher){ 0 });
    open_side(&leader, 1, "leader", 0);
    open_side(&behind, 2, "behind", rate);
}

static void join_both(void)
{
    links_add_address(behind.links, links_address(leader.links), NULL);
    wait_for(&leader.up, 1);
    wait_for(&behind.up, 1);
}

static void open_both(uint64_t rate)
{
    open_apart(rate);
    join_both();
}

static void close_both(void)
{
    close_side(&behind);
    close_side(&leader);
    db->ops->close(db);
}

/* ---- rows: each names its place, and whose it is ---- */

static void rows_append(struct spool *s, uint64_t from, uint64_t to, uint64_t mark)
{
    for (uint64_t i = from; i < to; i++)
        spool_append(s, (struct view){ (const char *)&(uint64_t[2]){ i, mark }, 16 });
}

/* The leader's, of which it may have fewer blocks than it says. */
static void offer_rows(struct spool *s, uint16_t group, uint64_t id, uint32_t blocks, struct buffer *descriptor)
{
    assert_int_equal(spool_finish(s, false), ST_OK);
    assert_true(spool_blocks(s) <= blocks);
    snapshots_offer(leader.snapshots, group, id, s);
    buffer_clear(descriptor);
    snapshots_describe(descriptor, id, blocks);
}

static bool read_pair(struct cursor *c, void *item)
{
    struct view v = read_bytes(c, 16);

    if (!cursor_failed(c))
        memcpy(item, v.p, 16);
    return true;
}

static void wait_for_size(off_t bytes)
{
    const char *path = in_folder("behind/2-0.in");
    uint64_t    until = clock_monotonic_ms() + PATIENCE_MS;
    struct stat st = { 0 };

    while ((stat(path, &st) != 0 || st.st_size < bytes) && clock_monotonic_ms() < until)
        (void)poll(NULL, 0, 2);
    assert_true(st.st_size >= bytes);
}

/* It may have been told of others before. */
static void wait_for_frame(const char *frame)
{
    unsigned times = 0;

    do {
        wait_for(&behind.fetched, ++times);
    } while (strcmp(behind.frames[times - 1], frame) != 0);
}

static void check_rows(struct spool *s, uint64_t id)
{
    struct rows_reader r;
    uint64_t           pair[2];
    uint64_t           count = 0;

    rows_reader_begin(&r, spool_rows(s));
    for (; count < ROWS; count++) {
        assert_true(rows_reader_next(&r, read_pair, pair));
        assert_true(pair[0] == count && pair[1] == id);
    }
    assert_true(rows_reader_is_done(&r));
    rows_reader_end(&r);
}

static void check_fetched(uint64_t id)
{
    char          path[FILE_PATH_MAX];
    struct spool *s;

    assert_int_equal(snapshots_take(behind.snapshots, GROUP, 77, path), ST_OK);
    assert_int_equal(spool_open(path, db, &s), ST_OK);
    check_rows(s, id);
    spool_close(s);
    snapshots_restored(behind.snapshots, GROUP, 77);
}

/* As a cable that is pulled: both ends of every connection in this process. */
static void cut_links(void)
{
    for (int fd = 3; fd < 256; fd++) {
        struct sockaddr_in peer;
        socklen_t          size = sizeof(peer);

        if (getpeername(fd, (struct sockaddr *)&peer, &size) == 0 && peer.sin_family == AF_INET)
            (void)shutdown(fd, SHUT_RDWR);
    }
}
