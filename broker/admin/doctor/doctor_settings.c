/* doctor_settings.c - settings that say something and do nothing: misspelt, not built, or hidden by a later layer. */
#include "broker/admin/doctor/doctor.h"
#include "broker/lib/expr/json_text.h"

/* ---- what is written, and what holds ---- */

/* rows: conf/settings/output/origins.h */
static void check_origins(json_t *findings, const json_t *rows)
{
    size_t  i, k;
    json_t *row, *place;

    json_array_foreach(rows, i, row) {
        json_array_foreach(json_object_get(row, "places"), k, place) {
            const char *state = json_text_at(place, "state");

            if (strcmp(state, "in force") == 0)
                continue;
            doctor_say(findings, HEALTH_WARNING, "configuration",
                       strcmp(state, "shadowed") == 0 ? "`mainspring ctl conf diff` shows who wins; remove one of them"
                       : strcmp(state, "after a reload") == 0 ? "mainspring ctl conf reload"
                                                              : "restart the node when it suits",
                       "%s: %s has %.100s, in force is %.100s", json_text_at(row, "key"), json_text_at(place, "where"),
                       json_text_at(place, "value"), json_text_at(row, "value"));
        }
    }
}

/* ---- what the loader says ---- */

static void check_report(json_t *findings, const struct conf_source *source)
{
    struct conf_report report;
    struct conf       *conf = NULL;

    conf_report_init(&report);
    if (conf_load(source, &conf, &report) == ST_NOT_FOUND)
        doctor_say(findings, HEALTH_ERROR, "configuration", "name it with -c", "%s: no such file", source->file);
    for (size_t i = 0; i < report.count; i++) {
        const struct conf_issue *n = &report.items[i];

        doctor_say(findings, n->severity == CONF_ERROR ? HEALTH_ERROR : HEALTH_WARNING, "configuration",
                   n->severity == CONF_ERROR ? "mend it: the node would not start with it, and does not reload it"
                                             : "conf/reference.md has all keys",
                   "%s:%u %s: %s", n->file, n->line, n->key, n->message);
    }
    conf_report_fini(&report);
    conf_unref(conf);
}

json_t *doctor_settings(const struct conf_source *source, const json_t *origins)
{
    json_t *findings = json_array();

    check_report(findings, source);
    check_origins(findings, origins);
    if (json_array_size(findings) == 0)
        doctor_say(findings, HEALTH_OK, "configuration", "", "every key that is set holds");
    return findings;
}
