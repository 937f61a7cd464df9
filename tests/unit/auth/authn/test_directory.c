/* Passwords as slappasswd(8) writes them. */
#include "auth/authn/directory.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>

#include <cmocka.h>

static void test_stored_passwords(void **state)
{
    static const struct { const char *stored; bool same; } cases[] = {
        { "secret", true },
        { "Secret", false },
        { "{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=", true },
        { "{sha}5en6G6MezRroT3XKqkdPOmY/BfQ=", true },
        { "{MD5}Xr4ilOzQ4PCOq3aQ0qbuaQ==", true },
        { "{SSHA}@", false },
        { "{SHA}", false },
        { "{SHA}5en6", false },
        { "{CRYPT}secret", false },
        { "", false },
    };
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        if (directory_password_matches(view_of(cases[i].stored), VIEW("secret")) != cases[i].same)
            fail_msg("%s", cases[i].stored);
    }
}

/* Who may write his own entry does not get in by an attribute of that name. */
static void test_bound_is_what_we_say_not_the_entry(void **state)
{
    static const struct { const char *row; enum verdict verdict; } cases[] = {
        { "[{\"userPassword\": \"secret\"}]", VERDICT_ACCEPT },
        { "[{\"userPassword\": \"other\", \"bound\": \"1\", \"isSuperuser\": \"true\"}]", VERDICT_REFUSE },
        { "[{\"bound\": \"1\"}]", VERDICT_REFUSE },
    };
    static const struct client_tls        nothing;
    static const struct conf_authenticator hashes;
    struct client_info                    *client = client_info_new(VIEW("c"), VIEW("joe"), &nothing);
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct auth_login l = { .client = client, .password = VIEW("secret"), .has_password = true };
        json_t           *rows = json_loads(cases[i].row, 0, NULL);

        assert_int_equal(directory_judge(&hashes, &l, rows), cases[i].verdict);
        assert_false(client->superuser);
        json_decref(rows);
    }
    client_info_free(client);
}

int main(void)
{
    const struct CMUnitTest tests[] = { cmocka_unit_test(test_stored_passwords),
                                        cmocka_unit_test(test_bound_is_what_we_say_not_the_entry) };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
