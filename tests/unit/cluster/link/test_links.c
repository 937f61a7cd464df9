/* test_links.c - several nodes' links in one process, over loopback. */
#include <arpa/inet.h>
#include <errno.h>
#include <poll.h>
#include <pthread.h>
#include <semaphore.h>
#include <setjmp.h>
#include <signal.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#include <cmocka.h>
#include <openssl/pem.h>
#include <openssl/x509v3.h>

#include "broker/lib/base/clock.h"
#include "broker/lib/base/cursor.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "cluster/link/link_hello.h"
#include "cluster/link/links.h"
#include "tests/unit/cluster/links_fixture.h"

/* ---- meeting ---- */

static void test_all_meet_through_one(void **state)
{
    (void)state;
    for (unsigned i = 1; i <= 3; i++)
        start_plain(i);
    introduce(2, 3);    /* nobody knows node 1, which knows 3 */
    introduce(1, 3);
    introduce(1, 1);    /* itself does no harm */
    for (unsigned i = 1; i <= 3; i++)
        wait_for(&nodes[i], &nodes[i].up, 2);
    for (unsigned i = 1; i <= 3; i++)
        assert_int_equal(links_each_up(nodes[i].links, NULL, NULL), 2);
}

/* "127.2" counts as a name, and resolves without DNS to a loopback address at which no node listens. */
static void test_nodes_meet_although_their_names_have_old_addresses(void **state)
{
    (void)state;
    start_plain(1);
    for (unsigned i = 2; i <= 3; i++) {
        struct links_config config = plain_config(i);

        config.advertise = "127.2";
        assert_int_equal(start(i, &config), ST_OK);
        introduce(i, 1);
    }
    for (unsigned i = 1; i <= 3; i++)
        wait_for(&nodes[i], &nodes[i].up, 2);
}

static void test_messages_keep_their_order(void **state)
{
    (void)state;
    start_plain(1);
    start_plain(2);
    introduce(2, 1);    /* the higher dials: it is dialled in turn */
    wait_for(&nodes[1], &nodes[1].up, 1);
    wait_for(&nodes[2], &nodes[2].up, 1);
    for (uint32_t i = 0; i < 20000; i++) {
        send_number(1, 2, i);
        send_number(2, 1, i);
    }
    wait_for(&nodes[1], &nodes[1].messages, 20000);
    wait_for(&nodes[2], &nodes[2].messages, 20000);
    assert_int_equal(now(&nodes[1], &nodes[1].out_of_order), 0);
    assert_int_equal(now(&nodes[2], &nodes[2].out_of_order), 0);
    assert_false(links_send(nodes[1].links, 3, LANE_FORWARD, LINK_PUBLISH, VIEW("")));
}

static void test_a_peer_learns_a_level_before_the_messages_of_that_level(void **state)
{
    (void)state;
    for (unsigned i = 1; i <= 3; i++)
        start_plain(i);
    introduce(1, 2);
    introduce(2, 3);
    for (unsigned i = 1; i <= 3; i++)
        wait_for(&nodes[i], &nodes[i].up, 2);
    links_set_level(nodes[1].links, LINK_REPLICA_LEVEL - 1);    /* before a migration */
    send_number(1, 2, 0);
    wait_for(&nodes[2], &nodes[2].messages, 1);
    assert_int_equal(now(&nodes[2], &nodes[2].level), 0);

    links_set_level(nodes[1].links, LINK_FEATURE);
    send_number(1, 2, 1);
    wait_for(&nodes[2], &nodes[2].messages, 2);
    assert_int_equal(now(&nodes[2], &nodes[2].level), LINK_FEATURE);
    assert_int_equal(now(&nodes[2], &nodes[2].messages_at_level), 1);

    assert_true(links_send(nodes[2].links, 3, LANE_BULK, LINK_ROUTES, VIEW("x")));    /* a leader passes an entry on */
    wait_for(&nodes[3], &nodes[3].largest, 1);
    assert_int_equal(now(&nodes[3], &nodes[3].level), LINK_FEATURE);
}

static void test_urgent_overtakes_bulk(void **state)
{
    unsigned size = 8u << 20;
    char    *bytes = mem_alloc(size);

    (void)state;
    for (size_t i = 0; i < size; i++)
        bytes[i] = (char)(i * 7);
    start_plain(1);
    start_plain(2);
    introduce(1, 2);
    wait_for(&nodes[1], &nodes[1].up, 1);
    wait_for(&nodes[2], &nodes[2].up, 1);
    hold_first();
    assert_true(links_send(nodes[1].links, 2, LANE_BULK, LINK_ROUTES, (struct view){ bytes, size }));
    for (uint32_t i = 0; i < 100; i++)
        send_number(1, 2, i);
    let_go();
    wait_for(&nodes[2], &nodes[2].messages, 100);
    wait_for(&nodes[2], &nodes[2].largest, size);
    assert_int_equal(now(&nodes[2], &nodes[2].messages_at_bulk), 100);
    assert_int_equal(now(&nodes[2], &nodes[2].damaged), 0);
    free(bytes);
}

/* Who proposed waits for the answer as long as the link is up. */
static void test_an_answer_goes_however_much_waits(void **state)
{
    char    *bytes = mem_zalloc(LINK_MESSAGE_MAX);
    unsigned waiting = 0;

    (void)state;
    start_plain(1);
    start_plain(2);
    introduce(1, 2);
    wait_for(&nodes[1], &nodes[1].up, 1);
    wait_for(&nodes[2], &nodes[2].up, 1);
    hold_first();
    while (links_send(nodes[1].links, 2, LANE_CONSENSUS, LINK_RAFT, (struct view){ bytes, LINK_MESSAGE_MAX }))
        waiting++;
    assert_int_equal(waiting, LINK_QUEUE_MAX / LINK_MESSAGE_MAX);
    assert_true(links_send_owed(nodes[1].links, 2, LANE_CONSENSUS, LINK_PROPOSED, (struct view){ bytes, LINK_MESSAGE_MAX }));
    let_go();
    free(bytes);
}

/* ---- coming back ---- */

/* A port that stays this test's while nobody listens there. The kernel gives it to no other listener, nor to a
 * connection: not even to one that dials it, and would find itself. */
static int keep_port(uint16_t *port)
{
    struct sockaddr_in a = { .sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK) };
    socklen_t          len = sizeof(a);
    int                fd = socket(AF_INET, SOCK_STREAM, 0), on = 1;

    assert_int_equal(setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof(on)), 0);    /* as the links do */
    assert_int_equal(bind(fd, (struct sockaddr *)&a, len), 0);
    assert_int_equal(getsockname(fd, (struct sockaddr *)&a, &len), 0);
    *port = ntohs(a.sin_port);
    return fd;
}

static void test_a_node_that_comes_back_is_found(void **state)
{
    struct links_config one = plain_config(1);
    int                 kept = keep_port(&one.port);

    (void)state;
    assert_int_equal(start(1, &one), ST_OK);
    start_plain(2);
    introduce(2, 1);
    wait_for(&nodes[2], &nodes[2].up, 1);
    stop(1);
    wait_for(&nodes[2], &nodes[2].up, 0);
    assert_false(links_send(nodes[2].links, 1, LANE_CONSENSUS, LINK_PUBLISH, VIEW("")));
    one.incarnation++;
    assert_int_equal(start(1, &one), ST_OK);
    wait_for(&nodes[2], &nodes[2].up, 1);
    wait_for(&nodes[1], &nodes[1].up, 1);
    send_number(2, 1, 0);
    wait_for(&nodes[1], &nodes[1].messages, 1);
    (void)close(kept);
}

static atomic_uint *skipped_s;    /* that the clock of the links is ahead; NULL: none. Another process counts, too */

/* In place of the C library's (tests/CMakeLists.txt). */
int __wrap_clock_gettime(clockid_t clock, struct timespec *ts);
int __real_clock_gettime(clockid_t clock, struct timespec *ts);

int __wrap_clock_gettime(clockid_t clock, struct timespec *ts)
{
    int rv = __real_clock_gettime(clock, ts);

    if (clock == CLOCK_MONOTONIC && skipped_s)
        ts->tv_sec += (time_t)atomic_load(skipped_s);
    return rv;
}

/* This process, and with it all nodes, for longer than they wait for each other. Most of it the clock skips; the rest
 * is more than there is between two heartbeats. */
static void stand_still(void)
{
    pid_t test = getpid(), other = fork();

    assert_true(other >= 0);
    if (other == 0) {
        (void)kill(test, SIGSTOP);
        (void)nanosleep(&(struct timespec){ 0, 400000000 }, NULL);
        atomic_store(skipped_s, 2 * PATIENCE_MS / 1000);    /* all threads stand by now */
        (void)kill(test, SIGCONT);
        _exit(0);
    }
    assert_int_equal(waitpid(other, NULL, 0), other);
}

static void test_nobody_is_lost_to_a_machine_that_stood_still(void **state)
{
    (void)state;
    skipped_s = mmap(NULL, sizeof(*skipped_s), PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    assert_true(skipped_s != MAP_FAILED);
    start_plain(1);
    start_plain(2);
    introduce(2, 1);
    wait_for(&nodes[1], &nodes[1].up, 1);
    wait_for(&nodes[2], &nodes[2].up, 1);
    stand_still();
    (void)nanosleep(&(struct timespec){ 0, 500000000 }, NULL);    /* they look after each other four times a second */
    for (uint32_t i = 0; i < 10; i++)
        send_number(1, 2, i);
    wait_for(&nodes[2], &nodes[2].messages, 10);
    assert_int_equal(now(&nodes[1], &nodes[1].came), 1);
    assert_int_equal(now(&nodes[2], &nodes[2].came), 1);
}

/* ---- who is refused ---- */

/* What node 2 says to node 1 that dials it, and what node 1 answers: a refusal with this reason. */
static const char *refusal(struct links_config *two)
{
    static char         reason[256];
    struct links_config one = plain_config(1);
    struct link_hello   a = { .protocol = LINK_PROTOCOL, .feature = 1, .feature_oldest = 1, .site = 1, .incarnation = 100 };
    struct link_hello   b = a;
    const char         *why;

    b.feature = two->feature ? two->feature : 1;
    b.feature_oldest = two->feature_oldest ? two->feature_oldest : 1;
    b.site = two->site;
    b.incarnation = two->incarnation;
    a.cluster = 7;
    b.cluster = two->cluster;
    (void)snprintf(a.cluster_name, sizeof(a.cluster_name), "%s", one.cluster_name);
    (void)snprintf(b.cluster_name, sizeof(b.cluster_name), "%s", two->cluster_name);
    why = link_hello_refusal(&a, &b);
    (void)snprintf(reason, sizeof(reason), "%s", why ? why : "");
    return reason;
}

static void test_strangers_are_refused(void **state)
{
    struct links_config two = plain_config(2);

    (void)state;
    assert_string_equal(refusal(&two), "");
    two.cluster = 7;
    assert_string_equal(refusal(&two), "");
    two.cluster = 8;
    assert_string_equal(refusal(&two), "they belong to different clusters");
    two = plain_config(2);
    two.cluster_name = "other";
    assert_string_equal(refusal(&two), "cluster.name differs");
    two = plain_config(2);
    two.feature_oldest = 2;
    two.feature = 3;
    assert_string_equal(
        refusal(&two),
        "the dialled node is too old for the other: upgrade it, or remove its cluster.link.feature_level");
    two = plain_config(1);
    two.incarnation = 5;
    assert_non_null(strstr(refusal(&two), "is a copy of the other"));
}

static atomic_bool refuser_said_why, refused_said_why;

static void look_for_reasons(const struct log_line *line)
{
    static const char reason[] = "reason=\"cluster.name differs\"";

    if (line->message.len == 0 || !memmem(line->message.p, line->message.len, reason, strlen(reason)))
        return;
    if (view_starts_with(line->message, VIEW("cluster_peer_refused name=n@127.0.0.1 address=")))
        atomic_store(&refuser_said_why, true);
    if (view_starts_with(line->message, VIEW("cluster_refused_by_peer address=")))
        atomic_store(&refused_said_why, true);
}

/* Nobody comes up, both live on, and both logs say why. */
static void test_a_refused_node_stays_outside(void **state)
{
    struct links_config other = plain_config(2);
    uint64_t            until_ms;

    (void)state;
    log_set_copy(LOG_WARN, look_for_reasons);
    start_plain(1);
    other.cluster_name = "other";
    assert_int_equal(start(2, &other), ST_OK);
    start_plain(3);
    introduce(1, 2);
    introduce(2, 1);
    introduce(3, 1);
    wait_for(&nodes[1], &nodes[1].up, 1);
    wait_for(&nodes[3], &nodes[3].up, 1);
    assert_int_equal(links_each_up(nodes[2].links, NULL, NULL), 0);
    assert_int_equal(now(&nodes[1], &nodes[1].came), 1);
    until_ms = clock_monotonic_ms() + PATIENCE_MS;
    while (!(atomic_load(&refuser_said_why) && atomic_load(&refused_said_why)) && clock_monotonic_ms() < until_ms)
        (void)usleep(1000);
    log_set_copy(LOG_OFF, NULL);
    assert_true(atomic_load(&refuser_said_why));
    assert_true(atomic_load(&refused_said_why));
}

static int connect_to(const char *address)
{
    struct sockaddr_in a = { .sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK) };
    int                fd = socket(AF_INET, SOCK_STREAM, 0);
    unsigned           port;

    assert_int_equal(sscanf(address, "127.0.0.1:%u", &port), 1);
    a.sin_port = htons((uint16_t)port);
    assert_int_equal(connect(fd, (struct sockaddr *)&a, sizeof(a)), 0);
    return fd;
}

static void test_garbage_ends_its_connection_alone(void **state)
{
    static const char *const texts[] = {
        "GET / HTTP/1.1\r\n\r\n", "\0\0\0\4\0\0\0\0\1\2\3\4", /* a hello that is none */
        "\0\0\0\1\0\0\0\0\3",                         /* READY without hello */
        "\0\0\0\1\6\0\0\0x",                          /* a message without hello */
        "\0\0\0\1\0\7\0\0x",                          /* no such lane */
    };
    static const size_t sizes[] = { 18, 12, 9, 9, 9 };
    char                answer[64];

    (void)state;
    start_plain(1);
    start_plain(2);
    for (unsigned i = 0; i < ARRAY_LEN(texts); i++) {
        int fd = connect_to(links_address(nodes[1].links));

        assert_int_equal(write(fd, texts[i], sizes[i]), sizes[i]);
        assert_true(read(fd, answer, sizeof(answer)) <= 0);
        (void)close(fd);
    }
    introduce(2, 1);
    wait_for(&nodes[1], &nodes[1].up, 1);
}

/* Who says nothing costs a place for some seconds; the rest waits outside, and those that are up notice nothing. */
static void test_strangers_take_turns(void **state)
{
    int  silent[160], last;
    char byte;

    (void)state;
    start_plain(1);
    start_plain(2);
    introduce(2, 1);
    wait_for(&nodes[1], &nodes[1].up, 1);
    for (unsigned i = 0; i < ARRAY_LEN(silent); i++)
        silent[i] = connect_to(links_address(nodes[1].links));
    last = connect_to(links_address(nodes[1].links));
    assert_int_equal(write(last, "GET / HTTP/1.1\r\n\r\n", 18), 18);
    assert_true(read(last, &byte, 1) <= 0);
    assert_int_equal(poll(&(struct pollfd){ .fd = silent[0], .events = POLLIN }, 1, PATIENCE_MS), 1);    /* it went first */
    assert_int_equal(now(&nodes[1], &nodes[1].came), 1);
    (void)close(last);
    for (unsigned i = 0; i < ARRAY_LEN(silent); i++)
        (void)close(silent[i]);
}

static void test_plain_text_stays_at_home(void **state)
{
    struct links_config config = plain_config(1);

    (void)state;
    config.host = "0.0.0.0";
    assert_int_equal(start(1, &config), ST_INVALID);
}

/* A pod's old address would keep a bootstrap waiting for ever. */
static void test_an_address_that_is_not_named_again_is_forgotten(void **state)
{
    static atomic_uint ahead_s;
    uint16_t           port;
    int                kept = keep_port(&port);
    char               address[32];

    (void)state;
    skipped_s = &ahead_s;
    start_plain(1);
    (void)snprintf(address, sizeof(address), "127.0.0.1:%u", port);
    links_add_address(nodes[1].links, address, NULL);
    assert_true(links_silent(nodes[1].links) > 0);
    for (unsigned i = 0; i < 6000 && links_silent(nodes[1].links) > 0; i++) {
        atomic_fetch_add(&ahead_s, 1);
        (void)usleep(10000);
    }
    assert_int_equal(links_silent(nodes[1].links), 0);
    assert_true(atomic_load(&ahead_s) >= 60);
    stop(1);
    skipped_s = NULL;
    (void)close(kept);
}

/* ---- TLS ---- */

static char folder[] = "/tmp/test_links_XXXXXX";

static const char *alt_name = "IP:127.0.0.1";    /* of the next certificates */

static const char *path_of(const char *name)
{
    static char paths[8][256];
    static unsigned next;
    char           *p = paths[next++ % 8];

    (void)snprintf(p, sizeof(paths[0]), "%s/%s", folder, name);
    return p;
}

static void add_extension(X509 *cert, int nid, const char *value)
{
    X509_EXTENSION *ext = X509V3_EXT_conf_nid(NULL, NULL, nid, value);

    assert_int_equal(X509_add_ext(cert, ext, -1), 1);
    X509_EXTENSION_free(ext);
}

/* <name>.pem and <name>.key, for 127.0.0.1; signed by `by`, or by itself. */
static void write_identity(const char *name, X509 **cert, EVP_PKEY **key, X509 *by, EVP_PKEY *by_key)
{
    char       file[64];
    X509_NAME *subject;
    FILE      *f;

    *key = EVP_EC_gen("P-256");
    *cert = X509_new();
    (void)X509_set_version(*cert, X509_VERSION_3);
    (void)ASN1_INTEGER_set(X509_get_serialNumber(*cert), (long)(clock_monotonic_ns() & 0xffffff));
    (void)X509_gmtime_adj(X509_getm_notBefore(*cert), -60);
    (void)X509_gmtime_adj(X509_getm_notAfter(*cert), 3600);
    subject = X509_get_subject_name(*cert);
    (void)X509_NAME_add_entry_by_txt(subject, "CN", MBSTRING_UTF8, (const unsigned char *)name, -1, -1, 0);
    (void)X509_set_issuer_name(*cert, by ? X509_get_subject_name(by) : subject);
    (void)X509_set_pubkey(*cert, *key);
    add_extension(*cert, NID_basic_constraints, by ? "critical,CA:FALSE" : "critical,CA:TRUE");
    if (by)
        add_extension(*cert, NID_subject_alt_name, alt_name);
    assert_true(X509_sign(*cert, by ? by_key : *key, EVP_sha256()) > 0);
    (void)snprintf(file, sizeof(file), "%s.pem", name);
    f = fopen(path_of(file), "w");
    assert_int_equal(PEM_write_X509(f, *cert), 1);
    (void)fclose(f);
    (void)snprintf(file, sizeof(file), "%s.key", name);
    f = fopen(path_of(file), "w");
    assert_int_equal(PEM_write_PrivateKey(f, *key, NULL, NULL, 0, NULL, NULL), 1);
    (void)fclose(f);
}

static void write_node(const char *authority, const char *node)
{
    X509     *ca, *cert;
    EVP_PKEY *ca_key, *key;

    write_identity(authority, &ca, &ca_key, NULL, NULL);
    write_identity(node, &cert, &key, ca, ca_key);
    X509_free(ca);
    X509_free(cert);
    EVP_PKEY_free(ca_key);
    EVP_PKEY_free(key);
}

static struct links_config tls_config(unsigned site, const char *authority, const char *node)
{
    struct links_config c = plain_config(site);
    char                name[64];

    c.plain = false;
    (void)snprintf(name, sizeof(name), "%s.pem", authority);
    c.cacertfile = path_of(name);
    (void)snprintf(name, sizeof(name), "%s.pem", node);
    c.certfile = path_of(name);
    (void)snprintf(name, sizeof(name), "%s.key", node);
    c.keyfile = path_of(name);
    return c;
}

static void test_certificates_decide_who_comes(void **state)
{
    struct links_config config;

    (void)state;
    assert_non_null(mkdtemp(folder));
    write_node("ca", "node");
    write_node("stranger-ca", "stranger");
    for (unsigned i = 1; i <= 2; i++) {
        config = tls_config(i, "ca", "node");
        assert_int_equal(start(i, &config), ST_OK);
    }
    config = tls_config(3, "ca", "stranger");    /* it would take the others, they do not take it */
    assert_int_equal(start(3, &config), ST_OK);
    introduce(3, 1);
    introduce(1, 3);
    introduce(2, 1);
    wait_for(&nodes[1], &nodes[1].up, 1);
    wait_for(&nodes[2], &nodes[2].up, 1);
    for (uint32_t i = 0; i < 5000; i++)
        send_number(1, 2, i);
    wait_for(&nodes[2], &nodes[2].messages, 5000);
    assert_int_equal(now(&nodes[2], &nodes[2].out_of_order), 0);
    assert_int_equal(links_each_up(nodes[3].links, NULL, NULL), 0);
    config.keyfile = path_of("node.key");
    assert_int_equal(start(4, &config), ST_INVALID);    /* another's key */
}

/* Discovery by address records knows the name of the service; the certificate is for the pods below it. */
static void test_a_name_below_the_discovered_one_is_accepted(void **state)
{
    struct links_config config;

    (void)state;
    assert_int_equal(mkdir(folder, 0700), 0);
    alt_name = "DNS:*.headless.default.svc";
    write_node("ca", "node");
    for (unsigned i = 1; i <= 3; i++) {
        config = tls_config(i, "ca", "node");
        assert_int_equal(start(i, &config), ST_OK);
    }
    links_add_address(nodes[1].links, links_address(nodes[2].links), "less.default.svc");
    introduce(1, 3);    /* as if a peer had named it first */
    links_add_address(nodes[1].links, links_address(nodes[3].links), "headless.default.svc");
    wait_for(&nodes[1], &nodes[1].up, 1);
    assert_true(links_is_up(nodes[1].links, 3));
    assert_false(links_is_up(nodes[1].links, 2));
}

static int remove_folder(void **state)
{
    static const char *const files[] = { "ca.pem",          "ca.key",          "node.pem",     "node.key",
                                         "stranger-ca.pem", "stranger-ca.key", "stranger.pem", "stranger.key" };

    for (unsigned i = 0; i < ARRAY_LEN(files); i++)
        (void)unlink(path_of(files[i]));
    (void)rmdir(folder);
    return stop_all(state);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_teardown(test_all_meet_through_one, stop_all),
        cmocka_unit_test_teardown(test_nodes_meet_although_their_names_have_old_addresses, stop_all),
        cmocka_unit_test_teardown(test_messages_keep_their_order, stop_all),
        cmocka_unit_test_teardown(test_a_peer_learns_a_level_before_the_messages_of_that_level, stop_all),
        cmocka_unit_test_teardown(test_urgent_overtakes_bulk, stop_all),
        cmocka_unit_test_teardown(test_an_answer_goes_however_much_waits, stop_all),
        cmocka_unit_test_teardown(test_a_node_that_comes_back_is_found, stop_all),
        cmocka_unit_test_teardown(test_nobody_is_lost_to_a_machine_that_stood_still, stop_all),
        cmocka_unit_test(test_strangers_are_refused),
        cmocka_unit_test_teardown(test_a_refused_node_stays_outside, stop_all),
        cmocka_unit_test_teardown(test_garbage_ends_its_connection_alone, stop_all),
        cmocka_unit_test_teardown(test_strangers_take_turns, stop_all),
        cmocka_unit_test_teardown(test_plain_text_stays_at_home, stop_all),
        cmocka_unit_test_teardown(test_certificates_decide_who_comes, remove_folder),
        cmocka_unit_test_teardown(test_a_name_below_the_discovered_one_is_accepted, remove_folder),
        cmocka_unit_test_teardown(test_an_address_that_is_not_named_again_is_forgotten, stop_all),
    };

    (void)signal(SIGPIPE, SIG_IGN);    /* as the broker */
    return cmocka_run_group_tests(tests, NULL, NULL);
}
