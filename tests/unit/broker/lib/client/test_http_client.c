/* What stands in a URL, escaped where a client said it, and not shown where it may be a secret; and requests that come to nothing. */
#include "broker/lib/client/http_client.h"

#include <arpa/inet.h>
#include <semaphore.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include <cmocka.h>

static void test_secrets_of_a_url_are_not_shown(void **state)
{
    static const struct { const char *url, *shown; } cases[] = {
        { "http://host", "http://host" },
        { "https://host:8443/a/b", "https://host:8443/a/b" },
        { "https://me:secret@host/a?token=secret#x", "https://host/a" },
        { "http://me:s@e@host?x=@y", "http://host" },
        { "http://host/a@b", "http://host/a@b" },
        { "", "" },
        { "nonsense", "nonsense" },
    };
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        char *shown = http_url_shown(cases[i].url);

        assert_string_equal(shown, cases[i].shown);
        free(shown);
    }
}

static void test_values_are_escaped(void **state)
{
    struct buffer out;
    (void)state;

    buffer_init(&out);
    http_escape(VIEW("aZ9-._~ /?&=+%\0\xc3"), &out);
    assert_true(view_eq_str(buffer_view(&out), "aZ9-._~%20%2F%3F%26%3D%2B%25%00%C3"));
    buffer_fini(&out);
}

/* Takes connections and says nothing. */
static int mute_server(char *url, size_t size)
{
    struct sockaddr_in at = { .sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK) };
    socklen_t          len = sizeof(at);
    int                fd = socket(AF_INET, SOCK_STREAM, 0);

    assert_int_equal(bind(fd, (const struct sockaddr *)&at, sizeof(at)), 0);
    assert_int_equal(listen(fd, 4), 0);
    assert_int_equal(getsockname(fd, (struct sockaddr *)&at, &len), 0);
    (void)snprintf(url, size, "http://127.0.0.1:%d/", ntohs(at.sin_port));
    return fd;
}

static sem_t answered;

static void on_answer(struct letter *l, void *owner)
{
    (void)l;
    (void)owner;
    (void)sem_post(&answered);
}

static void wait_for_answer(void)
{
    while (sem_wait(&answered) != 0)
        continue;
}

static void test_who_gets_no_answer_is_told_why(void **state)
{
    char                url[40];
    int                 server = mute_server(url, sizeof(url));
    struct http_client *c = http_client_new("test", 1, 0, false);
    atomic_bool         given_up = false;
    struct http_request first = { .letter.open = on_answer,
                                  .method = "GET",
                                  .url = url,
                                  .timeout_ms = 3600000,
                                  .connect_timeout_ms = 3600000,
                                  .answer_max = 1,
                                  .given_up = &given_up };
    struct http_request second = first;
    (void)state;

    (void)sem_init(&answered, 0, 0);
    assert_true(http_client_send(c, &first));
    assert_false(http_client_send(c, &second));
    assert_int_equal(second.st, ST_BUSY);
    assert_string_equal(second.error, "too many requests wait");

    atomic_store(&given_up, true);    /* an hour before its time is over */
    wait_for_answer();
    assert_int_equal(first.st, ST_CLOSED);
    assert_string_equal(first.error, "given up");
    http_request_fini(&first);

    http_client_end(c);
    assert_false(http_client_send(c, &second));
    assert_int_equal(second.st, ST_CLOSED);
    assert_string_equal(second.error, "ended");
    http_client_free(c);
    (void)sem_destroy(&answered);
    (void)close(server);
}

/* The one connection is taken for an hour, and so is the place before the one that is given up. */
static void test_who_gives_up_does_not_wait_for_those_before(void **state)
{
    char                url[40];
    int                 server = mute_server(url, sizeof(url));
    struct http_client *c = http_client_new("test", 1, 3, false);
    atomic_bool         given_up = false;
    struct http_request patient = { .letter.open = on_answer,
                                    .method = "GET",
                                    .url = url,
                                    .timeout_ms = 3600000,
                                    .connect_timeout_ms = 3600000,
                                    .answer_max = 1 };
    struct http_request all[] = { patient, patient, patient, patient };
    (void)state;

    all[2].given_up = all[3].given_up = &given_up;
    (void)sem_init(&answered, 0, 0);
    for (size_t i = 0; i < 3; i++)
        assert_true(http_client_send(c, &all[i]));
    atomic_store(&given_up, true);
    wait_for_answer();
    assert_string_equal(all[2].error, "given up");

    assert_true(http_client_send(c, &all[3]));    /* the end of the list is still where the next one goes */
    wait_for_answer();
    assert_string_equal(all[3].error, "given up");

    http_client_end(c);
    wait_for_answer();
    wait_for_answer();
    assert_string_equal(all[0].error, "ended");
    assert_string_equal(all[1].error, "ended");
    http_client_free(c);
    for (size_t i = 0; i < ARRAY_LEN(all); i++)
        http_request_fini(&all[i]);
    (void)sem_destroy(&answered);
    (void)close(server);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_secrets_of_a_url_are_not_shown),
        cmocka_unit_test(test_values_are_escaped),
        cmocka_unit_test(test_who_gets_no_answer_is_told_why),
        cmocka_unit_test(test_who_gives_up_does_not_wait_for_those_before),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
