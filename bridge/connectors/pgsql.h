#pragma once
/* pgsql.h - PostgreSQL as a target, under whatever name: connector_pgsql.c, connector_timescale.c. */
#include "bridge/delivery/connector.h"

#define PGSQL_CONNECTOR(name_, title_)                                                                                 \
    const struct connector_type connector_##name_ = {                                                                 \
        .name = #name_,                               \
        .title = title_,                              \
        .server = pgsql_server_settings,              \
        .action = pgsql_action_settings,              \
        .inflight = 1000,                             \
        .validate = pgsql_validate,                   \
        .open = pgsql_open,                           \
        .close = pgsql_close,                         \
        .check = pgsql_check,                         \
        .send = pgsql_send,                           \
    }

conf_schema_fn pgsql_server_settings, pgsql_action_settings;
bool           pgsql_validate(const struct connector_place *p, struct buffer *why);
enum status    pgsql_open(const struct connector_place *p, void **out, char *error, size_t error_size);
void           pgsql_close(void *link);
bool           pgsql_check(void *link, char *error, size_t error_size);
bool           pgsql_send(void *link, struct batch *d);
