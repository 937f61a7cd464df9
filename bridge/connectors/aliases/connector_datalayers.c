/* connector_datalayers.c - Datalayers, through the write API of InfluxDB 1; see connector_influxdb.c. */
#include <stdio.h>

#include "bridge/connectors/influx_link.h"

#define SERVER(F) \
    F(STRING,   server, "127.0.0.1:8361", NULL, "Server address, as HOST[:PORT].") \
    F(RAW,      parameters, NULL, NULL, "driver_type, database, username and password.") \
    F(UINT,     pool_size, "8", NULL, "No effect: each action sends in batches.") \
    F(DURATION, max_inactive, "10s", NULL, "No effect.") \
    PROXY_ROW(F) \
    F(TLS,      ssl, NULL, NULL, "TLS settings.")
CONF_SECTION(datalayers_server, SERVER)

#define PARAMETERS(F) \
    F(STRING, driver_type, "influxdb_v1", IS(.one_of = "influxdb_v1"), "influxdb_v1. Arrow Flight is not supported.") \
    F(STRING, database, "", IS(.required = true), "Name of the database.") \
    F(STRING, username, "", NULL, "User name.") \
    F(SECRET, password, "", NULL, "Password; file://PATH reads it from a file.") \
    F(BOOL,   enable_prepared, "true", NULL, "No effect.")
CONF_SECTION(datalayers_parameters, PARAMETERS)
CONF_RAW_FIELDS(datalayers_server, parameters, datalayers_parameters)

static bool read_parameters(const struct connector_place *p, struct conf_section *section, struct buffer *why)
{
    const struct datalayers_server *s = p->server;

    if (conf_section_read(datalayers_parameters_schema(), p->conf, s->parameters, section, why) != ST_OK)
        return false;
    if (strcmp(((const struct datalayers_parameters *)section->settings)->driver_type, "influxdb_v1") == 0)
        return true;
    buffer_printf(why, "driver_type should be influxdb_v1");
    return false;
}

static bool validate(const struct connector_place *p, struct buffer *why)
{
    struct conf_section section = { 0 };
    bool                ok = read_parameters(p, &section, why) && influx_link_validate_action(p, why);

    conf_section_free(&section);
    return ok;
}

static enum status open_link(const struct connector_place *p, void **out, char *error, size_t error_size)
{
    const struct datalayers_server *s = p->server;
    struct conf_section             section = { 0 };
    struct buffer                   why = { 0 };
    enum status                     st = ST_INVALID;

    if (read_parameters(p, &section, &why)) {
        const struct datalayers_parameters *v = section.settings;
        const struct influx_target          t = { .server = s->server,
                                                  .default_port = 8361,
                                                  .ssl = &s->ssl,
                                                  .version = 1,
                                                  .database = v->database,
                                                  .username = v->username,
                                                  .password = v->password,
                                                  .token = "" };

        st = influx_link_open(p, &t, out, error, error_size);
    } else {
        (void)snprintf(error, error_size, "%.*s", VIEW_ARG(buffer_view(&why)));
    }
    conf_section_free(&section);
    buffer_fini(&why);
    return st;
}

const struct connector_type connector_datalayers = {
    .name = "datalayers",
    .title = "Datalayers",
    .server = datalayers_server_schema,
    .action = influxdb_action_settings,
    .inflight = 1000,
    .stores_points = true,
    .validate = validate,
    .open = open_link,
    .close = influx_link_close,
    .check = influx_link_check,
    .send = influx_link_send,
};
