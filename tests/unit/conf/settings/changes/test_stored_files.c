/* Files inside cluster.hocon: what a text carries, and which copies a folder has. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "conf/settings/changes/stored_files.h"
#include "tests/unit/conf/settings/fixture.h"

#define TAGS "name,address\r\nspeed,0\r\n"
#define COPY "other/files/" DIGEST "-my_tags.csv"
#define DIGEST "9b5a6005e31b70dd"

static struct file_path own, other;

static int make_nodes(void **state)
{
    int failed = make_folder(state);

    (void)snprintf(own.text, sizeof(own.text), "%s", in_folder("own"));
    (void)snprintf(other.text, sizeof(other.text), "%s", in_folder("other"));
    return failed;
}

/* Two settings name the file. The copies are taken from `from`. */
static void pack_tags(const char *from, struct view previous, struct buffer *text)
{
    struct buffer value = {}, settings = {};

    assert_int_equal(stored_files_add(own.text, "my tags.csv", VIEW(TAGS), nullptr, &value), ST_OK);
    assert_true(stored_files_is_value(buffer_view(&value).p));
    buffer_printf(&settings, "# header\na = \"%s\"\nb = \"%s\"\n", buffer_view(&value).p, buffer_view(&value).p);
    assert_int_equal(stored_files_pack(from, buffer_view(&settings), previous, text), ST_OK);
    buffer_fini(&settings);
    buffer_fini(&value);
}

static bool other_has_tags(void)
{
    struct buffer content = {};
    bool          has = file_read(in_folder(COPY), KIB, &content) == ST_OK && view_eq_str(buffer_view(&content), TAGS);

    buffer_fini(&content);
    return has;
}

static void test_another_node_gets_the_bytes_and_an_edited_copy_is_restored(void **)
{
    struct buffer text = {}, again = {};

    pack_tags(own.text, VIEW_NONE, &text);
    assert_true(view_starts_with(buffer_view(&text), VIEW("# header\n#file " DIGEST "-my_tags.csv ")));
    assert_int_equal(stored_files_unpack(other.text, buffer_view(&text)), ST_OK);
    assert_true(other_has_tags());

    (void)write_file(COPY, "edited");
    pack_tags(other.text, buffer_view(&text), &again);
    assert_true(view_eq(buffer_view(&again), buffer_view(&text)));
    assert_int_equal(stored_files_unpack(other.text, buffer_view(&again)), ST_OK);
    assert_true(other_has_tags());
    buffer_fini(&again);
    buffer_fini(&text);
}

static void test_a_copy_stays_for_one_more_change(void **)
{
    struct buffer text = {};

    pack_tags(own.text, VIEW_NONE, &text);
    assert_int_equal(stored_files_unpack(other.text, buffer_view(&text)), ST_OK);
    stored_files_sweep(other.text, VIEW("a = 1\n"), buffer_view(&text));
    assert_true(other_has_tags());
    stored_files_sweep(other.text, VIEW("a = 2\n"), VIEW("a = 1\n"));
    assert_false(file_exists(in_folder(COPY)));
    buffer_fini(&text);
}

static void test_a_damaged_line_writes_nothing(void **)
{
    static const char *const texts[] = {
        "#file " DIGEST "-my_tags.csv",
        "#file " DIGEST "-my_tags.csv not Base64!\n",
        "#file " DIGEST "-my_tags.csv AAAA\n",
        "#file " DIGEST "-my_tags.csv KLUv/SABCQAAeA==\n", /* a frame with other content */
        "#file ../tags.csv KLUv/SABCQAAeA==\n",
    };

    for (size_t i = 0; i < ARRAY_LEN(texts); i++) {
        assert_int_equal(stored_files_unpack(other.text, view_of(texts[i])), ST_OK);
        assert_false(file_exists(other.text));
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_another_node_gets_the_bytes_and_an_edited_copy_is_restored, make_nodes,
                                        remove_folder),
        cmocka_unit_test_setup_teardown(test_a_copy_stays_for_one_more_change, make_nodes, remove_folder),
        cmocka_unit_test_setup_teardown(test_a_damaged_line_writes_nothing, make_nodes, remove_folder),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
