/* The example of RFC 7677, section 3. */
#include "auth/authn/scram_keys.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>

#include <cmocka.h>

#include "broker/lib/base/base64.h"

#define NONCE "rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0"

static void test_the_example_of_the_rfc(void **state)
{
    const struct view auth_message =
        VIEW("n=user,r=rOprNGfwEbeRWgbNEkqO,r=" NONCE ",s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096,c=biws,r=" NONCE);
    struct scram_keys keys;
    struct buffer     salt, proof, signature, text;
    (void)state;

    buffer_init(&salt);
    buffer_init(&proof);
    buffer_init(&signature);
    buffer_init(&text);
    assert_true(base64_read(VIEW("W22ZaJ0SNY7soEsUEjb6gQ=="), &salt));
    assert_true(base64_read(VIEW("dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="), &proof));
    assert_true(scram_keys_make(EVP_sha256(), VIEW("pencil"), buffer_view(&salt), 4096, &keys));
    assert_true(scram_proof_is_right(EVP_sha256(), keys.stored, auth_message, buffer_view(&proof)));
    assert_true(scram_sign(EVP_sha256(), keys.server, auth_message, &signature));
    base64_write(buffer_view(&signature), &text);
    assert_true(view_eq_str(buffer_view(&text), "6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="));
    assert_false(scram_proof_is_right(EVP_sha256(), keys.stored, VIEW("another"), buffer_view(&proof)));
    assert_false(scram_proof_is_right(EVP_sha256(), keys.stored, auth_message, VIEW("")));
    buffer_fini(&salt);
    buffer_fini(&proof);
    buffer_fini(&signature);
    buffer_fini(&text);
}

int main(void)
{
    const struct CMUnitTest tests[] = { cmocka_unit_test(test_the_example_of_the_rfc) };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
