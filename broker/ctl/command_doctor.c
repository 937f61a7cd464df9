/* command_doctor.c - `ctl doctor` of a node that runs. */
#include "broker/ctl/command.h"
#include "broker/lib/expr/json_text.h"

static void print_finding(struct buffer *out, const json_t *finding)
{
    buffer_printf(out, "%-8s %-14s %s\n", json_text_at(finding, "status"), json_text_at(finding, "check"),
                  json_text_at(finding, "found"));
    if (*json_text_at(finding, "advice"))
        buffer_printf(out, "%-23s -> %s\n", "", json_text_at(finding, "advice"));
}

void ctl_print_findings(struct ctl_reply *reply, json_t *findings, bool as_json)
{
    json_t *finding;
    size_t  i;

    json_array_foreach(findings, i, finding) {
        if (strcmp(json_text_at(finding, "status"), "error") == 0)
            reply->exit_code = 1;
        if (!as_json)
            print_finding(&reply->text, finding);
    }
    if (as_json)
        ctl_print_json(reply, json_incref(findings));
    json_decref(findings);
}

void ctl_doctor(const struct ctl_request *r, struct ctl_reply *reply)
{
    json_t *findings;

    if (r->arg_count > 0 && strcmp(r->args[0], "--azure") != 0)
        ctl_fail(reply, "Usage: doctor [--azure]");
    else if (ctl_rest(r, reply, &findings, "GET", NULL, "/ctl/doctor?azure=%s", r->arg_count > 0 ? "true" : "false"))
        ctl_print_findings(reply, findings, r->json);
}
