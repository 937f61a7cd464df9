/* node_client.c - the sub-commands that check settings or talk to a running node. */
#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "bridge/azure/diagnosis.h"
#include "bridge/azure/key_vault.h"
#include "broker/admin/settings/acl_edits.h"
#include "broker/admin/settings/dry_run.h"
#include "broker/admin/settings/obstacles.h"
#include "broker/admin/settings/setting_levels.h"
#include "broker/core/broker.h"
#include "broker/ctl/ctl.h"
#include "broker/lib/base/file.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/program/commands.h"
#include "broker/program/options.h"
#include "conf/settings/changes/stored_files.h"
#include "conf/settings/features/managed.h"
#include "conf/settings/features/proxy_setting.h"
#include "conf/settings/output/hidden.h"

/* Else a stored setting that stops the next start would pass unseen. */
static void report_unread_settings(const struct conf *conf, struct conf_report *report)
{
    if (access(file_join(conf->data_dir, "configs/cluster.hocon").text, F_OK) != 0 && errno == EACCES)
        conf_report_at(report, conf, CONF_WARNING, "node.data_dir",
                       "the settings stored in %s are not checked, because user %u cannot read them; run `check` as "
                       "the node's user",
                       conf->data_dir, (unsigned)geteuid());
}

static void report_migrate_command(const struct conf *conf, const struct conf_source *source,
                                   struct conf_report *report)
{
    struct buffer offer = {};

    if (obstacles_offer_command(conf, source, " ", &offer))
        conf_report_add(report, CONF_NOTICE, nullptr, 0, nullptr, "%.*s", VIEW_ARG(buffer_view(&offer)));
    buffer_fini(&offer);
}

int program_check(const struct options *o)
{
    struct conf_source source = options_source(o);
    struct conf_report report;
    struct conf       *conf = NULL;
    enum status        st;

    conf_report_init(&report);
    st = conf_load(&source, &conf, &report);
    if (st == ST_OK) {
        report_unread_settings(conf, &report);
        ctl_find_invalid(conf, &report);
        conf_find_hidden(&source, conf, &report);
        setting_levels_report(conf, &report);
        acl_edits_find_hidden(&source, conf, false, &report);
        stored_files_find_edits(conf, &report);
        dry_run(conf, &report);
        report_migrate_command(conf, &source, &report);
    }
    conf_report_print(&report, stdout);
    if (st == ST_NOT_FOUND)
        (void)printf("error %s: no such file\n", o->file);
    else
        (void)printf("%zu errors, %zu warnings\n", report.errors, report.warnings);
    if (report.errors > 0)
        st = ST_INVALID;
    conf_report_fini(&report);
    conf_unref(conf);
    return st == ST_OK ? 0 : 1;
}

/* The findings say all that the log would. */
static json_t *diagnose_azure_alone(struct conf *conf)
{
    json_t *findings;
    size_t  failed;

    (void)signal(SIGPIPE, SIG_IGN);
    (void)!log_configure(NULL, 0, &failed);
    hash_seed_init();
    proxy_set_for_node(conf);
    key_vault_start();
    key_vault_end_start();
    findings = azure_diagnose(&(struct azure_patient){ .conf = conf });
    key_vault_stop();
    return findings;
}

/* A running node examines itself, with its own settings, environment and connections. */
static int examine(const struct options *o, bool with_azure)
{
    static char command[] = "doctor", azure[] = "--azure", json[] = "--json";
    char       *words[3] = { command }, *dir = options_data_dir(o);
    int         count = 1, code = 1;

    if (with_azure)
        words[count++] = azure;
    if (o->as_json)
        words[count++] = json;
    if (dir && ctl_client_pid(dir) == 0) {
        struct conf_source source = options_source(o);

        code = ctl_doctor_alone(&source, o->as_json, dry_run, with_azure ? diagnose_azure_alone : NULL);
    } else if (dir) {
        code = ctl_client(dir, broker_majority_listens, count, words);
    }
    free(dir);
    return code;
}

int program_doctor(const struct options *o)
{
    return examine(o, true);
}

/* `ctl doctor` also examines a node that does not run, so it takes the options of a start behind the command too. */
static int doctor_by_ctl(const struct options *given)
{
    struct options o = *given;
    bool           with_azure = false;
    int            rest = 0;

    for (int i = 1; i < given->word_count; i++) {
        if (strcmp(given->words[i], "--azure") == 0)
            with_azure = true;
        else if (strcmp(given->words[i], "--here") != 0)
            given->words[1 + rest++] = given->words[i];
    }
    return options_parse(rest, given->words + 1, &o, JSON_FLAG) ? examine(&o, with_azure) : 2;
}

int program_ctl(const struct options *o)
{
    char *dir;
    int   code;

    if (o->word_count > 0 && strcmp(o->words[0], "doctor") == 0 && !options_is_help(o->words[o->word_count - 1]))
        return doctor_by_ctl(o);
    dir = options_data_dir(o);
    code = dir ? ctl_client(dir, broker_majority_listens, o->word_count, o->words) : 1;
    free(dir);
    return code;
}

int program_stop(const struct options *o)
{
    char *dir = options_data_dir(o);
    int   code = dir ? ctl_client_stop(dir) : 1;

    free(dir);
    return code;
}

static int pid_of(const struct options *o)
{
    char *dir = options_data_dir(o);
    int   pid = dir ? ctl_client_pid(dir) : 0;

    if (dir && pid == 0 && errno == EACCES)
        (void)fprintf(stderr, "mainspring: %s: permission denied. Run the command with sudo, or as the node's user.\n",
                      dir);
    free(dir);
    return pid;
}

int program_print_pid(const struct options *o)
{
    int pid = pid_of(o);

    if (pid > 0)
        (void)printf("%d\n", pid);
    return pid > 0 ? 0 : 1;
}

int program_ping(const struct options *o)
{
    if (pid_of(o) <= 0)
        return 1;
    (void)printf("pong\n");
    return 0;
}
