/* test_orders.c - whether the other nodes are there, asked for a node that does not run. */
#include "cluster/membership/orders.h"

#include <arpa/inet.h>
#include <netinet/in.h>
#include <sys/socket.h>

#include "cluster/membership/membership.h"
#include "cluster/membership/site_rows.h"
#include "tests/unit/storage/fixture.h"

/* Bound, so that nobody else has its port; open: it listens, too. */
static int make_peer(struct cluster_file *f, bool open)
{
    struct sockaddr_in a = { .sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK) };
    socklen_t          size = sizeof(a);
    int                fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);

    assert_int_equal(bind(fd, (struct sockaddr *)&a, size), 0);
    assert_int_equal(getsockname(fd, (struct sockaddr *)&a, &size), 0);
    if (open)
        assert_int_equal(listen(fd, 4), 0);
    (void)snprintf(f->peers[f->peer_count++], sizeof(f->peers[0]), "127.0.0.1:%u", ntohs(a.sin_port));
    return fd;
}

static void test_most_nodes_listen_or_not(void **state)
{
    static const struct { unsigned open, closed; bool most; } cases[] = {
        { 0, 0, false },    /* it is the only one */
        { 1, 0, true },
        { 0, 1, false },    /* one of two is no majority */
        { 2, 0, true },
        { 1, 1, true },
        { 0, 2, false },
        { 1, 2, false },
    };
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct cluster_file f = { .state = CLUSTER_MEMBER, .cluster = 7 };
        int                 fds[4];
        unsigned            listening = 0, all = 0;

        for (unsigned n = 0; n < cases[i].open + cases[i].closed; n++)
            fds[n] = make_peer(&f, n < cases[i].open);
        assert_int_equal(cluster_file_write(folder, &f), ST_OK);
        assert_int_equal(membership_most_listen(folder, &listening, &all), cases[i].most);
        assert_int_equal(listening, 1 + cases[i].open);
        assert_int_equal(all, 1 + f.peer_count);
        for (size_t n = 0; n < f.peer_count; n++)
            (void)close(fds[n]);
    }
}

/* Its founders begin with an empty log when they come back to it: they must not found it again. */
static void test_who_has_not_run_a_shard_joins_it_for_good(void **state)
{
    struct cluster_file f = { .state = CLUSTER_MEMBER, .cluster = 7 };
    (void)state;

    for (unsigned i = 0; i < 2; i++) {
        assert_true(cluster_file_set_lacks(&f, 5, i == 0));
        assert_int_equal(cluster_file_write(folder, &f), ST_OK);
        assert_int_equal(cluster_file_read(folder, &f), ST_OK);
        assert_int_equal(cluster_file_lacks(&f, 5), i == 0);
        assert_true(cluster_file_joined(&f, 5));
        assert_false(cluster_file_joined(&f, 4));
    }
}

static void test_a_store_of_no_cluster_has_no_others(void **state)
{
    unsigned listening, all;
    (void)state;

    assert_false(membership_most_listen(folder, &listening, &all));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_most_nodes_listen_or_not, folder_setup, folder_teardown),
        cmocka_unit_test_setup_teardown(test_who_has_not_run_a_shard_joins_it_for_good, folder_setup, folder_teardown),
        cmocka_unit_test_setup_teardown(test_a_store_of_no_cluster_has_no_others, folder_setup, folder_teardown),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
