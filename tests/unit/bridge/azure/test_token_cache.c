/* test_token_cache.c - when a token is fetched, served and given up. Time moves by the test clock. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>

#include <cmocka.h>

#include "bridge/azure/token_cache.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"

struct endpoint {
    struct token_key key;
    unsigned         requests;
    bool             is_down;
    uint64_t         retry_after_ms;
    char             text[200];    /* the last token or error */
};

static void answer_request(void *arg, struct token_grant *g)
{
    struct endpoint *e = arg;
    char             text[16];

    (void)snprintf(text, sizeof(text), "token%u", ++e->requests);
    (void)snprintf(g->error, sizeof(g->error), "down");
    g->text = e->is_down ? NULL : mem_strdup(text);
    g->lifetime_ms = UINT64_C(3600) * 1000;
    g->retry_after_ms = e->retry_after_ms;
}

static const char *token_or_error(struct endpoint *e)
{
    struct entra_token token;

    if (token_cache_get(&e->key, answer_request, e, &token, e->text, sizeof(e->text)))
        (void)snprintf(e->text, sizeof(e->text), "%s", token.text);
    entra_token_fini(&token);
    return e->text;
}

static void test_each_key_has_its_token_until_a_service_rejects_it(void **state)
{
    struct endpoint a = { .key = { { 1 } } }, b = { .key = { { 2 } }, .requests = 10 };
    (void)state;

    assert_string_equal(token_or_error(&a), "token1");
    assert_string_equal(token_or_error(&b), "token11");
    assert_string_equal(token_or_error(&a), "token1");
    token_cache_reject(&a.key, "token1");
    assert_string_equal(token_or_error(&a), "token2");
    token_cache_reject(&a.key, "token1");    /* a second sender reports the same refusal */
    assert_string_equal(token_or_error(&a), "token2");
}

#if MAINSPRING_TEST_CONTROLS
static const char *after_seconds(struct endpoint *e, uint64_t seconds)
{
    (void)atomic_fetch_add(&clock_test_offset_ns, seconds * 1000000000);
    return token_or_error(e);
}

static void test_a_token_is_renewed_early_and_outlasts_an_outage(void **state)
{
    struct endpoint e = { .key = { { 3 } } };
    (void)state;

    assert_string_equal(token_or_error(&e), "token1");
    assert_string_equal(after_seconds(&e, 2700), "token1");
    assert_string_equal(after_seconds(&e, 200), "token2");
    e.is_down = true;
    assert_string_equal(after_seconds(&e, 2900), "token2");
    assert_string_equal(token_or_error(&e), "token2");
    assert_int_equal(e.requests, 3);
    assert_string_equal(after_seconds(&e, 700), "down");
    e.is_down = false;
    assert_string_equal(token_or_error(&e), "token5");
}

static void test_retry_after_is_obeyed(void **state)
{
    struct endpoint e = { .key = { { 4 } }, .is_down = true, .retry_after_ms = 300000 };
    (void)state;

    assert_string_equal(token_or_error(&e), "down");
    e.is_down = false;
    assert_string_equal(after_seconds(&e, 100), "down");
    assert_string_equal(after_seconds(&e, 200), "token2");
}
#endif

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_each_key_has_its_token_until_a_service_rejects_it),
#if MAINSPRING_TEST_CONTROLS
        cmocka_unit_test(test_a_token_is_renewed_early_and_outlasts_an_outage),
        cmocka_unit_test(test_retry_after_is_obeyed),
#endif
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
