/* open_gateway.c - see open_gateway.h. */
#include "broker/admin/settings/open_gateway.h"

#include "bridge/fleet/fleet.h"
#include "broker/admin/settings/dry_run.h"
#include "broker/core/broker.h"
#include "broker/lib/base/alarm.h"
#include "broker/lib/expr/json_text.h"
#include "conf/settings/nanomq/nanomq.h"

#define ALARM  "federation_listener_open"
#define DANGER "admits clients of other hosts without a login, and the link carries their messages"

static bool has_link(const struct conf *conf)
{
    return conf->federation.links_count > 0;
}

void open_gateway_check(const struct conf *conf, struct conf_report *report)
{
    char key[400];

    for (size_t i = 0; i < conf->listeners_count && has_link(conf); i++) {
        conf_listener_key(&conf->listeners[i], key, sizeof(key));
        if (dry_run_admits_anonymous(conf, &conf->listeners[i]))
            conf_report_at(report, conf, CONF_WARNING, key, DANGER "; require a login, or bind it to 127.0.0.1");
    }
}

static bool has_written_allow_anonymous(struct nanomq *file)
{
    struct buffer text = { 0 };
    json_t       *settings = file && nanomq_settings(file, &text) ? json_text_read(buffer_view(&text), 0, NULL) : NULL;
    const json_t *value = json_object_get(json_object_get(settings, "auth"), "allow_anonymous");
    bool          is_written = json_is_true(value) || view_eq_str(json_string_view(value), "true");

    json_decref(settings);
    buffer_fini(&text);
    return is_written;
}

void open_gateway_update_alarm(const struct broker *b)
{
    struct buffer text = { 0 };

    for (size_t i = 0; i < b->conf->listeners_count && has_link(b->conf); i++) {
        const struct conf_listener *l = &b->conf->listeners[i];

        if (l->enable_authn != CONF_AUTHN_OFF && dry_run_admits_anonymous(b->conf, l))
            buffer_printf(&text, "%s%s:%s", buffer_len(&text) ? ", " : "", conf_listener_type_name(l->type), l->name);
    }
    if (buffer_len(&text) > 0 && !fleet_is_closed() && !has_written_allow_anonymous(b->source.nanomq)) {
        buffer_printf(&text, ": the gateway " DANGER "%c", '\0');
        alarm_update(ALARM, NULL, buffer_view(&text).p);
    } else {
        (void)alarm_deactivate(ALARM);
    }
    buffer_fini(&text);
}
