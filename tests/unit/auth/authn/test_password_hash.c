/* What others stored is recognised, whatever they made it with; what was not the password is not. */
#include "auth/authn/password_hash.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>

#include <cmocka.h>

#define HOW(n, ...) { .name = CONF_HASH_##n, .salt_rounds = 5, __VA_ARGS__ }

/* Made by sha256sum, Python's hashlib, crypt_blowfish and argon2(1). */
static const struct {
    struct conf_password_hash how;
    const char               *password, *hash, *salt;
} known[] = {
    { HOW(PLAIN, .salt_position = CONF_SALT_DISABLE), "secret", "secret", "" },
    { HOW(MD5, .salt_position = CONF_SALT_DISABLE), "secret", "5ebe2294ecd0e0f08eab7690d2a6ee69", "ignored" },
    { HOW(SHA, .salt_position = CONF_SALT_PREFIX), "secret", "ac0145c331470eb8831701aa21e99303aacb90d6", "s" },
    { HOW(SHA256, .salt_position = CONF_SALT_PREFIX), "public",
      "ae45b69fb70eaf222721b8b748eab19255d37b246eff0906eea8a7fed51b3000", "slat_foo123" },
    { HOW(SHA256, .salt_position = CONF_SALT_PREFIX), "public",
      "AE45B69FB70EAF222721B8B748EAB19255D37B246EFF0906EEA8A7FED51B3000", "slat_foo123" },
    { HOW(SHA256, .salt_position = CONF_SALT_SUFFIX), "public",
      "44edc2d57cde8d79c98145003e105b90a14f1460b79186ea9cfe83942fc5abb5", "slat_foo123" },
    { HOW(PBKDF2, .mac_fun = CONF_MAC_SHA, .iterations = 2, .dk_length = 20), "password", "ea6c014dc72d6f8ccd1ed92ace1d41f0d8de8957", "salt" },
    { HOW(PBKDF2, .mac_fun = CONF_MAC_SHA256, .iterations = 1000), "public",
      "c02329592555a7f33496eb63f4ae3b1fc821a0e2fa886d51e270b607ee466845", "slat" },
    { HOW(BCRYPT, .iterations = 0), "U*U", "$2a$05$CCCCCCCCCCCCCCCCCCCCC.E5YPO9kmyuRGyh0XouQYb4YMJKvyOeW", "" },
    { HOW(ARGON2ID, .iterations = 0), "password",
      "$argon2id$v=19$m=256,t=2,p=1$c29tZXNhbHQ$nf65EOgLrQMR/uIPnA4rEsF5h7TKyQwu9U1bMCHGi/4", "" },
};

static void test_hashes_made_by_others(void **state)
{
    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(known); i++) {
        struct view hash = view_of(known[i].hash), salt = view_of(known[i].salt);

        if (!password_matches(&known[i].how, view_of(known[i].password), hash, salt))
            fail_msg("%s is not recognised", known[i].hash);
        assert_false(password_matches(&known[i].how, VIEW("Secret"), hash, salt));
        assert_false(password_matches(&known[i].how, VIEW(""), hash, salt));
        assert_false(password_matches(&known[i].how, view_of(known[i].password), VIEW(""), salt));
        assert_false(password_matches(&known[i].how, view_of(known[i].password), VIEW("$2b$x"), salt));
    }
}

static void test_new_hashes_match_and_differ(void **state)
{
    static const enum conf_password_hash_name names[] = { CONF_HASH_MD5,    CONF_HASH_SHA256, CONF_HASH_SHA512,
                                                          CONF_HASH_PBKDF2, CONF_HASH_BCRYPT, CONF_HASH_ARGON2ID };
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(names); i++) {
        struct conf_password_hash how = HOW(MD5, .mac_fun = CONF_MAC_SHA512, .iterations = 100);
        struct buffer             hash[2], salt[2];

        how.name = names[i];
        for (unsigned k = 0; k < 2; k++) {
            buffer_init(&hash[k]);
            buffer_init(&salt[k]);
            assert_int_equal(password_hash_make(&how, VIEW("pw"), &hash[k], &salt[k]), ST_OK);
            assert_true(password_matches(&how, VIEW("pw"), buffer_view(&hash[k]), buffer_view(&salt[k])));
            assert_false(password_matches(&how, VIEW("pW"), buffer_view(&hash[k]), buffer_view(&salt[k])));
        }
        assert_false(view_eq(buffer_view(&hash[0]), buffer_view(&hash[1])));    /* salted */
        for (unsigned k = 0; k < 2; k++) {
            buffer_fini(&hash[k]);
            buffer_fini(&salt[k]);
        }
    }
}

/* libcrypt reads up to a NUL: "U*U\0anything" must not be "U*U". */
static void test_a_nul_does_not_shorten_a_password(void **state)
{
    const struct conf_password_hash how = HOW(BCRYPT, .iterations = 0);
    (void)state;

    assert_false(password_matches(&how, VIEW("U*U\0x"),
                                  view_of("$2a$05$CCCCCCCCCCCCCCCCCCCCC.E5YPO9kmyuRGyh0XouQYb4YMJKvyOeW"), VIEW("")));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_hashes_made_by_others),
        cmocka_unit_test(test_new_hashes_match_and_differ),
        cmocka_unit_test(test_a_nul_does_not_shorten_a_password),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
