/* controls.c - see controls.h. */
#include "broker/program/controls.h"

#include <stdlib.h>

#include "bridge/bridge.h"
#include "bridge/devices/service/devices.h"
#include "bridge/fleet/fleet.h"
#include "broker/admin/access/audit.h"
#include "broker/admin/access/identity.h"
#include "broker/admin/admin.h"
#include "broker/admin/settings/settings.h"
#include "broker/admin/settings/shared_settings.h"
#include "broker/admin/test_controls.h"
#include "broker/core/broker.h"
#include "broker/core/broker_reload.h"
#include "broker/core/node/health.h"
#include "broker/core/node/pending_restart.h"
#include "broker/ctl/ctl.h"
#include "broker/lib/base/log.h"
#include "broker/lib/expr/json_text.h"
#include "broker/program/logging.h"
#include "conf/settings/features/managed.h"

static enum status reload_node(struct broker *b, bool checks)
{
    enum status st = broker_reload(b, checks ? settings_check_reload : NULL);

    if (st != ST_OK)
        return st;
    logging_configure(b->conf);
    identity_reload(b->conf);
    shared_settings_retry();
    return ST_OK;
}

enum status controls_reload(struct broker *b)
{
    return reload_node(b, true);
}

void controls_reload_on_signal(struct broker *b)
{
    struct audit_author outer = audit_set_author((struct audit_author){ .from = "signal" });

    (void)controls_reload(b);
    (void)audit_set_author(outer);
}

/* A node without the link would acknowledge messages that never reach the cloud, so a mistake in its files must not keep it out. */
static void add_link_to_running_settings(struct broker *b)
{
    struct conf_report report;
    struct conf       *conf;

    conf_report_init(&report);
    if (conf_load_link(&b->source, b->conf, &conf, &report) == ST_OK) {
        broker_put_in_force(b, conf);
        logging_configure(b->conf);
    }
    conf_report_fini(&report);
}

void controls_follow_enrolment(struct broker *b)
{
    struct audit_author outer = audit_set_author((struct audit_author){ .from = "cluster" });

    if (fleet_follow_cluster(b) && controls_reload(b) != ST_OK)
        add_link_to_running_settings(b);
    fleet_follow_cluster_bundle(b, &controls_for_fleet);
    (void)audit_set_author(outer);
}

/* For a change that has passed the check already, and for the return to earlier settings. */
static enum status reload_unchecked(struct broker *b)
{
    return reload_node(b, false);
}

static _Atomic(struct admin *) admin;    /* between its start and its stop */
static struct conf    *started_with;

static bool on_main(void (*fn)(void *arg), void *arg)
{
    struct audit_author outer = audit_set_author((struct audit_author){ .from = "federation" });
    bool                has_run = admin_on_main(admin, fn, arg);

    (void)audit_set_author(outer);
    return has_run;
}

static void run_command(struct admin *a, struct view words, struct ctl_reply *reply)
{
    struct buffer why = { 0 };
    bool          is_starting = health_is_starting(&why);

    if (is_starting)
        ctl_answer_starting(a, words, buffer_view(&why), reply);
    buffer_fini(&why);
    if (is_starting)
        return;
#if MAINSPRING_TEST_CONTROLS
    if (test_controls_answer(admin_broker(a), words, &reply->text, &reply->exit_code))
        return;
#endif
    ctl_answer(a, words, reply);
}

static void serve_main(void)
{
    admin_on_signal(admin);
}

static void run_cloud_command(struct view words, struct buffer *text, int *exit_code)
{
    struct ctl_reply    reply = { 0 };
    struct audit_author outer = audit_set_author((struct audit_author){ .from = "federation" });

    run_command(admin, words, &reply);
    (void)audit_set_author(outer);
    buffer_append_view(text, buffer_view(&reply.text));
    *exit_code = reply.exit_code;
    buffer_fini(&reply.text);
    buffer_fini(&reply.consequences);
}

static void audit_for_fleet(struct broker *b, const struct fleet_audit *e)
{
    struct conf *conf = broker_conf(b);

    audit_note_event(conf, json_pack("{s:s, s:s, s:s, s:s, s:s, s:s, s:s, s:i, s:o}", "from", "federation", "source", e->source, "source_ip",
                                     e->address, "operation_id", e->words ? "sites ctl" : e->operation, "operation_type", "sites",
                                     "operation_result", *e->failure ? "failure" : "success", "failure", e->failure, "duration_ms", 0,
                                     "args", audit_shown_words(e->words, *e->failure != '\0')));
    conf_unref(conf);
}

static json_t *get_from_api(const char *path)
{
    struct buffer text = { 0 };
    bool          is_ok = admin_request(admin, "GET", path, NULL, &text) == 200;
    json_t       *answer = is_ok ? json_text_read(buffer_view(&text), 0, NULL) : NULL;

    buffer_fini(&text);
    return answer;
}

const struct fleet_host controls_for_fleet = { .on_main = on_main,
                                               .reload = controls_reload,
                                               .restore = reload_unchecked,
                                               .serve_main = serve_main,
                                               .command_only_reads = ctl_only_reads,
                                               .run_command = run_cloud_command,
                                               .audit = audit_for_fleet,
                                               .devices = devices_summary,
                                               .get = get_from_api,
                                               .rule_metrics = bridge_rule_outcomes };

void controls_stop(struct broker *b)
{
    if (!admin)
        return;
    admin_stop(admin);    /* when the last handler has answered */
    ctl_socket_remove(b->data_dir);
}

struct admin *controls_admin(struct broker *b)
{
    if (!admin)
        admin = admin_new(&(struct admin_config){ .broker = b, .open_local_socket = ctl_socket_open, .reload = reload_node, .command = run_command });
    return admin;
}

void controls_keep_first_settings(struct conf *conf)
{
    started_with = conf_ref(conf);
    pending_restart_start(started_with);
}

void controls_free(void)
{
    pending_restart_stop();
    conf_unref(started_with);
}
