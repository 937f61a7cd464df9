/* test_crypt.c - sealed values open under their key and row only; keyrings that cannot be read are named. */
#include "storage/db/crypt.h"

#include "tests/unit/storage/fixture.h"

#define HEX_KEY    "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f"
#define BASE64_KEY "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8="    /* the same bytes */

static struct master_key first_master = { .bytes = { 1, 2, 3 }, .source = "first" };
static struct master_key other_master = { .bytes = { 9, 9, 9 }, .source = "other" };

static struct crypt *opened(const struct master_key *master)
{
    struct crypt *c = NULL;

    assert_int_equal(crypt_open(in_folder("keyring"), master, &c), ST_OK);
    return c;
}

static struct crypt *created(void)
{
    assert_int_equal(crypt_create(in_folder("keyring"), &first_master), ST_OK);
    return opened(&first_master);
}

static enum status refused(const struct master_key *master)
{
    struct crypt *c = NULL;
    enum status   st = crypt_open(in_folder("keyring"), master, &c);

    assert_null(c);
    return st;
}

/* Opens with a sealer of its own. */
static enum status open_value(struct crypt *c, struct view row_key, struct view sealed, struct buffer *out)
{
    struct sealer *s = sealer_new(c);
    enum status    st = unseal(s, row_key, sealed, out);

    sealer_free(s);
    return st;
}

static void seal_value(struct crypt *c, struct view row_key, struct view plain, struct buffer *out)
{
    struct sealer *s = sealer_new(c);

    seal(s, row_key, plain, out);
    sealer_free(s);
}

static void test_what_is_sealed_opens_again(void **state)
{
    static const size_t lengths[] = { 0, 1, 15, 16, 17, 256, 100000 };
    struct crypt       *c = created();
    struct sealer      *s = sealer_new(c);
    struct buffer       plain, sealed, out;

    (void)state;
    buffer_init(&plain);
    for (size_t i = 0; i < ARRAY_LEN(lengths); i++) {
        buffer_init(&sealed);
        buffer_init(&out);
        while (buffer_len(&plain) < lengths[i])
            buffer_append(&plain, &(char){ (char)buffer_len(&plain) }, 1);
        seal(s, VIEW("row"), buffer_view(&plain), &sealed);
        assert_int_equal(buffer_len(&sealed), lengths[i] + CRYPT_OVERHEAD);
        buffer_append(&out, "before", 6);
        assert_int_equal(unseal(s, VIEW("row"), buffer_view(&sealed), &out), ST_OK);
        assert_true(view_starts_with(buffer_view(&out), VIEW("before")));
        assert_true(view_eq(view_skip(buffer_view(&out), 6), buffer_view(&plain)));
        buffer_fini(&sealed);
        buffer_fini(&out);
    }
    buffer_fini(&plain);
    sealer_free(s);
    crypt_close(c);
}

static void test_every_bit_and_the_row_count(void **state)
{
    struct crypt *c = created();
    struct buffer sealed, out;
    char         *p;

    (void)state;
    buffer_init(&sealed);
    buffer_init(&out);
    seal_value(c, VIEW("row"), VIEW("a value"), &sealed);
    assert_int_equal(open_value(c, VIEW("roW"), buffer_view(&sealed), &out), ST_CORRUPT);
    p = (char *)(uintptr_t)buffer_view(&sealed).p;
    for (size_t bit = 0; bit < 8 * buffer_len(&sealed); bit++) {
        p[bit / 8] ^= (char)(1 << bit % 8);
        assert_int_equal(open_value(c, VIEW("row"), buffer_view(&sealed), &out), bit < 8 ? ST_DENIED : ST_CORRUPT);
        p[bit / 8] ^= (char)(1 << bit % 8);
    }
    for (size_t len = 0; len < buffer_len(&sealed); len++)
        assert_int_equal(open_value(c, VIEW("row"), (struct view){ p, len }, &out), ST_CORRUPT);
    assert_int_equal(buffer_len(&out), 0);    /* nothing unproven came out */
    assert_int_equal(open_value(c, VIEW("row"), buffer_view(&sealed), &out), ST_OK);
    buffer_fini(&sealed);
    buffer_fini(&out);
    crypt_close(c);
}

static void test_no_nonce_comes_twice(void **state)
{
    enum { VALUES = 500, NONCE_AT = 1 };
    struct crypt *c = created();
    struct buffer sealed[VALUES];

    (void)state;
    for (unsigned i = 0; i < VALUES; i++) {
        if (i == VALUES / 2) {    /* a restart in between */
            crypt_close(c);
            c = opened(&first_master);
        }
        buffer_init(&sealed[i]);
        seal_value(c, VIEW("row"), VIEW("v"), &sealed[i]);
        for (unsigned k = 0; k < i; k++)
            assert_memory_not_equal(buffer_view(&sealed[i]).p + NONCE_AT, buffer_view(&sealed[k]).p + NONCE_AT,
                                    CRYPT_NONCE_LEN);
    }
    for (unsigned i = 0; i < VALUES; i++)
        buffer_fini(&sealed[i]);
    crypt_close(c);
}

static void test_rotation_seals_with_the_newest_and_opens_all(void **state)
{
    struct crypt *c = created();
    struct buffer by_1, by_2, out;

    (void)state;
    buffer_init(&by_1);
    buffer_init(&by_2);
    buffer_init(&out);
    seal_value(c, VIEW("row"), VIEW("one"), &by_1);
    assert_int_equal(crypt_rotate(c), ST_OK);
    seal_value(c, VIEW("row"), VIEW("two"), &by_2);
    assert_int_equal(buffer_view(&by_1).p[0], 1);
    assert_int_equal(buffer_view(&by_2).p[0], 2);
    crypt_close(c);
    c = opened(&first_master);
    assert_int_equal(crypt_newest(c), 2);
    assert_int_equal(open_value(c, VIEW("row"), buffer_view(&by_1), &out), ST_OK);
    assert_int_equal(open_value(c, VIEW("row"), buffer_view(&by_2), &out), ST_OK);
    assert_true(view_eq_str(buffer_view(&out), "onetwo"));
    crypt_close(c);
    buffer_fini(&by_1);
    buffer_fini(&by_2);
    buffer_fini(&out);
}

static void test_the_master_key_can_be_changed(void **state)
{
    struct crypt *c = created();
    struct buffer sealed, out;

    (void)state;
    buffer_init(&sealed);
    buffer_init(&out);
    seal_value(c, VIEW("row"), VIEW("v"), &sealed);
    assert_int_equal(crypt_rewrap(c, &other_master), ST_OK);
    crypt_close(c);
    assert_int_equal(refused(&first_master), ST_DENIED);
    c = opened(&other_master);
    assert_int_equal(open_value(c, VIEW("row"), buffer_view(&sealed), &out), ST_OK);
    crypt_close(c);
    buffer_fini(&sealed);
    buffer_fini(&out);
}

static void test_255_keys_and_no_more(void **state)
{
    struct crypt *c = created();

    (void)state;
    while (crypt_newest(c) < 255)
        assert_int_equal(crypt_rotate(c), ST_OK);
    assert_int_equal(crypt_rotate(c), ST_LIMIT);
    crypt_close(c);
    crypt_close(opened(&first_master));
}

/* ---- keyrings that cannot be used ----------------------------------------------------------------------------------- */

static void test_the_wrong_master_key_names_key_and_source(void **state)
{
    (void)state;
    crypt_close(created());
    assert_int_equal(refused(&other_master), ST_DENIED);
    assert_true(logged("key=1 master_key_source=other reason=\"wrong master key, or damaged\""));
}

static void test_a_damaged_or_missing_key_is_named(void **state)
{
    struct crypt *c = created();
    struct buffer text;
    const char   *line_2;
    size_t        head;

    (void)state;
    assert_int_equal(crypt_rotate(c), ST_OK);
    crypt_close(c);
    buffer_init(&text);
    assert_int_equal(file_read(in_folder("keyring"), MIB, &text), ST_OK);
    line_2 = strstr(buffer_view(&text).p, "\n2 ");
    assert_non_null(line_2);
    head = (size_t)(line_2 - buffer_view(&text).p);

    write_file(in_folder("keyring"), (struct view){ buffer_view(&text).p, head + 1 });
    assert_int_equal(refused(&first_master), ST_DENIED);
    assert_true(logged("key=2 master_key_source=first reason=\"missing\""));

    write_file(in_folder("keyring"), buffer_view(&text));
    flip_bit(in_folder("keyring"), (long)head + 10);
    assert_int_equal(refused(&first_master), ST_DENIED);
    assert_true(logged("key=2 master_key_source=first reason=\"wrong master key, or damaged\""));
    buffer_fini(&text);
}

static void test_no_keyring_and_one_too_many(void **state)
{
    (void)state;
    assert_int_equal(refused(&first_master), ST_NOT_FOUND);
    assert_true(logged("keyring_missing path="));
    crypt_close(created());
    assert_int_equal(crypt_create(in_folder("keyring"), &first_master), ST_EXISTS);
    write_file(in_folder("keyring"), VIEW("something else\n"));
    assert_int_equal(refused(&first_master), ST_DENIED);
}

static void test_master_keys_from_file_and_environment(void **state)
{
    static const struct { const char *text; enum status st; } cases[] = {
        { HEX_KEY, ST_OK },
        { "  " HEX_KEY "\n", ST_OK },
        { BASE64_KEY "\n", ST_OK },
        { "", ST_INVALID },
        { HEX_KEY "0", ST_INVALID },
        { "zz0102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f", ST_INVALID },
        { "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHg==", ST_INVALID },    /* 31 bytes */
    };

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct master_key from_file = { 0 };
        struct master_key from_environment = { 0 };

        write_file(in_folder("master"), view_of(cases[i].text));
        assert_int_equal(master_key_from_file(in_folder("master"), &from_file), cases[i].st);
        assert_int_equal(setenv("MAINSPRING_TEST_MASTER_KEY", cases[i].text, 1), 0);
        assert_int_equal(master_key_from_environment("MAINSPRING_TEST_MASTER_KEY", &from_environment), cases[i].st);
        if (cases[i].st != ST_OK)
            continue;
        assert_int_equal(from_file.bytes[31], 0x1f);
        assert_memory_equal(from_file.bytes, from_environment.bytes, CRYPT_KEY_LEN);
    }
    assert_int_equal(unsetenv("MAINSPRING_TEST_MASTER_KEY"), 0);
    assert_int_equal(master_key_from_environment("MAINSPRING_TEST_MASTER_KEY", &first_master), ST_NOT_FOUND);
    assert_int_equal(master_key_from_file(in_folder("none"), &first_master), ST_NOT_FOUND);
    assert_true(logged("master_key_missing source=MAINSPRING_TEST_MASTER_KEY"));
    assert_false(logged("0405060708"));    /* no key in the log */
}

#define CASE(test) cmocka_unit_test_setup_teardown(test, folder_setup, folder_teardown)

int main(void)
{
    static const struct CMUnitTest tests[] = {
        CASE(test_what_is_sealed_opens_again),
        CASE(test_every_bit_and_the_row_count),
        CASE(test_no_nonce_comes_twice),
        CASE(test_rotation_seals_with_the_newest_and_opens_all),
        CASE(test_the_master_key_can_be_changed),
        CASE(test_255_keys_and_no_more),
        CASE(test_the_wrong_master_key_names_key_and_source),
        CASE(test_a_damaged_or_missing_key_is_named),
        CASE(test_no_keyring_and_one_too_many),
        CASE(test_master_keys_from_file_and_environment),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
