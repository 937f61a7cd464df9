/* main.c - the table of sub-commands, and which of them the program's name and arguments ask for. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "bridge/bridge.h"
#include "bridge/devices/host/host.h"
#include "bridge/fleet/fleet.h"
#include "broker/admin/settings/invalid_settings.h"
#include "broker/ctl/ctl.h"
#include "broker/edge/edge.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/os/crash_report.h"
#include "broker/lib/base/version.h"
#include "broker/program/commands.h"
#include "broker/program/large_features.h"
#include "broker/program/options.h"
#include "conf/settings/nanomq/nanomq.h"

/* jemalloc reads it before main(): few arenas, memory given back within a second. */
extern const char *malloc_conf;
const char        *malloc_conf = "background_thread:true,narenas:4,dirty_decay_ms:1000,muzzy_decay_ms:0,metadata_thp:disabled";

static int join(const struct options *o)
{
    struct conf_source source = options_source(o);

    return edge_join(&source, o->word_count ? o->words[0] : "", o->proxy, o->signing_key, o->replaces);
}

static int sign(const struct options *o)
{
    return fleet_sign(o->word_count, o->words);
}

static int version(const struct options *o)
{
    (void)o;
    (void)printf("mainspring %s (commit %s)\n", broker_version, broker_commit);
    return 0;
}

static int help(const struct options *o);
static int man(const struct options *o);
static int completion(const struct options *o);

#define NODE_OPTIONS "[--data DIR | -c FILE]"

/* clang-format off */
static const struct verb {
    const char *names[4];
    int (*run)(const struct options *o);
    enum words  words;
    const char *params;
    const char *help;
} verbs[] = {
    { { "foreground", "start", "console" }, program_run, NO_WORDS, "[-c FILE] [--data DIR] [--set KEY=VALUE]...",
      "run the broker in the foreground" },
    { { "check", "check_config" }, program_check, NO_WORDS, "-c FILE", "dry run of the start: read every file, connect to nothing, print what is wrong" },
    { { "doctor" }, program_doctor, JSON_FLAG, NODE_OPTIONS " [--json]", "check this machine, the settings, and each Azure service that they name" },
    { { "ctl" }, program_ctl, ALL_WORDS, NODE_OPTIONS " COMMAND", "talk to a running node; `ctl help` lists the commands" },
    { { "ping" }, program_ping, NO_WORDS, NODE_OPTIONS, "pong, when the node runs" },
    { { "pid" }, program_print_pid, NO_WORDS, NODE_OPTIONS, "its process id" },
    { { "stop" }, program_stop, NO_WORDS, NODE_OPTIONS, "stop it, and wait until it has ended" },
    { { "restore" }, program_restore, ONE_WORD, "PATH " NODE_OPTIONS " [--deliver-commands]", "put a backup into the data folder of a node that does not run" },
    { { "migrate" }, program_migrate, ALL_WORDS, "--from emqx|nanomq [--open NAME,...] | --from emqx DIR | STEP", "write the settings that an EMQX or NanoMQ installation needs, or move from a running EMQX; `migrate --help` lists the steps" },
    { { "join" }, join, ONE_WORD, "TOKEN " NODE_OPTIONS " [--proxy URL] [--signing-key KEY] [--replace]", "enrol this gateway with a token of `ctl sites invite`" },
    { { "sign" }, sign, ALL_WORDS, "key|bundle|update FILE ...", "sign settings or a program for gateways; `sign --help` lists the options" },
    { { "version", "--version" }, version, NO_WORDS, "", "print the version" },
    { { "man" }, man, NO_WORDS, "", "print the man page" },
    { { "completion" }, completion, NO_WORDS, "", "print what bash needs to complete commands: source <(mainspring completion)" },
    { { "help", "--help", "-h" }, help, NO_WORDS, "", "print this" },
};
/* clang-format on */

static int usage(FILE *to)
{
    for (size_t i = 0; i < ARRAY_LEN(verbs); i++)
        (void)fprintf(to, "%s mainspring %s %s\n           %s\n", i == 0 ? "Usage:" : "      ", verbs[i].names[0],
                      verbs[i].params, verbs[i].help);
    (void)fprintf(to, "`mainspring` alone is `mainspring foreground`.\n"
                      "`mainspring edge --help` lists the commands that run a nanomq.conf.\n"
                      "Without -c: " DEFAULT_FILE " if it is there, else built-in defaults.\n");
    return to == stdout ? 0 : 2;
}

static int help(const struct options *o)
{
    (void)o;
    return usage(stdout);
}

/* The table above, as it is documented. */
static int document(bool as_man)
{
    struct ctl_verb described[ARRAY_LEN(verbs) + 1] = { [ARRAY_LEN(verbs)] = { "edge", "COMMAND", "run a nanomq.conf; `edge --help` lists the commands" } };
    struct buffer   out;

    for (size_t i = 0; i < ARRAY_LEN(verbs); i++)
        described[i] = (struct ctl_verb){ verbs[i].names[0], verbs[i].params, verbs[i].help };
    buffer_init(&out);
    if (as_man)
        ctl_write_man(described, ARRAY_LEN(described), broker_version, &out);
    else
        ctl_write_completion(described, ARRAY_LEN(described), &out);
    (void)fwrite(buffer_view(&out).p, 1, buffer_len(&out), stdout);
    buffer_fini(&out);
    return 0;
}

static int man(const struct options *o)
{
    (void)o;
    return document(true);
}

static int completion(const struct options *o)
{
    (void)o;
    return document(false);
}

static const struct verb *verb_find(const char *name)
{
    for (size_t i = 0; i < ARRAY_LEN(verbs); i++) {
        for (size_t n = 0; n < ARRAY_LEN(verbs[i].names) && verbs[i].names[n]; n++) {
            if (strcmp(verbs[i].names[n], name) == 0)
                return &verbs[i];
        }
    }
    return NULL;
}

static int say_unknown(int count, char *const *words)
{
    struct buffer instead;
    bool          known;

    buffer_init(&instead);
    known = ctl_stand_in((const char *const *)words, (size_t)count, &instead);
    (void)fwrite(buffer_view(&instead).p, 1, buffer_len(&instead), stderr);
    buffer_fini(&instead);
    if (known)
        return 1;
    (void)fprintf(stderr, "mainspring: unknown command %s\n", words[0]);
    return usage(stderr);
}

/* A gateway that has Mainspring's own file and no nanomq.conf runs with `foreground`, so its other commands read that file too. */
static int run_for_edge(const char *name, const struct conf_source *source, int word_count, char **words)
{
    const struct verb *verb = verb_find(name);
    struct options     o = { .data_dir = source->data_dir, .overrides = (const char **)source->overrides, .override_count = source->override_count };

    if (words && !options_parse(word_count, words, &o, verb->words))
        return 2;
    if (!o.file || ((nanomq_file(source->nanomq) || o.from) && strcmp(o.file, DEFAULT_FILE) == 0))
        o.source = source;
    return verb->run(&o);
}

/* Called as emqx it knows the same sub-commands; called as emqx_ctl it is `ctl`. */
int main(int argc, char **argv)
{
    struct options     o = { .overrides = mem_zalloc((size_t)argc * sizeof(char *) + 1) };
    const char        *called = argc > 0 ? basename(argv[0]) : "";
    const struct verb *verb = argc > 1 ? verb_find(argv[1]) : NULL;
    int                skip = verb ? 2 : 1;
    int                code;

    crash_report_start();
    program_keep_arguments(argv);
    large_features_register_backup_files();
    invalid_settings_set_check(ctl_find_invalid);
    fleet_note_program(argv, edge_notify);
    if (strcmp(called, "mainspring-jq") == 0) {    /* a process of the node itself */
        free(o.overrides);
        return bridge_serve_jq();
    }
    if (strcmp(called, "mainspring-driver") == 0 && argc == 2) {    /* likewise */
        free(o.overrides);
        return host_main(argv[1]);
    }
    if (edge_is_called(argc, argv)) {
        free(o.overrides);
        return edge_main(argc, argv, run_for_edge);
    }
    if (strcmp(called, "emqx_ctl") == 0) {
        verb = verb_find("ctl");
        skip = 1;
    } else if (!verb && (argc < 2 || argv[1][0] == '-')) {
        verb = verb_find("foreground");
    }
    if (!verb) {
        code = say_unknown(argc - 1, argv + 1);
    } else if (argc > skip && verb->words != ALL_WORDS && options_is_help(argv[skip])) {
        code = printf("Usage: mainspring %s %s\n%s\n", verb->names[0], verb->params, verb->help) < 0;
    } else if (strcmp(called, "emqx") == 0 && argc > 1 && strcmp(argv[1], "start") == 0) {
        code = options_parse(argc - skip, argv + skip, &o, NO_WORDS) ? program_run_in_background(&o) : 2;
    } else {
        code = options_parse(argc - skip, argv + skip, &o, verb->words) ? verb->run(&o) : 2;
    }
    free(o.overrides);
    return code;
}
