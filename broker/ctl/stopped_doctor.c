/* stopped_doctor.c - `doctor` of a node that does not run, and so has no API. */
#include <stdio.h>

#include "broker/admin/doctor/doctor.h"
#include "broker/ctl/command.h"

int ctl_doctor_alone(const struct conf_source *source, bool as_json, ctl_dry_run_fn *try_start,
                     ctl_diagnose_fn *diagnose)
{
    struct conf       *conf = NULL;
    struct conf_report report;
    struct ctl_reply   reply = { .exit_code = 0 };

    conf_report_init(&report);
    if (conf_load(source, &conf, &report) != ST_OK) {
        conf_report_print(&report, stdout);
        conf_report_fini(&report);
        return 1;
    }
    conf_report_fini(&report);
    ctl_print_findings(&reply, doctor_examine_stopped(source, conf, try_start, diagnose), as_json);
    (void)fwrite(buffer_view(&reply.text).p, 1, buffer_len(&reply.text), stdout);
    buffer_fini(&reply.text);
    conf_unref(conf);
    return reply.exit_code;
}
