/* fuzz_jwt.c - anything as a token, and as the JSON of keys and rules. */
#include "auth/authn/jwt.h"
#include "auth/client_acl.h"
#include "auth/client_info.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

/* Rules from anybody's JSON: what is read is whole. */
static void read_rules(const json_t *json)
{
    static const struct client_tls nothing;
    struct client_info            *ci = client_info_new(VIEW("c"), VIEW("u"), &nothing);
    struct client_acl             *acl = NULL;
    char                           error[80];

    ci->zone = ci->listener = "x";
    if (client_acl_read(json, ci, 0, &acl, error, sizeof(error)) == ST_OK) {
        for (unsigned i = 0; i < acl->count; i++) {
            if (acl->rules[i].topic.len == 0 && !acl->rules[i].exact)
                __builtin_trap();
        }
    }
    client_acl_free(acl);
    client_info_free(ci);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static struct jwt_keys *secret;
    struct view             input = { (const char *)data, size };
    struct jwt_keys        *keys = NULL;
    json_t                 *claims = NULL, *json = json_loadb(input.p, size, JSON_DECODE_ANY, NULL);

    if (!secret)
        secret = jwt_keys_of_secret(VIEW("secret"));
    if (jwt_verify(input, secret, &claims) == JWT_VERIFIED && !json_is_object(claims))
        __builtin_trap();
    json_decref(claims);
    if (json && jwt_keys_of_jwks(json, &keys) == ST_OK)
        jwt_keys_unref(keys);
    if (json)
        read_rules(json);
    json_decref(json);
    return 0;
}
