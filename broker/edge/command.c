/* command.c - NanoMQ's command line: start, stop, restart and reload, with check, convert, ctl and restore. */
#include <getopt.h>
#include <jansson.h>
#include <libgen.h>
#include <stdlib.h>
#include <unistd.h>

#include "bridge/fleet/fleet.h"
#include "broker/core/broker.h"
#include "broker/ctl/ctl.h"
#include "broker/edge/edge.h"
#include "broker/edge/process.h"
#include "broker/edge/pub_sub.h"
#include "broker/lib/base/mem.h"
#include "conf/settings/features/anonymous_access.h"
#include "conf/settings/features/managed.h"
#include "conf/settings/features/proxy_setting.h"
#include "conf/settings/nanomq/nanomq.h"

#define SYSTEM_FILE "/etc/nanomq.conf"
#define IMAGE_FILE  "/usr/local/nanomq/nanomq.conf" /* beside the program in NanoMQ's image */

static const char usage[] =
    "Usage: mainspring-edge start|restart [OPTION]...   run the broker from a nanomq.conf\n"
    "       mainspring-edge stop [--conf FILE]          stop it, and wait until it has ended\n"
    "       mainspring-edge reload [--conf FILE]        read its files again\n"
    "       mainspring-edge check [OPTION]...           report what is wrong or has no effect\n"
    "       mainspring-edge migrate --from nanomq       write the settings that it needs; see `migrate --help`\n"
    "       mainspring-edge convert [OPTION]...         print the equivalent Mainspring configuration\n"
    "       mainspring-edge join TOKEN [OPTION]...      enrol with the cloud; also takes --proxy URL, --signing-key "
    "KEY, --replace\n"
    "       mainspring-edge ctl COMMAND                 talk to the running broker; `ctl help` lists the commands\n"
    "       mainspring-edge restore PATH [--conf FILE]  put a backup into the data folder; also takes "
    "--deliver-commands\n"
    "       mainspring-edge doctor|ping|pid             check the machine and the settings; say whether it runs\n"
    "       mainspring-edge pub|sub [OPTION]...         an MQTT client; `pub --help` lists its options\n"
    "The same commands work as `nanomq ...` and `mainspring edge ...`. Options without a command mean start.\n"
    "Each finds the data folder as start does, so give it the same --conf or --data.\n\n"
    "  --conf FILE, --old_conf FILE   default: NANOMQ_CONF_PATH, nanomq.conf beside the program,\n"
    "                                 " IMAGE_FILE ", " SYSTEM_FILE "\n"
    "  --data DIR                     the data folder\n"
    "  --set KEY=VALUE                a Mainspring setting\n"
    "  -d, --daemon                   run in the background\n"
    "  --url URL                      nmq-tcp://, tls+nmq-tcp://, nmq-ws:// or nmq-wss://HOST:PORT[/PATH]\n"
    "  --http, -p, --port PORT        serve the REST API; its port\n"
    "  -S, --msq_len N                messages queued for a slow client\n"
    "  -D, --qos_duration SECONDS     resend interval\n"
    "  --cacert FILE, -E, --cert FILE, --key FILE, --keypass TEXT, --verify, --fail\n"
    "  --log_level LEVEL, --log_file PATH, --log_stdout true|false, --log_syslog true|false\n"
    "  -t, -T, -n, -s N               accepted, without effect\n";

struct arguments {
    struct nanomq *nanomq;
    const char    *file;
    const char    *data_dir;
    const char    *token, *proxy, *signing_key;    /* of `join` */
    bool           replaces;    /* of `join` */
    const char   **overrides;
    size_t         override_count;
};

/* ---- options ---- */

enum { OPT_CONF = 256, OPT_OLD_CONF, OPT_DATA, OPT_SET, OPT_URL, OPT_LOG_FILE, OPT_PROXY, OPT_SIGNING_KEY, OPT_REPLACE, OPT_OTHER };

/* clang-format off */
static const struct option_row {
    const char *name;
    int         letter;    /* or one of OPT_... */
    const char *key;       /* in nanomq.conf */
    const char *value;     /* NULL: the option takes one */
} option_rows[] = {
    { "conf",          OPT_CONF,      NULL,                                 NULL },
    { "old_conf",      OPT_OLD_CONF,  NULL,                                 NULL },
    { "data",          OPT_DATA,      "switch.data_dir",                    NULL },
    { "set",           OPT_SET,       NULL,                                 NULL },
    { "proxy",         OPT_PROXY,     NULL,                                 NULL },
    { "signing-key",   OPT_SIGNING_KEY, NULL,                               NULL },
    { "replace",       OPT_REPLACE,   NULL,                                 "true" },
    { "url",           OPT_URL,       NULL,                                 NULL },
    { "log_file",      OPT_LOG_FILE,  "log.file",                           NULL },
    { "http",          OPT_OTHER,     "switch.http",                        "true" },
    { "port",          'p',           "http_server.port",                   NULL },
    { "tq_thread",     't',           "system.num_taskq_thread",            NULL },
    { "max_tq_thread", 'T',           "system.max_taskq_thread",            NULL },
    { "parallel",      'n',           "system.parallel",                    NULL },
    { "property_size", 's',           "mqtt.property_size",                 NULL },
    { "msq_len",       'S',           "mqtt.max_mqueue_len",                NULL },
    { "qos_duration",  'D',           "mqtt.retry_interval",                NULL },
    { "daemon",        'd',           "system.daemon",                      "true" },
    { "cacert",        OPT_OTHER + 1, "listeners.ssl.cacertfile",           NULL },
    { "cert",          'E',           "listeners.ssl.certfile",             NULL },
    { "key",           OPT_OTHER + 2, "listeners.ssl.keyfile",              NULL },
    { "keypass",       OPT_OTHER + 3, "listeners.ssl.key_password",         NULL },
    { "verify",        OPT_OTHER + 4, "listeners.ssl.verify_peer",          "true" },
    { "fail",          OPT_OTHER + 5, "listeners.ssl.fail_if_no_peer_cert", "true" },
    { "log_level",     OPT_OTHER + 6, "log.level",                          NULL },
    { "log_stdout",    OPT_OTHER + 7, "switch.log_console",                 NULL },
    { "log_syslog",    OPT_OTHER + 8, "switch.log_syslog",                  NULL },
};
/* clang-format on */

/* NULL: the options have ended, and *wrong says whether with an error. */
static const struct option_row *next_option(int argc, char **argv, bool *wrong)
{
    struct option options[ARRAY_LEN(option_rows) + 1] = { { NULL, 0, NULL, 0 } };
    int           letter;

    for (size_t i = 0; i < ARRAY_LEN(option_rows); i++)
        options[i] = (struct option){ option_rows[i].name, option_rows[i].value ? no_argument : required_argument, NULL, option_rows[i].letter };
    letter = getopt_long(argc, argv, "+p:t:T:n:s:S:D:dE:", options, NULL);
    for (size_t i = 0; i < ARRAY_LEN(option_rows); i++) {
        if (option_rows[i].letter == letter)
            return &option_rows[i];
    }
    if (letter == -1 && optind < argc)
        (void)fprintf(stderr, "mainspring: unexpected argument %s\n", argv[optind]);
    *wrong = letter != -1 || optind < argc;
    return NULL;
}

static const char *default_file(void)
{
    static char beside[4200];
    char        program[4096] = "";

    if (getenv("NANOMQ_CONF_PATH"))
        return getenv("NANOMQ_CONF_PATH");
    if (readlink("/proc/self/exe", program, sizeof(program) - 1) > 0) {
        (void)snprintf(beside, sizeof(beside), "%s/nanomq.conf", dirname(program));
        if (access(beside, F_OK) == 0)
            return beside;
    }
    if (access(IMAGE_FILE, F_OK) == 0)
        return IMAGE_FILE;
    return access(SYSTEM_FILE, F_OK) == 0 ? SYSTEM_FILE : NULL;
}

static bool apply_option(struct arguments *a, const struct option_row *row, const char *value)
{
    char seconds[32];

    if (row->letter == OPT_DATA)
        a->data_dir = value;
    if ((row->letter == OPT_PROXY || row->letter == OPT_SIGNING_KEY || row->letter == OPT_REPLACE) && !a->token) {
        (void)fprintf(stderr, "mainspring: --%s is an option of join\n", row->name);
        return false;
    }
    if (row->letter == OPT_PROXY)
        a->proxy = value;
    if (row->letter == OPT_SIGNING_KEY)
        a->signing_key = value;
    a->replaces |= row->letter == OPT_REPLACE;
    if (row->letter == OPT_SET)
        a->overrides[a->override_count++] = value;
    if (row->letter == OPT_LOG_FILE)
        nanomq_set_option(a->nanomq, "switch.log_file", "true");
    if (row->letter == 'D') {
        (void)snprintf(seconds, sizeof(seconds), "%.20ss", value);
        value = seconds;
    }
    if (row->key)
        nanomq_set_option(a->nanomq, row->key, value);
    if (row->letter != OPT_URL || nanomq_set_url(a->nanomq, value))
        return true;
    (void)fprintf(stderr, "mainspring: --url %s: the schemes are nmq-tcp, tls+nmq-tcp, nmq-ws and nmq-wss\n", value);
    return false;
}

/* argv[0] is the command. False after a message. */
static bool read_arguments(int argc, char **argv, struct arguments *a)
{
    const struct option_row *row;
    bool                     wrong = false, flat = false;

    for (optind = 0; (row = next_option(argc, argv, &wrong));) {
        if (row->letter == OPT_CONF || row->letter == OPT_OLD_CONF) {
            a->file = optarg;
            flat = row->letter == OPT_OLD_CONF;
        }
    }
    a->nanomq = nanomq_new(a->file ? a->file : default_file(), flat, environ);
    a->overrides = mem_zalloc((size_t)argc * sizeof(char *));
    for (optind = 0; !wrong && (row = next_option(argc, argv, &wrong));)
        wrong = !apply_option(a, row, row->value ? row->value : optarg);
    return !wrong;
}

static void arguments_fini(struct arguments *a)
{
    nanomq_free(a->nanomq);
    free((void *)a->overrides);
}

static struct conf_source source_of(const struct arguments *a)
{
    return (struct conf_source){ .data_dir = a->data_dir,
                                 .environment = environ,
                                 .overrides = a->overrides,
                                 .override_count = a->override_count,
                                 .nanomq = a->nanomq };
}

/* ---- commands ---- */

static bool wants_daemon(struct nanomq *n)
{
    struct buffer text;
    json_t       *settings = NULL;
    bool          daemon;

    buffer_init(&text);
    if (nanomq_settings(n, &text))
        settings = json_loadb(buffer_view(&text).p, buffer_len(&text), JSON_DECODE_INT_AS_REAL, NULL);
    daemon = json_is_true(json_object_get(json_object_get(settings, "system"), "daemon"));
    json_decref(settings);
    buffer_fini(&text);
    return daemon && !getenv("NOTIFY_SOCKET");    /* systemd watches the process that it started */
}

static int start(const struct arguments *a, edge_verb_fn *run_verb)
{
    struct conf_source source = source_of(a);
    int                code;

    fleet_launch(&source);
    if (wants_daemon(a->nanomq) && !fleet_is_update_trial() && !process_detach())
        return 1;
    process_want_pid_file(nanomq_file(a->nanomq));
    code = run_verb("foreground", &source, 0, NULL);
    process_remove_pid_file();
    return code;
}

/* The pid file is the first guess, because it also knows the options of the start. */
static bool is_running(const struct arguments *a, struct running_broker *running)
{
    struct conf_source source = source_of(a);
    bool               is_found = process_find(running);
    char              *dir;

    if (is_found && *running->data_dir)
        return true;
    dir = conf_find_data_dir(&source);
    if (is_found)
        (void)snprintf(running->data_dir, sizeof(running->data_dir), "%s", dir);
    else
        is_found = process_find_in(dir, running);
    free(dir);
    return is_found;
}

static int restart(const struct arguments *a, edge_verb_fn *run_verb)
{
    struct running_broker running;

    return !is_running(a, &running) || process_stop(&running) ? start(a, run_verb) : 1;
}

static bool find_running(const struct arguments *a, struct running_broker *running)
{
    if (is_running(a, running))
        return true;
    if (running->pid > 0)
        (void)fprintf(
            stderr,
            "mainspring: no broker is running under this pid file; NANOMQ_PID_FILE must be as it was at the start\n");
    else
        (void)fprintf(stderr,
                      "mainspring: no broker is running on %s; the user, --conf, --data and NANOMQ_PID_FILE must be as "
                      "they were at the start\n",
                      running->data_dir);
    return false;
}

static int stop(const struct arguments *a, UNUSED edge_verb_fn *run_verb)
{
    struct running_broker running;

    if (a->data_dir)
        return ctl_client_stop(a->data_dir);
    return find_running(a, &running) && process_stop(&running) ? 0 : 1;
}

static int reload(const struct arguments *a, UNUSED edge_verb_fn *run_verb)
{
    static char           conf_word[] = "conf", reload_word[] = "reload";
    struct running_broker running = { .pid = 0 };
    char                 *file = a->file ? realpath(a->file, NULL) : NULL;
    bool                  ok = a->data_dir || find_running(a, &running);

    if (ok && a->file && !a->data_dir && (!file || strcmp(file, running.file) != 0)) {
        (void)fprintf(stderr, "mainspring: the broker was started with %s; restart it to use another file\n",
                      *running.file ? running.file : "no file");
        ok = false;
    }
    ok = ok && ctl_client(a->data_dir ? a->data_dir : running.data_dir, broker_majority_listens, 2, (char *[]){ conf_word, reload_word }) == 0;
    (void)printf("%s\n", ok ? "reload succeed!" : "reload failed!");
    free(file);
    return ok ? 0 : 1;
}

static int check(const struct arguments *a, edge_verb_fn *run_verb)
{
    struct conf_source source = source_of(a);

    return run_verb("check", &source, 0, NULL);
}

static int convert(const struct arguments *a, UNUSED edge_verb_fn *run_verb)
{
    struct conf_report report;
    struct buffer      text;
    bool               ok;

    conf_report_init(&report);
    buffer_init(&text);
    ok = nanomq_convert(a->nanomq, &report, &text);
    conf_report_print(&report, stderr);
    ok = ok && fwrite(buffer_view(&text).p, 1, buffer_len(&text), stdout) == buffer_len(&text) && fflush(stdout) == 0;
    buffer_fini(&text);
    conf_report_fini(&report);
    return ok ? 0 : 1;
}

/* Whether a link would lock out clients of other hosts that the gateway admits now. */
static bool link_would_lock_out(const struct conf_source *source)
{
    struct conf_report report;
    struct conf       *conf = NULL;
    bool               would;

    conf_report_init(&report);
    would = conf_load(source, &conf, &report) == ST_OK && conf_has_implied_anonymous_access(conf) &&
            !conf_acts_for_clients(conf);
    conf_report_fini(&report);
    conf_unref(conf);
    return would;
}

/* The links are left out, because one that waits for `join` has no server yet. */
static struct conf *load_without_links(const struct conf_source *source)
{
    struct conf_source without_links = *source;
    const char       **overrides = mem_alloc((source->override_count + 1) * sizeof(*overrides));
    struct conf_report report;
    struct conf       *conf = NULL;

    for (size_t i = 0; i < source->override_count; i++)
        overrides[i] = source->overrides[i];
    overrides[without_links.override_count++] = "federation=null";
    without_links.overrides = overrides;
    conf_report_init(&report);
    if (conf_load(&without_links, &conf, &report) != ST_OK)
        conf = NULL;
    conf_report_fini(&report);
    free(overrides);
    return conf;
}

int edge_join(const struct conf_source *source, const char *token, const char *proxy, const char *signing_key,
              bool replaces)
{
    static char conf_word[] = "conf", reload_word[] = "reload";
    char       *dir = conf_find_data_dir(source);
    bool        locks_out = link_would_lock_out(source), is_closed = false;
    int         code = 1;
    struct conf *conf = load_without_links(source);

    if (conf)
        proxy_set_for_node(conf);
    if (locks_out && ctl_client_pid(dir) > 0)
        (void)fputs("mainspring: not joined, because the link would lock out clients of the running gateway. Set "
                    "passwords, or " CONF_ALLOW_ANONYMOUS_ADVICE ".\n",
                    stderr);
    else
        code = fleet_join(source, conf, token, proxy, signing_key, replaces, &is_closed);
    conf_unref(conf);
    if (code == 0 && locks_out && !is_closed)
        (void)puts("With the link, other hosts need a login. Set passwords, or " CONF_ALLOW_ANONYMOUS_ADVICE ".");
    if (code == 0 && ctl_client_pid(dir) > 0) {
        (void)printf("Reloading the running broker: ");
        (void)fflush(stdout);
        code = ctl_client(dir, broker_majority_listens, 2, (char *[]){ conf_word, reload_word });
    } else if (code == 0) {
        (void)printf("The link opens when the broker starts.\n");
    }
    free(dir);
    return code;
}

static int join(const struct arguments *a, UNUSED edge_verb_fn *run_verb)
{
    struct conf_source source = source_of(a);

    return edge_join(&source, a->token ? a->token : "", a->proxy, a->signing_key, a->replaces);
}

static bool selects_broker(const char *option)
{
    return strcmp(option, "--conf") == 0 || strcmp(option, "--old_conf") == 0 || strcmp(option, "--data") == 0 ||
           strcmp(option, "--set") == 0;
}

static bool ctl_needs_broker(int count, char **words)
{
    bool imports_tags = count > 1 && strcmp(words[0], "devices") == 0 && strcmp(words[1], "import") == 0;

    return count > 0 && strcmp(words[0], "help") != 0 && !imports_tags;
}

static int ctl(int argc, char **argv)
{
    struct running_broker running = { .pid = 0 };
    struct arguments      a = { .nanomq = NULL };
    int                   first = 1, code = 1;

    while (first + 1 < argc && selects_broker(argv[first]))
        first += 2;
    if (!read_arguments(first, argv, &a))
        code = 2;
    else if (a.data_dir || !ctl_needs_broker(argc - first, argv + first) || find_running(&a, &running))
        code =
            ctl_client(a.data_dir ? a.data_dir : running.data_dir, broker_majority_listens, argc - first, argv + first);
    arguments_fini(&a);
    return code;
}

/* A command of the full program, on the gateway's settings. A restore is for the next start, which no pid file foretells. */
static int run_program_command(int argc, char **argv, edge_verb_fn *run_verb)
{
    char                **options = mem_zalloc((size_t)(argc + 1) * sizeof(char *));
    int                   option_count = 1, word_count = 0, code = 2;
    struct arguments      a = { .nanomq = NULL };
    struct running_broker running;

    options[0] = argv[0];
    for (int i = 1; i < argc; i++) {
        if (selects_broker(argv[i]) && i + 1 < argc) {
            options[option_count++] = argv[i++];
            options[option_count++] = argv[i];
        } else {
            argv[1 + word_count++] = argv[i];
        }
    }
    if (read_arguments(option_count, options, &a)) {
        struct conf_source source = source_of(&a);

        if (option_count == 1 && strcmp(argv[0], "restore") != 0 && process_find(&running) && *running.data_dir)
            source.data_dir = running.data_dir;
        code = run_verb(argv[0], &source, word_count, argv + 1);
    }
    arguments_fini(&a);
    free(options);
    return code;
}

/* A command without a function is one of the full program. */
static const struct command {
    const char *name;
    int (*with_options)(const struct arguments *a, edge_verb_fn *run_verb);
    int (*with_words)(int argc, char **argv);
} commands[] = {
    { "start", start, NULL }, { "restart", restart, NULL }, { "stop", stop, NULL }, { "reload", reload, NULL },
    { "check", check, NULL }, { "convert", convert, NULL }, { "ctl", NULL, ctl },   { "pub", NULL, pub_main },
    { "sub", NULL, sub_main }, { "join", join, NULL }, { "restore", NULL, NULL }, { "doctor", NULL, NULL },
    { "ping", NULL, NULL }, { "pid", NULL, NULL }, { "migrate", NULL, NULL },
};

static const struct command *command_named(const char *name)
{
    for (size_t i = 0; i < ARRAY_LEN(commands); i++) {
        if (strcmp(commands[i].name, name) == 0)
            return &commands[i];
    }
    return NULL;
}

static bool asks_for_help(const char *arg)
{
    return strcmp(arg, "--help") == 0 || strcmp(arg, "-h") == 0 || strcmp(arg, "help") == 0;
}

static const char *program_name(int argc, char **argv)
{
    const char *slash = argc > 0 ? strrchr(argv[0], '/') : NULL;

    return slash ? slash + 1 : argc > 0 ? argv[0] : "";
}

/* `mainspring edge start`, or a container's command `nanomq start` behind the image's entry point. */
static bool has_prefix_word(int argc, char **argv)
{
    return argc > 1 && (strcmp(argv[1], "edge") == 0 || strcmp(program_name(argc - 1, argv + 1), "nanomq") == 0);
}

/* As with the entry point of NanoMQ's image. */
static bool implies_start(const char *word)
{
    return word[0] == '-' && !asks_for_help(word) && strcmp(word, "--version") != 0;
}

static bool migrates_from_nanomq(int argc, char **argv)
{
    for (int i = 2; i + 1 < argc; i++) {
        if (strcmp(argv[i], "--from") == 0)
            return strcmp(argv[i + 1], "nanomq") == 0;
    }
    return false;
}

/* Other commands, and those with a Mainspring file (-c), mean what they mean under the name mainspring. */
bool edge_is_called(int argc, char **argv)
{
    const char *name = program_name(argc, argv);
    int         first = 1;

    if (has_prefix_word(argc, argv))
        return true;
    if (argc > 1 && strcmp(argv[1], "migrate") == 0)
        return migrates_from_nanomq(argc, argv);
    if (strncmp(name, "mainspring-edge", 15) != 0 && strcmp(name, "nanomq") != 0 && strcmp(name, "nanomq_cli") != 0)
        return false;
    if (argc < 2 || asks_for_help(argv[1]) || strcmp(argv[1], "pub") == 0 || strcmp(argv[1], "sub") == 0)
        return true;
    for (int i = 1; i < argc; i++) {
        if (strcmp(argv[i], "-c") == 0 || strcmp(argv[i], "--config") == 0)
            return false;
    }
    while (first + 2 < argc && (strcmp(argv[first], "--data") == 0 || strcmp(argv[first], "--set") == 0))
        first += 2;
    if (strcmp(argv[first], "--data") == 0 || strcmp(argv[first], "--set") == 0) /* `foreground` has these too */
        return false;
    return command_named(argv[1]) != NULL || (implies_start(argv[1]) && implies_start(argv[first]));
}

int edge_main(int argc, char **argv, edge_verb_fn *run_verb)
{
    int                   skip = has_prefix_word(argc, argv) ? 2 : 1, code;
    const struct command *command = argc > skip ? command_named(argv[skip]) : NULL;
    struct arguments      a = { .nanomq = NULL };

    if (strcmp(program_name(argc - skip + 1, argv + skip - 1), "nanomq") == 0)
        process_want_ready_line("NanoMQ Broker is started successfully!");
    if (argc > skip && implies_start(argv[skip])) { /* the word before the options takes the place of the command */
        command = command_named("start");
        skip--;
    }
    argc -= skip;
    argv += skip;
    if (command && command->with_words)
        return command->with_words(argc, argv);
    if (!command || (argc > 1 && asks_for_help(argv[1]))) {
        bool asked = command || (argc > 0 && asks_for_help(argv[0]));

        (void)fputs(usage, asked ? stdout : stderr);
        return asked ? 0 : 2;
    }
    if (!command->with_options)
        return run_program_command(argc, argv, run_verb);
    if (command->with_options == join && (argc < 2 || strncmp(argv[1], "--", 2) == 0)) {
        (void)fputs("mainspring: join needs the token of `ctl sites invite` as its first argument\n", stderr);
        return 2;
    }
    if (command->with_options == join) { /* the token takes the place of the command */
        a.token = *++argv;
        argc--;
    }
    code = read_arguments(argc, argv, &a) ? command->with_options(&a, run_verb) : 2;
    arguments_fini(&a);
    return code;
}
