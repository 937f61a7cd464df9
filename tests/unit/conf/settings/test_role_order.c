/* The order of roles after each kind of change, with roles in all three files. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "conf/settings/cluster_file.h"
#include "tests/unit/conf/settings/fixture.h"

#define BODY          "{\"match\": {\"username\": \"u\"}, \"rules\": []}"
#define HOCON(name)   "authorization.roles." #name " " BODY "\n"
#define MEMBER(name)  "\"" #name "\": " BODY
#define JSON(members) "{\"authorization\": {\"roles\": {" members "}}}"
#define ORDER(...)    "authorization.role_order = [" #__VA_ARGS__ "]\n"

enum way { MERGE, SAVE_A, REPLACE, APPLY, PRUNE, IMPORT, OLD_LEVEL };

static void ignore_error(UNUSED void *arg, UNUSED const char *key, UNUSED const char *why) {}

static bool omits_nothing(UNUSED void *arg, UNUSED const char *key, UNUSED const struct conf_value *value)
{
    return false;
}

static void assert_order(const struct conf_source *source, const char *expected)
{
    struct loaded l = load(source);
    char          names[32] = "";

    assert_non_null(l.conf);
    for (size_t i = 0; i < l.conf->authorization.roles_count; i++)
        names[i] = l.conf->authorization.roles[i].name[0];
    assert_string_equal(names, expected);
    assert_null(conf_value_at(l.conf->_tree, "authorization.role_order"));
    unload(&l);
}

static void test_only_a_given_position_moves_a_role(UNUSED void **state)
{
    static const struct {
        const char *base, *stored, *main;
        enum way    way;
        const char *text, *order;
        bool        is_refused;
    } cases[] = {
        { "", HOCON(a) HOCON(b), "", SAVE_A, JSON(MEMBER(a)), "ab", false },
        { "", HOCON(b) HOCON(a), "", REPLACE, JSON(MEMBER(a) "," MEMBER(c) "," MEMBER(b)), "bac", false },
        { "", HOCON(a) HOCON(b), "", APPLY, HOCON(a), "ab", false },
        { "", HOCON(a) HOCON(b) HOCON(c), "", APPLY, HOCON(c) HOCON(b), "acb", false },
        { "", HOCON(a) HOCON(b), "", APPLY, HOCON(c) HOCON(b) HOCON(d), "acbd", false },
        { "", HOCON(a) HOCON(b) HOCON(c), "", PRUNE, HOCON(c) HOCON(a), "ca", false },
        /* with roles in the other files */
        { HOCON(x), HOCON(a), HOCON(m), MERGE, JSON(MEMBER(b)), "xamb", false },
        { HOCON(x), HOCON(a), HOCON(m), MERGE, JSON(MEMBER(m)), "xam", false },
        { HOCON(x), HOCON(a), HOCON(m), MERGE, ORDER(a, x, m), "axm", false },
        { HOCON(x), HOCON(a), HOCON(m), MERGE, ORDER(m, x, a), "xam", true },
        { "", HOCON(a) ORDER(m, a), HOCON(m), SAVE_A, JSON(MEMBER(a)), "ma", false },
        { "", HOCON(a) ORDER(m, a), HOCON(m), REPLACE, JSON(MEMBER(a)), "ma", false },
        { "", HOCON(a) ORDER(m, a), HOCON(m), PRUNE, HOCON(a), "ma", false },
        /* the main file has been edited */
        { "", HOCON(a) ORDER(m, a), HOCON(k) HOCON(m) HOCON(n), MERGE, "", "kman", false },
        { "", HOCON(a) ORDER(m, a, n), HOCON(n) HOCON(m), MERGE, "", "nma", false },
        { "", HOCON(a) ORDER(m, n, a), HOCON(m), MERGE, "", "ma", false },
        /* imports */
        { "", HOCON(b) HOCON(c), "", IMPORT, HOCON(a) ORDER(c, a, b), "abc", false },
        { "", "", HOCON(m), IMPORT, HOCON(a) HOCON(b) ORDER(a, m, b), "amb", false },
        { HOCON(x), "", HOCON(m), IMPORT, HOCON(a) ORDER(a), "xam", false },
        /* a node of the previous release could not read the list */
        { "", HOCON(a), HOCON(m), OLD_LEVEL, JSON(MEMBER(b)), "abm", false },
        { "", HOCON(a) HOCON(b), HOCON(m), OLD_LEVEL, ORDER(b, a, m), "bam", false },
        { "", HOCON(a), HOCON(m), OLD_LEVEL, ORDER(m, a), "am", true },
    };
    const struct view place[] = { VIEW("authorization"), VIEW("roles"), VIEW("a") };

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        char                     main_file[160], data_dir[160], cluster_file[160];
        enum way                 way = cases[i].way;
        const struct conf_source source = { .file = main_file, .data_dir = data_dir };
        struct conf_cluster_file file = { .source = &source, .path = cluster_file, .error = ignore_error, .omits = way == OLD_LEVEL ? omits_nothing : nullptr };
        struct conf_change       change = { .text = view_of(cases[i].text), .place = place, .depth = way == SAVE_A ? 3 : 0, .by_root = way == REPLACE,
                                            .by_entry = way == APPLY, .prunes = way == PRUNE, .is_import = way == IMPORT };

        (void)write_file("base.hocon", cases[i].base);
        (void)snprintf(main_file, sizeof(main_file), "%s", write_file("main.conf", cases[i].main));
        (void)snprintf(cluster_file, sizeof(cluster_file), "%s",
                       write_file("data/configs/cluster.hocon", cases[i].stored));
        (void)snprintf(data_dir, sizeof(data_dir), "%s", in_folder("data"));
        assert_int_equal(conf_cluster_file_change(&file, &change), cases[i].is_refused ? ST_INVALID : ST_OK);
        assert_order(&source, cases[i].order);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_only_a_given_position_moves_a_role, make_folder, remove_folder),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
