/* test_command.c - words become a row of the table, and what it answers. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>
#include <time.h>

#include <cmocka.h>

#include "broker/admin/api/api.h"
#include "broker/core/broker.h"
#include "broker/ctl/command.h"
#include "broker/lib/base/mem.h"

/* The functions below stand in for the node and the machine (tests/CMakeLists.txt). */
static struct {
    const char *document; /* the answer to each GET; NULL: 503 */
    int         status;   /* of that answer; 0: 200 */
    bool        keeps;    /* the session, although it is kicked */
    unsigned    kicks;
    enum status outcome;  /* of a backup and of a key rotation */
} node_said;
static struct broker           node;
static const struct admin_node identity = { .name = "a@h", .data_dir = "/nonexistent" };
static uint64_t                slept_ms;

static int answer_by_route(route_fn *route, const struct command_request *q, struct buffer *answer)
{
    struct http_response response = { .status = 0 };
    struct call          c = { .broker = &node, .response = &response, .body = json_deep_copy(q->body) };

    route(&c);
    json_decref(c.body);
    *answer = response.body;
    return response.status;
}

int __wrap_admin_command_request(struct admin *a, const struct command_request *q, struct buffer *answer);
int __wrap_admin_command_request(UNUSED struct admin *a, const struct command_request *q, struct buffer *answer)
{
    int status = node_said.status ? node_said.status : 200;

    if (strcmp(q->path, "/ctl/backup") == 0)
        return answer_by_route(api_data_backup, q, answer);
    if (strcmp(q->path, "/ctl/data_keys") == 0)
        return answer_by_route(api_data_key_rotate, q, answer);
    buffer_printf(answer, "%s", node_said.document ? node_said.document : "{\"message\": \"No answer\"}");
    if (!node_said.document)
        return 503;
    if (status == 200 && strcmp(q->method, "DELETE") == 0 && !strstr(q->path, "dry_run")) {
        node_said.kicks++;
        node_said.status = node_said.keeps ? 200 : 404;
        node_said.document = node_said.keeps ? node_said.document : "{}";
    }
    return status;
}

size_t __wrap_admin_list_rows_max(struct admin *a);
size_t __wrap_admin_list_rows_max(UNUSED struct admin *a)
{
    return 20000;
}

enum status __wrap_broker_backup(struct broker *b, const char *path);
enum status __wrap_broker_backup(UNUSED struct broker *b, UNUSED const char *path)
{
    return node_said.outcome;
}

enum status __wrap_broker_rotate_key(struct broker *b, unsigned *newest);
enum status __wrap_broker_rotate_key(UNUSED struct broker *b, unsigned *newest)
{
    *newest = 7;
    return node_said.outcome;
}

int __wrap_nanosleep(const struct timespec *time, struct timespec *left);
int __wrap_nanosleep(const struct timespec *time, struct timespec *left)
{
    (void)left;
    assert_in_range(time->tv_nsec, 0, 999999999);    /* more is an error, and no sleep */
    slept_ms += (uint64_t)time->tv_sec * 1000 + (uint64_t)time->tv_nsec / 1000000;
    return 0;
}

static int setup(void **state)
{
    (void)state;
    memset(&node_said, 0, sizeof(node_said));
    return 0;
}

/* "clients show c" as the socket brings it; runs it, and compares exit code and text. */
static void assert_answer(const char *words, int exit_code, const char *text)
{
    struct ctl_request        r = { .node = identity };
    struct ctl_reply          reply = { .exit_code = 0 };
    char                     *bytes = mem_strdup(words);
    const struct ctl_command *c;

    for (char *p = bytes; *p; p++)
        *p = *p == ' ' ? '\0' : *p;
    buffer_init(&reply.text);
    assert_true(ctl_request_parse(&r, bytes, strlen(words) + 1));
    c = ctl_command_find(&r, &reply);
    if (c)
        c->run(&r, &reply);
    buffer_append(&reply.text, "", 1);
    assert_string_equal(buffer_view(&reply.text).p, text);
    assert_int_equal(reply.exit_code, exit_code);
    buffer_fini(&reply.text);
    buffer_fini(&reply.consequences);
    free(bytes);
}

#define EIGHT_WORDS "a\0a\0a\0a\0a\0a\0a\0a\0"

static void test_requests_are_words_that_end(void **state)
{
    const struct { struct view bytes; bool ok; size_t count; bool json; } cases[] = {
        { VIEW("status\0"), true, 1, false },
        { VIEW("clients\0show\0c\0"), true, 3, false },
        { VIEW("clients\0list\0--json\0"), true, 2, true },
        { VIEW("clients\0--json\0list\0"), true, 3, false },    /* only the last */
        { VIEW("--json\0"), true, 1, false },                   /* a word as any other */
        { VIEW("clients\0show\0\0"), true, 3, false },          /* an empty one is one, too */
        { VIEW("status"), false, 0, false },
        { VIEW(""), false, 0, false },
        { VIEW(EIGHT_WORDS EIGHT_WORDS EIGHT_WORDS EIGHT_WORDS), true, CTL_WORDS_MAX, false },
        { VIEW(EIGHT_WORDS EIGHT_WORDS EIGHT_WORDS EIGHT_WORDS "a\0"), false, 0, false },
    };

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct ctl_request r = { .node = identity };

        assert_int_equal(ctl_request_parse(&r, cases[i].bytes.p, cases[i].bytes.len), cases[i].ok);
        if (cases[i].ok) {
            assert_int_equal(r.count, cases[i].count);
            assert_int_equal(r.json, cases[i].json);
        }
    }
}

static void test_a_row_is_found_by_its_words_and_the_number_of_arguments(void **state)
{
    static const struct { const char *words[4]; size_t count; const char *row; size_t args; } cases[] = {
        { { "status" }, 1, "status", 0 },
        { { "broker" }, 1, "broker", 0 },
        { { "broker", "stats" }, 2, "broker stats", 0 },
        { { "clients", "show", "list" }, 3, "clients show", 1 },
        { { "conf", "show" }, 2, "conf show", 0 },
        { { "conf", "show", "mqtt" }, 3, "conf show", 1 },
        { { "clients", "kick", "a", "--dry-run" }, 4, "clients kick", 1 },
        { { "clients", "kick", "--dry-run" }, 3, NULL, 0 },
        { { "clients", "kick", "--dry-run", "a" }, 4, NULL, 0 },
        { { "retainer", "clean", "--dry-run" }, 3, NULL, 0 },
        { { "clients", "show" }, 2, NULL, 0 },
        { { "clients", "show", "a", "b" }, 4, NULL, 0 },
        { { "status", "now" }, 2, NULL, 0 },
        { { "stat" }, 1, NULL, 0 },
        { { "brokers" }, 1, NULL, 0 },
    };

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct ctl_request        r = { .node = identity, .count = cases[i].count };
        struct ctl_reply          reply = { .exit_code = 0 };
        const struct ctl_command *c;

        memcpy(r.words, cases[i].words, sizeof(cases[i].words));
        buffer_init(&reply.text);
        c = ctl_command_find(&r, &reply);
        if (cases[i].row) {
            assert_non_null(c);
            assert_string_equal(c->words, cases[i].row);
            assert_int_equal(r.arg_count, cases[i].args);
            assert_int_equal(buffer_len(&reply.text), 0);
        } else {
            assert_null(c);
            assert_int_equal(reply.exit_code, 1);
            assert_true(buffer_len(&reply.text) > 0);
        }
        buffer_fini(&reply.text);
    }
}

static void test_usage_is_of_the_group_or_of_all(void **state)
{
    struct buffer group;
    struct buffer all;

    (void)state;
    buffer_init(&group);
    buffer_init(&all);
    ctl_usage(&group, "status");
    ctl_usage(&all, "nonsense");
    buffer_append(&all, "", 1);
    assert_true(view_eq_str(buffer_view(&group),
                            "status                             # Show the node's name, version and state\n"));
    assert_non_null(strstr(buffer_view(&all).p, "Usage: mainspring ctl"));
    assert_non_null(strstr(buffer_view(&all).p, "listeners stop <type:name>         # "));
    buffer_fini(&group);
    buffer_fini(&all);
}

static void test_numbers_are_sorted_and_padded(void **state)
{
    (void)state;
    node_said.document = "{\"topics.max\": 7, \"connections.count\": 12}";
    assert_answer("broker stats", 0, "connections.count             : 12\ntopics.max                    : 7\n");
    assert_answer("broker stats --json", 0, "{\n  \"connections.count\": 12,\n  \"topics.max\": 7\n}\n");
}

/* Each page has the same 1,024 rows, so ctl stops after 20 pages, and shows the row once. */
static void test_a_long_list_says_how_many_rows_it_leaves_out(void **state)
{
    struct buffer page = { 0 };

    (void)state;
    buffer_printf(&page, "{\"meta\": {\"count\": 20483, \"missing_nodes\": [\"b@h\"]}, \"data\": [");
    for (unsigned i = 0; i < 1024; i++)
        buffer_printf(&page, "%s{\"topic\": \"$share/g/t\", \"node\": \"a@h\"}", i ? "," : "");
    buffer_append(&page, "]}", 3);
    node_said.document = buffer_view(&page).p;
    assert_answer("topics list", 0, "t -> a@h\n... and 3 more\nWithout node b@h: it does not answer\n");
    buffer_fini(&page);
}

static void test_nobody_and_no_answer_are_told_apart(void **state)
{
    (void)state;
    assert_answer("clients list", 1, "Error: No answer\n");
    assert_answer("clients show a", 1, "Error: No answer\n");
    assert_answer("clients kick a", 1, "Error: the node did not answer in time.\n");
    node_said.document = "{\"data\": []}";
    assert_answer("clients list", 0, "No clients.\n");
    assert_answer("subscriptions list", 0, "No subscriptions.\n");
    node_said.status = 404;
    assert_answer("clients show a", 0, "Not Found.\n");
    assert_answer("subscriptions show a", 0, "Not Found.\n");
    assert_answer("clients kick a", 1, "Not Found.\n");
    assert_int_equal(node_said.kicks, 0);
}

/* Names come from clients: line ends, escapes and C1 controls would steer the operator's terminal. */
static void test_a_name_cannot_steer_the_terminal(void **state)
{
    (void)state;
    node_said.document = "{\"data\": [{\"clientid\": \"a\\n\\u001b[2J\\u009b\\u007f\\u00e9\"}]}";
    assert_answer("subscriptions list", 0, "a??[2J???\u00e9 ->\n");
}

static void test_a_kick_waits_until_the_session_has_gone(void **state)
{
    (void)state;
    node_said.document = "{\"created_at\": \"2026-03-02T14:05:09.250+00:00\"}";
    assert_answer("clients kick a", 0, "ok\n");
    assert_int_equal(node_said.kicks, 1);
}

static void test_a_session_that_outlives_its_kick_is_not_ok(void **state)
{
    (void)state;
    slept_ms = 0;
    node_said.keeps = true;
    node_said.document = "{\"created_at\": \"2026-03-02T14:05:09.250+00:00\"}";
    assert_answer("clients kick a", 1, "Error: the client was kicked, but its session is still there.\n");
    assert_in_range(slept_ms, 8000, 8500);
}

static void test_listeners_are_named_by_type_and_name(void **state)
{
    static const char *const wrong[] = { "tcp", "tcp:", ":default", "udp:default", "tcpx:default" };

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(wrong); i++) {
        char words[64];
        char text[64];

        (void)snprintf(words, sizeof(words), "listeners stop %s", wrong[i]);
        (void)snprintf(text, sizeof(text), "Invalid listener: %s\n", wrong[i]);
        assert_answer(words, 1, text);
    }
}

static void test_a_backup_that_comes_too_early_says_when(void **state)
{
    (void)state;
    node_said.outcome = ST_AGAIN;
    assert_answer(
        "data backup /tmp/there", 1,
        "Error: cannot back up to /tmp/there: this node is receiving a snapshot from another one. Try again when "
        "it has caught up.\n");
}

static void test_a_new_data_key_is_named(void **state)
{
    (void)state;
    assert_answer("data rotate_key", 0, "Data key 7 seals what is written from now on.\n");
    node_said.outcome = ST_UNSUPPORTED;
    assert_answer("data rotate_key", 1, "Error: the store is not encrypted (durable.encryption)\n");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(test_requests_are_words_that_end, setup),
        cmocka_unit_test_setup(test_a_row_is_found_by_its_words_and_the_number_of_arguments, setup),
        cmocka_unit_test_setup(test_usage_is_of_the_group_or_of_all, setup),
        cmocka_unit_test_setup(test_numbers_are_sorted_and_padded, setup),
        cmocka_unit_test_setup(test_a_long_list_says_how_many_rows_it_leaves_out, setup),
        cmocka_unit_test_setup(test_nobody_and_no_answer_are_told_apart, setup),
        cmocka_unit_test_setup(test_a_name_cannot_steer_the_terminal, setup),
        cmocka_unit_test_setup(test_a_kick_waits_until_the_session_has_gone, setup),
        cmocka_unit_test_setup(test_a_session_that_outlives_its_kick_is_not_ok, setup),
        cmocka_unit_test_setup(test_listeners_are_named_by_type_and_name, setup),
        cmocka_unit_test_setup(test_a_backup_that_comes_too_early_says_when, setup),
        cmocka_unit_test_setup(test_a_new_data_key_is_named, setup),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
