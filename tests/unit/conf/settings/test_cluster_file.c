/* Settings changed while the node runs: what becomes of the file, and what is refused. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "conf/settings/cluster_file.h"
#include "tests/unit/conf/settings/fixture.h"

static char errors[2048];

static void note(void *arg, const char *key, const char *why)
{
    size_t n = strlen(errors);

    (void)arg;
    (void)snprintf(errors + n, sizeof(errors) - n, "%s: %s\n", key, why);
}

static char main_file[160], data_dir[160], cluster_file[160];

static int make_files(void **state)
{
    int failed = make_folder(state);

    (void)snprintf(main_file, sizeof(main_file), "%s", write_file("main.conf", "mqtt.max_topic_levels = 7\n"));
    (void)snprintf(cluster_file, sizeof(cluster_file), "%s", write_file("data/configs/cluster.hocon", ""));
    (void)snprintf(data_dir, sizeof(data_dir), "%s", in_folder("data"));
    return failed;
}

static const char *value_of(const struct conf_source *source, const char *key)
{
    static char   text[256];
    struct loaded l = load(source);

    assert_non_null(l.conf);
    assert_int_equal(conf_key_get(l.conf, key, text, sizeof(text)), ST_OK);
    unload(&l);
    return text;
}

struct step {
    const char *text;
    const char *place[3];    /* NULL ends it */
    bool        by_root, pass_over;
    const char *refused;     /* NULL: it is done */
    const char *key;         /* what holds then */
    const char *value;
};

static void test_changes_one_after_the_other(void **state)
{
    static const struct step steps[] = {
        { "mqtt { max_inflight = 9, max_qos_allowed = 1 }", { NULL }, false, false, NULL, "mqtt.max_inflight", "9" },
        { "mqtt.max_inflight = 10", { NULL }, false, false, NULL, "mqtt.max_qos_allowed", "1" },
        { "mqtt.max_inflight = 11", { NULL }, true, false, NULL, "mqtt.max_qos_allowed", "2" },
        { "mqtt.max_inflight = many", { NULL }, false, false, "mqtt.max_inflight: ", "mqtt.max_inflight", "11" },
        { "{", { NULL }, false, false, "text: ", "mqtt.max_inflight", "11" },
        { "node.name = x", { NULL }, false, false, "node: it cannot be changed here\n", "mqtt.max_inflight", "11" },
        /* the file says 7 */
        { "mqtt.max_topic_levels = 7", { NULL }, false, false, NULL, "mqtt.max_topic_levels", "7" },
        { "mqtt.max_topic_levels = 8",
          { NULL },
          false,
          false,
          "mqtt.max_topic_levels: the configuration file sets it, and wins; edit it there and reload, or remove it "
          "there to change it here\n",
          "mqtt.max_topic_levels",
          "7" },
        { "mqtt { max_topic_levels = 8, max_inflight = 12 }, node.name = x",
          { NULL },
          false,
          true,
          NULL,
          "mqtt.max_inflight",
          "12" },
        { "",
          { "mqtt", "max_topic_levels" },
          false,
          false,
          "mqtt.max_topic_levels: the configuration file sets it, and wins; edit it there and reload, or remove it "
          "there to change it here\n",
          "mqtt.max_topic_levels",
          "7" },
        { "", { "mqtt", "max_inflight" }, false, false, NULL, "mqtt.max_inflight", "32" },
        /* a place as a whole */
        { "rule_engine.rules.\"a.b\" { sql = one, name = n }", { "rule_engine", "rules", "a.b" }, false, false, NULL,
          "rule_engine.rules.\"a.b\".name", "n" },
        { "rule_engine.rules.\"a.b\" { sql = two }", { "rule_engine", "rules", "a.b" }, false, false, NULL,
          "rule_engine.rules.\"a.b\".name", "" },
        { "listeners.ws.default = marked_for_deletion", { "listeners", "ws", "default" }, false, false, NULL, "mqtt.max_inflight", "32" },
    };
    const struct conf_source       source = { .file = main_file, .data_dir = data_dir };
    const struct conf_cluster_file file = { .source = &source, .path = cluster_file, .error = note };
    struct loaded                  l;
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(steps); i++) {
        const struct step *s = &steps[i];
        struct view        place[3];
        struct conf_change change = { .text = view_of(s->text), .place = place, .by_root = s->by_root, .pass_over = s->pass_over };
        enum status        st;

        while (change.depth < 3 && s->place[change.depth]) {
            place[change.depth] = view_of(s->place[change.depth]);
            change.depth++;
        }
        errors[0] = '\0';
        st = conf_cluster_file_change(&file, &change);
        assert_int_equal(st, s->refused ? ST_INVALID : ST_OK);
        assert_true(s->refused ? strncmp(errors, s->refused, strlen(s->refused)) == 0 : !errors[0]);
        assert_string_equal(value_of(&source, s->key), s->value);
        assert_int_not_equal(access(in_folder("data/configs/cluster.hocon.part"), F_OK), 0);
    }
    l = load(&source);
    assert_null(conf_listener_find(l.conf, CONF_WS, "default"));
    unload(&l);
}

static void test_texts_of_any_kind_are_read_back(void **state)
{
    static const char *const texts[] = {
        "plain", "", "two\\nlines", "\\n", "quote\\\"", "line\\nquote\\\"", "\\\"\\\"\\\"\\n", "~\\nx", "x\\n~", "${username}", "a\\n${b}",
        "tab\\tand\\nreturn\\r", "back\\\\slash\\n", "# no comment\\n", "\\u00e4",
    };
    const struct conf_source       source = { .data_dir = data_dir };
    const struct conf_cluster_file file = { .source = &source, .path = cluster_file, .error = note };
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(texts); i++) {
        const struct view place = VIEW("rule_engine");
        char              text[200], wanted[64];
        struct buffer     out;

        (void)snprintf(text, sizeof(text), "{\"rule_engine\":{\"rules\":{\"r\":{\"sql\":\"%s\"}}}}", texts[i]);
        assert_int_equal(conf_cluster_file_change(&file, &(struct conf_change){ .text = view_of(text), .place = &place, .depth = 1 }),
                         ST_OK);

        struct loaded written = load(&source), direct = load_text(text);

        (void)snprintf(wanted, sizeof(wanted), "%s", direct.conf->rule_engine.rules[0].sql);
        assert_string_equal(written.conf->rule_engine.rules[0].sql, wanted);
        unload(&written);
        unload(&direct);
        buffer_init(&out);
        assert_true(conf_cluster_file_get(file.path, &place, 1, &out));
        buffer_fini(&out);
    }
}

static void test_the_winner_of_a_shared_object_is_named(void **state)
{
    const struct conf_source       source = { .file = main_file, .data_dir = data_dir };
    const struct conf_cluster_file file = { .source = &source, .path = cluster_file, .error = note };
    const struct conf_change       change = { .text = VIEW("connectors.http.a.url = \"http://two\"") };
    (void)state;

    (void)write_file("main.conf", "connectors.http.a.url = \"http://one\"\n");
    errors[0] = '\0';
    assert_int_equal(conf_cluster_file_change(&file, &change), ST_INVALID);
    assert_non_null(strstr(errors, "the configuration file sets it, and wins"));
    assert_null(strstr(errors, "cluster.hocon"));
}

static bool refuse_everything(void *arg, struct conf *candidate)
{
    assert_int_equal(candidate->mqtt.max_inflight, 9);
    note(arg, "mqtt", "nobody can use it");
    return false;
}

static void test_readers_may_refuse(void **state)
{
    const struct conf_source       source = { .data_dir = data_dir };
    const struct conf_cluster_file file = {
        .source = &source, .path = cluster_file, .error = note, .check = refuse_everything
    };
    (void)state;

    errors[0] = '\0';
    assert_int_equal(conf_cluster_file_change(&file, &(struct conf_change){ .text = VIEW("mqtt.max_inflight = 9") }), ST_INVALID);
    assert_string_equal(errors, "mqtt: nobody can use it\n");
    assert_string_equal(value_of(&source, "mqtt.max_inflight"), "32");
}

static void test_a_text_can_be_tried(void **state)
{
    const struct conf_source       source = { .data_dir = data_dir };
    const struct conf_cluster_file file = { .source = &source, .path = cluster_file, .error = note };
    (void)state;

    errors[0] = '\0';
    assert_int_equal(conf_cluster_file_try(&file, VIEW("mqtt.max_inflight = 9")), ST_OK);
    assert_string_equal(errors, "");
    assert_int_equal(conf_cluster_file_try(&file, VIEW("mqtt.max_inflight = many")), ST_INVALID);
    assert_int_equal(strncmp(errors, "mqtt.max_inflight: ", 19), 0);
    assert_string_equal(value_of(&source, "mqtt.max_inflight"), "32");
    assert_int_not_equal(access(in_folder("data/configs/cluster.hocon.trial"), F_OK), 0);
}

/* ---- one rule ---- */

struct running {
    struct conf_source   source;
    struct conf_in_force in_force;
    unsigned             whole_loads;
};

static void read_text(struct buffer *out)
{
    FILE *f = fopen(cluster_file, "re");

    buffer_clear(out);
    buffer_commit(out, fread(buffer_reserve(out, MIB), 1, MIB, f));
    (void)fclose(f);
}

/* As a node does after a change. The snapshot must be the one that a restart would load. */
static void put_in_force(struct running *r)
{
    struct loaded l = load(&r->source);

    assert_non_null(l.conf);
    if (r->in_force.next)    /* the short comparison finds what the full one does */
        assert_int_equal(conf_diff(r->in_force.conf, r->in_force.next, NULL, NULL),
                         conf_diff(r->in_force.conf, l.conf, NULL, NULL));
    conf_unref(r->in_force.conf);
    r->whole_loads += !r->in_force.next;
    r->in_force.conf = r->in_force.next ? r->in_force.next : conf_ref(l.conf);
    r->in_force.next = NULL;
    assert_int_equal(conf_diff(l.conf, r->in_force.conf, NULL, NULL), 0);
    assert_int_equal(l.conf->rule_engine.rules_count, r->in_force.conf->rule_engine.rules_count);
    for (size_t i = 0; i < l.conf->rule_engine.rules_count; i++) {
        assert_string_equal(l.conf->rule_engine.rules[i].id, r->in_force.conf->rule_engine.rules[i].id);
        assert_string_equal(l.conf->rule_engine.rules[i].sql, r->in_force.conf->rule_engine.rules[i].sql);
    }
    read_text(&r->in_force.text);
    unload(&l);
}

/* `body` NULL removes the entry. */
static enum status set_entry(struct running *r, const char *root, const char *kind, const char *id, const char *body)
{
    const struct view        place[] = { view_of(root), view_of(kind), view_of(id) };
    struct conf_cluster_file file = { .source = &r->source, .path = cluster_file, .error = note, .in_force = &r->in_force };
    char                     text[300] = "";
    enum status              st;

    if (body)
        (void)snprintf(text, sizeof(text), "%s.%s.\"%s\" { %s }", root, kind, id, body);
    errors[0] = '\0';
    st = conf_cluster_file_change(&file, &(struct conf_change){ .text = view_of(text), .place = place, .depth = 3 });
    if (st == ST_OK)
        put_in_force(r);
    return st;
}

static enum status set_rule(struct running *r, const char *id, const char *body)
{
    return set_entry(r, "rule_engine", "rules", id, body);
}

static void stop_running(struct running *r)
{
    conf_unref(r->in_force.conf);
    buffer_fini(&r->in_force.text);
}

static void test_a_change_of_one_rule_loads_no_other(void **state)
{
    struct running r = { .source = { .file = main_file, .data_dir = data_dir } };
    char           id[16], body[100];

    (void)state;
    for (unsigned i = 0; i < 200; i++) {    /* additions, replacements and removals, at every place */
        bool exists;

        (void)snprintf(id, sizeof(id), "r.%u", i * i % 23);
        (void)snprintf(body, sizeof(body), "sql = \"SELECT %u AS x\\nFROM t\", actions = [\"http:a\"]", i);
        exists =
            r.in_force.conf && conf_value_get(conf_value_at(r.in_force.conf->_tree, "rule_engine.rules"), view_of(id));
        assert_int_equal(set_rule(&r, id, exists && i % 5 == 0 ? NULL : body), ST_OK);
    }
    assert_int_equal(r.whole_loads, 2);    /* the first, and one that frees the replaced rules */
    stop_running(&r);
}

static void test_a_change_of_one_action_loads_no_other(void **state)
{
    static const char *const types[] = { "http", "pgsql" };
    struct running           r = { .source = { .file = main_file, .data_dir = data_dir } };
    char                     name[16], body[100];

    (void)state;
    for (unsigned i = 0; i < ARRAY_LEN(types); i++)
        assert_int_equal(set_entry(&r, "actions", types[i], "first", "connector = c"), ST_OK);
    for (unsigned i = 0; i < 60; i++) {    /* the settings become large, and rules lie between the actions */
        const char *type = types[i / 2 % 2];
        bool        exists;

        (void)snprintf(name, sizeof(name), "a.%u", i * i % 37);
        (void)snprintf(body, sizeof(body), "connector = c, tags = [1, 2, 3, 4, 5, 6, 7], parameters.body = \"x\\n%u\"",
                       i);
        exists = conf_value_get(conf_value_at(r.in_force.conf->actions, type), view_of(name)) != NULL;
        assert_int_equal(set_entry(&r, "actions", type, name, exists && i % 3 == 0 ? NULL : body), ST_OK);
        assert_int_equal(set_rule(&r, name, "sql = x"), ST_OK);
    }
    assert_int_equal(set_entry(&r, "actions", "http", "first", NULL), ST_OK);
    assert_int_equal(r.whole_loads, ARRAY_LEN(types));
    stop_running(&r);
}

static void test_an_action_that_changes_more_than_itself_loads_all_files(void **state)
{
    static const struct {
        const char *main_text, *type, *name, *body;
        size_t      rules;
    } steps[] = {
        { "", "http", "a", "connector = c", 0 },
        { "", "http", "b", "connector = c, local_topic = t", 1 },
        { "", "http", "b", "connector = c", 0 },
        { "", "webhook", "old", "connector = c", 0 },
        { "", "mqtt", "only", "connector = c", 0 },
        { "", "mqtt", "only", NULL, 0 },
        { "actions.http.z.connector = c\n", "http", "c", "connector = c", 0 },
        { "bridges.webhook.z.url = \"http://127.0.0.1\"\n", "http", "d", "connector = c", 0 },
    };
    struct running r = { .source = { .file = main_file, .data_dir = data_dir } };

    (void)state;
    for (unsigned i = 0; i < ARRAY_LEN(steps); i++) {
        (void)write_file("main.conf", steps[i].main_text);
        assert_int_equal(set_entry(&r, "actions", steps[i].type, steps[i].name, steps[i].body), ST_OK);
        assert_int_equal(r.whole_loads, i + 1);
        assert_int_equal(r.in_force.conf->rule_engine.rules_count, steps[i].rules);
    }
    stop_running(&r);
}

static void test_a_rule_with_a_problem_is_judged_with_all_files(void **state)
{
    struct running r = { .source = { .file = main_file, .data_dir = data_dir } };

    (void)state;
    assert_int_equal(set_rule(&r, "a", "sql = x"), ST_OK);
    assert_int_equal(set_rule(&r, "b", "sql = x, enable = perhaps"), ST_INVALID);
    assert_non_null(strstr(errors, "rule_engine.rules.b.enable: "));
    (void)write_file("main.conf", "rule_engine.rules.a.sql = y\n");
    assert_int_equal(set_rule(&r, "a", "sql = z"), ST_INVALID);
    assert_non_null(strstr(errors, "the configuration file sets it"));
    (void)write_file("main.conf", "\nbroken {{\n");
    assert_int_equal(set_rule(&r, "c", "sql = x"), ST_INVALID);
    assert_non_null(strstr(errors, "main.conf:2: "));
    stop_running(&r);
}

static void test_the_text_of_another_node_is_followed_rule_by_rule(void **state)
{
    struct running           r = { .source = { .file = main_file, .data_dir = data_dir } };
    struct conf_cluster_file file = { .source = &r.source, .path = cluster_file, .error = note, .in_force = &r.in_force };
    static const char *const added[] = { "rule_engine.rules.\"b\" = {\"sql\":\"x\"}\n",
                                         "rule_engine.rules.\"c\" = {\"sql\":\"x\"}\nrule_engine.rules.\"d\" = {\"sql\":\"x\"}\n",
                                         "rule_engine.rules.\"e\" = {\"sql\":\"x\"}, mqtt { max_inflight = 9 }\n" };
    struct buffer            text = { 0 };

    (void)state;
    assert_int_equal(set_rule(&r, "a", "sql = x"), ST_OK);
    for (unsigned i = 0; i < ARRAY_LEN(added); i++) {
        read_text(&text);
        buffer_append_view(&text, view_of(added[i]));
        assert_int_equal(conf_cluster_file_take(&file, buffer_view(&text)), ST_OK);
        put_in_force(&r);
        assert_int_equal(r.whole_loads, i + 1);
    }
    buffer_fini(&text);
    stop_running(&r);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_changes_one_after_the_other, make_files, remove_folder),
        cmocka_unit_test_setup_teardown(test_texts_of_any_kind_are_read_back, make_files, remove_folder),
        cmocka_unit_test_setup_teardown(test_the_winner_of_a_shared_object_is_named, make_files, remove_folder),
        cmocka_unit_test_setup_teardown(test_readers_may_refuse, make_files, remove_folder),
        cmocka_unit_test_setup_teardown(test_a_text_can_be_tried, make_files, remove_folder),
        cmocka_unit_test_setup_teardown(test_a_change_of_one_rule_loads_no_other, make_files, remove_folder),
        cmocka_unit_test_setup_teardown(test_a_change_of_one_action_loads_no_other, make_files, remove_folder),
        cmocka_unit_test_setup_teardown(test_an_action_that_changes_more_than_itself_loads_all_files, make_files,
                                        remove_folder),
        cmocka_unit_test_setup_teardown(test_a_rule_with_a_problem_is_judged_with_all_files, make_files, remove_folder),
        cmocka_unit_test_setup_teardown(test_the_text_of_another_node_is_followed_rule_by_rule, make_files,
                                        remove_folder),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
