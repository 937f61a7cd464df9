/* command.c - `mainspring migrate`: its options, the order of its steps, and the status. */
#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "broker/admin/migrate/installation.h"
#include "broker/admin/settings/obstacles.h"
#include "broker/lib/expr/regex.h"
#include "broker/program/commands.h"
#include "broker/program/migrate/steps.h"
#include "broker/program/options.h"
#include "conf/settings/hocon/edit.h"

enum { TIMEOUT_S = 60, STATUS_TIMEOUT_S = 5 };

static void print_hidden_count(struct move *m)
{
    if (m->hidden_lines > 0)
        move_print(m, "%u more lines of these kinds are not shown. Add --details to see them.", m->hidden_lines);
    m->hidden_lines = 0;
}

static const char *next_step(const struct move *m, const struct move_census *census, size_t rules)
{
    if (census->without_copy > 0)
        return "sessions";
    if (census->not_moved > 0)
        return "move the clients, directly after sessions";
    if (rules > 0 && !m->selection)
        return "rules";
    return census->left_behind > 0 || m->selection ? "settle" : "finish";
}

/* Runs the checks of all later steps, so that none of them stops after the clients have moved. */
static void check_later_steps(struct move *m)
{
    unsigned obstacles = m->obstacles;

    m->obstacles = 0; /* an earlier obstacle would end the check of the bridge */
    move_await_bridge(m);
    m->obstacles += obstacles;
    move_check_limits(m);
    move_check_rules(m);
    move_check_logins(m);
}

static void print_status(struct move *m)
{
    bool               has_bridge = move_has_bridge(m);
    struct move_census census = move_take_census(m);
    size_t             rules = move_list_running_rules(m);
    bool               has_all_moved = rules + census.without_copy + census.not_moved + census.left_behind == 0;
    const char        *next = next_step(m, &census, rules);
    unsigned           differences;

    if (!has_bridge && has_all_moved && census.on_target > 0 && !m->selection) {
        move_print(m,
                   "No bridge runs, and no client or rule is left on %s. If you have run `finish`, stop that broker.",
                   side_name(m->from));
        return;
    }
    differences = move_compare_access(m, true);
    if (m->from == EMQX && (!has_bridge || rules > 0))
        move_print_rule_differences(m);
    move_check_backlogs(m);
    move_check_outgoing(m, has_bridge && has_all_moved);
    if (has_bridge)
        check_later_steps(m);
    else
        next = differences > 0 ? "import, and correct the remaining differences in access" : "bridge, after import";
    print_hidden_count(m);
    move_print(m, "Bridge:   %s", has_bridge ? "connected" : "not complete");
    move_print(m, "Access:   %u differences", differences);
    move_print(m, "Clients:  %u connected to %s, %u moved to %s", census.not_moved, side_name(m->from),
               census.on_target, side_name(m->to));
    move_print(m, "Sessions: %u to copy, %u to settle", census.without_copy, census.left_behind);
    move_print(m, "Rules:    %zu on %s, sources included", rules, side_name(m->from));
    move_print(m, "%sNext step: %s%s%s", move_may_go_on(m) ? "You can go on. " : "", next,
               has_bridge && m->to == EMQX ? " --back" : "",
               has_bridge && m->selection ? ", with the same --clients" : "");
}

static void finish_move(struct move *m)
{
    struct move_census census = move_take_census(m);

    if (census.without_copy + census.not_moved > 0)
        move_obstacle(m, "Not all clients have moved to %s.", side_name(m->to));
    if (move_list_running_rules(m) > 0)
        move_obstacle(m, "Rules still run on %s. Run the step `rules`.", side_name(m->from));
    if (census.left_behind > 0)
        move_obstacle(m, "Clients have left sessions on %s. Run the step `settle`.", side_name(m->from));
    move_check_backlogs(m);
    move_check_outgoing(m, true);
    if (move_try(m, MAINSPRING, "GET", "/rules/move_out")) {
        move_await_bridge(m);
        if (m->failure) /* the bridge is not connected */
            move_obstacle(m, "%s", move_take_failure(m));
    }
    move_remove_bridge(m);
}

#define COMMON_OPTIONS "--details --dry-run --force --timeout SECONDS"

static const struct step {
    const char *name;
    void (*run)(struct move *m);
    bool        needs_bridge;
    const char *options, *help;
} steps[] = {
    { "status", print_status, false, "--back --clients REGEX", "say whether you can go on, and with which step" },
    { "import", move_import, false, "--archive FILE --leave-out NAMES", "import EMQX's settings and users" },
    { "bridge", move_start_bridge, false, "--archive FILE --lift-limits", "join the brokers, and import the retained messages" },
    { "sessions", move_copy_sessions, true, "--back --clients REGEX", "copy the sessions; then move their clients" },
    { "rules", move_hand_over_rules, true, "--back", "start the rules and sources on Mainspring, and stop them on EMQX" },
    { "settle", move_settle, true, "--back --clients REGEX --no-reconnect", "delete the sessions that clients have left, and make the clients reconnect" },
    { "finish", finish_move, false, "--back", "remove the bridge" },
};

static int print_usage(FILE *to)
{
    (void)fprintf(to,
                  "Usage: mainspring migrate --from emqx [-c FILE] [--data DIR] [--open NAME,...]\n"
                  "       mainspring migrate --from nanomq [--conf FILE] [--data DIR] [--open NAME,...]\n"
                  "           add the settings that the installation needs to its file, or print them as variables;\n"
                  "           it opens only what you name: anonymous, certificates, topics, api, unknown-keys\n"
                  "       mainspring migrate --from emqx DIR [--data DIR]\n"
                  "           report on the folder of an EMQX installation, and change nothing\n"
                  "       mainspring migrate STEP [--from URL] [--data DIR | -c FILE] [OPTION]...\n");
    for (size_t i = 0; i < ARRAY_LEN(steps); i++)
        (void)fprintf(to, "  %-9s%s\n           %s\n", steps[i].name, steps[i].help, steps[i].options);
    (void)fprintf(
        to,
        "Options of all steps: " COMMON_OPTIONS "\n"
        "Variables: MIGRATE_FROM (URL), MIGRATE_API_KEY, MIGRATE_MQTT, MIGRATE_USER, MIGRATE_PASSWORD, MIGRATE_CACERT\n"
        "See docs/deploy/from-emqx.md.\n");
    return to == stdout ? 0 : 2;
}

static const char *read_variable(struct move *m, const char *name, const char *expected)
{
    const char *value = getenv(name);

    if (!value || !*value)
        move_fail(m, "Set %s to %s.", name, expected);
    return value ? value : "";
}

/* The path is made absolute, because the nodes read the file too. NULL: the system's authorities. */
static const char *read_ca_path(struct move *m)
{
    const char *path = getenv("MIGRATE_CACERT");
    char       *folder;

    if (!path || !*path)
        return NULL;
    if (access(path, R_OK) != 0)
        move_fail(m, "MIGRATE_CACERT: cannot read %s: %s", path, strerror(errno));
    folder = *path == '/' ? NULL : getcwd(NULL, 0);
    if (folder)
        path = move_text(m, "%s/%s", folder, path);
    free(folder);
    return path;
}

static const char *without_suffix(struct move *m, const char *text, const char *suffix)
{
    size_t len = strlen(text) - min_size(strlen(text), strlen(suffix));

    return strcmp(text + len, suffix) == 0 ? move_text(m, "%.*s", (int)len, text) : text;
}

/* Secrets are not options, because every user of the machine can read a command line. */
static void read_variables(struct move *m, const char *url)
{
    const char *address, *colon;

    m->url =
        url ? url : read_variable(m, "MIGRATE_FROM", "the address of EMQX's REST API, such as http://emqx-1:18083");
    m->url = without_suffix(m, without_suffix(m, m->url, "/"), "/api/v5");
    m->api_key = read_variable(m, "MIGRATE_API_KEY", "KEY:SECRET of an administrator's API key of EMQX");
    address = read_variable(m, "MIGRATE_MQTT", "HOST:PORT of a listener of EMQX");
    m->user = read_variable(m, "MIGRATE_USER", "a superuser of EMQX that no client uses");
    m->password = read_variable(m, "MIGRATE_PASSWORD", "the password of MIGRATE_USER");
    m->tls = (struct http_tls){ .verify = true, .ca_file = read_ca_path(m) };
    m->mqtt_has_tls = view_starts_with(view_of(address), VIEW("mqtts://"));
    m->mqtt_address = m->mqtt_has_tls ? address + strlen("mqtts://") : address;
    colon = strrchr(m->mqtt_address, ':');
    if (!colon || strchr(m->mqtt_address, '/') || strtoul(colon + 1, NULL, 10) - 1 >= UINT16_MAX)
        move_fail(m, "MIGRATE_MQTT: expected HOST:PORT or mqtts://HOST:PORT, got \"%s\"", address);
}

static void read_value(struct move *m, const char *option, const char *value)
{
    char error[200], *end;

    if (strcmp(option, "--archive") == 0) {
        m->archive = value;
    } else if (strcmp(option, "--leave-out") == 0) {
        m->leave_out = value;
    } else if (strcmp(option, "--timeout") == 0) {
        m->timeout_ms = min_u64(strtoull(value, &end, 10), UINT32_MAX) * 1000;
        if (*end || *value < '0')
            move_fail(m, "--timeout: expected a number of seconds, got \"%s\"", value);
    } else if (m->selection || !*value) {
        move_fail(m, "--clients: expected one regular expression that is not empty");
    } else if (regex_compile(view_of(value), error, sizeof(error), &m->selection) != ST_OK) {
        move_fail(m, "--clients: %s", error);
    }
}

/* Moves the words that are no options of this step to the front, and returns their number. */
static int read_options(struct move *m, const struct step *step, int count, char **words)
{
    int rest = 0;

    for (int i = 0; i < count; i++) {
        char *word = words[i];
        bool  is_own =
            word[0] == '-' && (conf_key_is_listed(step->options, word) || conf_key_is_listed(COMMON_OPTIONS, word));

        if (!is_own)
            words[rest++] = word;
        else if (strcmp(word, "--back") == 0)
            m->from = MAINSPRING;
        else if (strcmp(word, "--details") == 0)
            m->shows_details = true;
        else if (strcmp(word, "--dry-run") == 0)
            m->is_dry_run = true;
        else if (strcmp(word, "--force") == 0)
            m->is_forced = true;
        else if (strcmp(word, "--lift-limits") == 0)
            m->lifts_limits = true;
        else if (strcmp(word, "--no-reconnect") == 0)
            m->keeps_connections = true;
        else if (++i < count)
            read_value(m, word, words[i]);
        else
            move_fail(m, "%s needs a value", word);
    }
    m->to = m->from == EMQX ? MAINSPRING : EMQX;
    return rest;
}

/* False: EMQX does not answer at MIGRATE_FROM, or refuses the API key. The run has failed then. */
static bool find_emqx(struct move *m)
{
    if (!move_try(m, EMQX, "GET", "/rules/move_in"))
        return !m->failure;
    move_fail(m, "The broker at MIGRATE_FROM has the bridge's rule move_in. Expected EMQX, by an address that has "
                 "not moved.");
    return false;
}

/* A step also runs after an obstacle of the bridge. It changes nothing then, but shows all that --force would accept. */
static void run_with_emqx(struct move *m, const struct step *step)
{
    if (step->needs_bridge && !move_has_bridge(m))
        move_fail(m, "The step `bridge` is not complete.");
    if (step->needs_bridge)
        move_await_bridge(m);
    if (!m->failure)
        step->run(m);
}

static int run_step(struct move *m, const struct step *step, const struct options *o)
{
    bool needs_emqx = step->run != finish_move || !m->is_forced;

    m->data_dir = options_data_dir(o);
    if (m->failure || !m->data_dir)
        return 2;
    read_variables(m, o->from);
    if (m->failure && needs_emqx)
        return 2;
    (void)signal(SIGPIPE, SIG_IGN);
    if (find_emqx(m))
        run_with_emqx(m, step);
    else if (step->run == finish_move)
        move_abandon_bridge(m, move_take_failure(m));
    print_hidden_count(m);
    if (!move_may_go_on(m))
        move_print(m, "Do not go on. Remove the causes marked STOP, or accept them with --force.");
    else if (step->run != print_status)
        move_print(m, "%s", m->is_dry_run ? "Nothing was changed." : "Done.");
    return !move_may_go_on(m);
}

/* NULL: the words are those of the report, whose folder may have the name of a step. */
static const struct step *find_step(const struct options *o)
{
    bool is_report = o->word_count == 0 || o->source || (o->from && strcmp(o->from, "emqx") == 0);

    for (int i = 1; i < o->word_count; i++)
        is_report |= strcmp(o->words[i - 1], "--from") == 0 && strcmp(o->words[i], "emqx") == 0;
    for (size_t i = 0; !is_report && i < ARRAY_LEN(steps); i++) {
        if (strcmp(o->words[0], steps[i].name) == 0)
            return &steps[i];
    }
    return NULL;
}

static int survey_installation(struct options *o)
{
    struct conf_source source;

    if (o->word_count > 0 && !options_parse(o->word_count - 1, o->words + 1, o, NO_WORDS))
        return 2;
    source = options_source(o);
    if (!o->from || strcmp(o->from, source.nanomq ? "nanomq" : "emqx") != 0)
        (void)fprintf(stderr, "mainspring: migrate needs --from emqx, --from nanomq, or a step\n");
    else if (o->open && !obstacles_are_names(o->open))
        (void)fprintf(stderr, "mainspring: --open has an unknown name: %s\n", o->open);
    else if (o->word_count == 0 && source.override_count == 0)
        return migrate_settings(&source, o->open ? o->open : "", stdout);
    else if (o->word_count > 0 && !o->open && !source.nanomq)
        return migrate_report(o->words[0], o->data_dir, stdout);
    else
        (void)fprintf(stderr,
                      "mainspring: migrate takes no --set, and a folder only with --from emqx and without --open\n");
    return print_usage(stderr);
}

int program_migrate(const struct options *given)
{
    struct options     o = *given;
    const struct step *step = find_step(&o);
    struct move        m = { .from = EMQX };
    int                code = 2;

    if (o.word_count > 0 && options_is_help(o.words[o.word_count - 1]))
        return print_usage(stdout);
    if (!step)
        return survey_installation(&o);
    m.timeout_ms = (uint64_t)(step->run == print_status ? STATUS_TIMEOUT_S : TIMEOUT_S) * 1000;
    m.owned = json_array();
    m.line_counts = move_own(&m, json_object());
    arena_init(&m.arena);
    if (options_parse(read_options(&m, step, o.word_count - 1, o.words + 1), o.words + 1, &o, NO_WORDS))
        code = run_step(&m, step, &o);
    move_end(&m);
    regex_free(m.selection);
    free(m.data_dir);
    buffer_fini(&m.answer);
    json_decref(m.owned);
    arena_fini(&m.arena);
    return code;
}
