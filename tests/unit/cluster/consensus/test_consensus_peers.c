/* test_consensus_peers.c - the links thread runs a round only for mail that cannot make it wait for the disk. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "cluster/consensus/consensus_parts.h"

enum { TERM = 7 };

static bool has_deferred_work;

#define group_term(g) TERM
#define group_has_deferred_work(g) has_deferred_work
#include "cluster/consensus/consensus_peers.c" /* NOLINT(bugprone-suspicious-include) */

static struct member    members[2] = { { .group = (struct group *)members } };
static uint64_t         both_awake = 3;
static struct consensus node = { .config.groups = 2, .members = members, .awake = { &both_awake, 1 }, .open = true, .knows_time = true };

static void receive(enum link_kind kind, char type, char group, char term, size_t len)
{
    static char frame[2 * OPEN_HERE_MAX];

    frame[1] = type;
    frame[3] = group;
    frame[WIRE_HEAD - 1] = term;
    post_mail(&node, kind, 2, (struct view){ frame, len });
}

/* Behind a heartbeat, which alone would be opened. */
static bool is_opened_here(enum link_kind kind, char type, char group, char term, size_t len)
{
    bool is_opened;

    receive(LINK_RAFT, RAFT_IO_APPEND_ENTRIES, 0, TERM, 64);
    receive(kind, type, group, term, len);
    is_opened = may_open_here(&node);
    free(node.received.newest);
    free(node.received.oldest);
    node.received = (struct letter_chain){ 0 };
    return is_opened;
}

static void test_elections_and_much_mail_go_to_the_consensus_thread(void **state)
{
    static const struct {
        enum link_kind kind;
        char           type, group, term;
        size_t         len;
        bool           is_opened;
    } cases[] = {
        { LINK_RAFT, RAFT_IO_APPEND_ENTRIES_RESULT, 0, TERM, 64, true },
        { LINK_PROPOSAL, 0, 0, 0, 64, true },
        { LINK_LEASE, 0, 0, 0, 64, true },
        { LINK_RAFT, RAFT_IO_APPEND_ENTRIES, 0, TERM + 1, 64, false },
        { LINK_RAFT, RAFT_IO_APPEND_ENTRIES_RESULT, 0, TERM + 1, 64, false },
        { LINK_RAFT, RAFT_IO_REQUEST_VOTE, 0, TERM, 64, false },
        { LINK_RAFT, RAFT_IO_TIMEOUT_NOW, 0, TERM, 64, false },
        { LINK_RAFT, RAFT_IO_INSTALL_SNAPSHOT, 0, TERM, 64, false },
        { LINK_RAFT, RAFT_IO_APPEND_ENTRIES, 1, TERM, 64, false },
        { LINK_RAFT, RAFT_IO_APPEND_ENTRIES, 2, TERM, 64, false },
        { LINK_RAFT, RAFT_IO_APPEND_ENTRIES, 0, TERM, OPEN_HERE_MAX, false },
        { LINK_CONFIRMED, 0, 0, 0, 64, false },
    };
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(cases); i++)
        assert_int_equal(is_opened_here(cases[i].kind, cases[i].type, cases[i].group, cases[i].term, cases[i].len),
                         cases[i].is_opened);
}

static void test_mail_passes_neither_a_held_message_nor_earlier_mail(void **state)
{
    struct letter earlier;
    (void)state;

    has_deferred_work = true;
    assert_false(is_opened_here(LINK_LEASE, 0, 0, 0, 64));
    has_deferred_work = false;
    mailbox_post(&node.mailbox, &earlier);
    assert_false(is_opened_here(LINK_LEASE, 0, 0, 0, 64));
    atomic_store(&node.mailbox.top, NULL);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_elections_and_much_mail_go_to_the_consensus_thread),
        cmocka_unit_test(test_mail_passes_neither_a_held_message_nor_earlier_mail),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
