/* Programs of jq, as the process runs them that is made for it (jq_pool.h). */
#include <poll.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>
#include <unistd.h>

#include <cmocka.h>

#include "bridge/sql/jq_pool.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/client/server.h"

static void check(const char *program, const char *json, bool ok, const char *expected)
{
    struct buffer out;

    buffer_init(&out);
    assert_int_equal(jq_answer(view_of(program), view_of(json), &out), ok);
    buffer_append(&out, "", 1);
    if (ok)
        assert_string_equal(buffer_view(&out).p, expected);
    else if (!strstr(buffer_view(&out).p, expected))
        fail_msg("%s, not %s", buffer_view(&out).p, expected);
    buffer_fini(&out);
}

static void test_programs(void **state)
{
    (void)state;
    for (int i = 0; i < 2; i++) {    /* compiled, then kept */
        check(".a", "{\"a\":[1,\"x\"]}", true, "[[1,\"x\"]]");
        check(".[] | select(. > 1)", "[1,2,3]", true, "[2,3]");
        check("empty", "1", true, "[]");
        check(".a.b", "{\"a\":1}", false, "Cannot index number");
        check(".a |", "{}", false, "syntax error");
        check(".", "{", false, "Unfinished JSON");
    }
    jq_forget();
}

/* More than a socket has room for: the caller must not wait for somebody to read it. */
static void test_a_process_that_does_nothing_is_left(void **state)
{
    struct view   json = { mem_zalloc(8 * MIB), 8 * MIB };
    atomic_bool   given_up = true;
    struct buffer out;
    char          error[200];

    (void)state;
    jq_pool_open();
    buffer_init(&out);
    assert_int_equal(jq_run(VIEW("."), json, 1, MIB, &out, error, sizeof(error)), ST_BUSY);
    server_wait_unless(&given_up);
    assert_int_equal(jq_run(VIEW("."), json, 3600000, MIB, &out, error, sizeof(error)), ST_CLOSED);
    server_wait_unless(NULL);
    buffer_fini(&out);
    jq_pool_close();
    free((char *)(uintptr_t)json.p);
}

int main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = { cmocka_unit_test(test_programs), cmocka_unit_test(test_a_process_that_does_nothing_is_left) };

    if (argc == 1 &&
        strcmp(argv[0], "mainspring-jq") == 0) /* what the pool starts is this program: until we are gone */
        return poll(&(struct pollfd){ .fd = STDIN_FILENO }, 1, -1);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
