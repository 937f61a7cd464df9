/*
 * fuzz_acl.c - any bytes as acl.conf.
 *
 * What can be read decides about clients, and decides the same behind enough
 * other rules for the list to have gates; what cannot has a complaint.
 */
#include <arpa/inet.h>
#include <stdlib.h>

#include "auth/authz/acl_file.h"
#include "tests/fuzz/check.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static const char *const topics[] = { "a", "a/b", "t/c", "$SYS/x", "a/+", "#", "+/b", "a/#" };

#define NOBODYS "{deny, {username, \"nobody\"}, all, [\"x\"]}.\n"
#define NOBODYS_4 NOBODYS NOBODYS NOBODYS NOBODYS

/* What is decided about each access, in order. */
static void decide(const struct acl_rules *rules, struct client_info *client, bool strict, struct buffer *out)
{
    const struct acl_settings settings = { .strict_filters = strict };

    for (size_t i = 0; i < ARRAY_LEN(topics); i++) {
        for (unsigned action = 0; action < 2; action++) {
            struct auth_access     a = { .action = (enum auth_action)action, .topic = view_of(topics[i]), .qos = (uint8_t)(i % 3) };
            struct acl_question    q;
            const struct acl_rule *rule;

            acl_question_init(&q, client, &a, &settings);
            rule = acl_rules_match(rules, &q);
            buffer_printf(out, "%s", !rule ? "." : rule->allow ? "+" : "-");
        }
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static const struct client_tls tls = { .common_name = { "d1", 2 } };
    struct client_info *client = client_info_new(VIEW("c"), VIEW("u"), &tls);
    struct acl_rules   *rules = NULL;
    struct acl_error    error;
    struct buffer       once, twice;

    client->has_username = true;
    client->zone = client->listener = "default";
    CHECK(inet_pton(AF_INET6, "::ffff:10.0.0.1", &client->peer_host) == 1);
    buffer_init(&once);
    buffer_init(&twice);
    if (acl_text_parse((struct view){ (const char *)data, size }, "fuzz", true, &rules, &error) == ST_OK) {
        struct acl_rules *gated = NULL;
        struct buffer     text;

        buffer_init(&text);
        buffer_append_view(&text, VIEW(NOBODYS_4 NOBODYS_4));
        if (size >= 3 && memcmp(data, "\xef\xbb\xbf", 3) == 0)    /* a mark of the beginning has no place later */
            buffer_append(&text, data + 3, size - 3);
        else
            buffer_append(&text, data, size);
        CHECK(acl_text_parse(buffer_view(&text), "gated", true, &gated, &error) == ST_OK);
        decide(rules, client, false, &once);
        decide(rules, client, true, &once);
        decide(gated, client, false, &twice);
        decide(gated, client, true, &twice);
        CHECK(view_eq(buffer_view(&once), buffer_view(&twice)));
        buffer_fini(&text);
        acl_rules_free(gated);
        acl_rules_free(rules);
    } else {
        CHECK(error.line > 0 && error.text[0]);
    }
    buffer_fini(&once);
    buffer_fini(&twice);
    client_info_free(client);
    return 0;
}
