/* driver_modbus.c - the checks of a Modbus device and its tags. */
#include <stdlib.h>

#include "bridge/devices/modbus/bus.h"
#include "bridge/devices/modbus/codec.h"
#include "broker/lib/client/server.h"

static bool is_address(const char *text)
{
    char    *host = NULL;
    uint16_t port;
    bool     ok = !strchr(text, '/') && server_split_address(text, 1, &host, &port);

    free(host);
    return ok;
}

static bool check_device(const struct device_settings *s, const char **key, struct buffer *why)
{
    const char *address = s->tcp ? s->tcp : s->endpoint, *problem = NULL;
    bool        is_rtu = s->rtu || s->framing == MODBUS_FRAMING_RTU;

    *key = s->endpoint ? "endpoint" : "tcp";
    if ((s->tcp != NULL) + (s->endpoint != NULL) + (s->rtu != NULL) != 1) {
        problem = "a device needs either tcp or rtu.device";
    } else if (address && !is_address(address)) {
        problem = "must be \"HOST:PORT\"";
    } else if (is_rtu ? s->unit_id < 1 || s->unit_id > 247 : s->unit_id > 247 && s->unit_id < 255) {
        *key = "unit_id";
        problem = is_rtu ? "must be a whole number from 1 to 247" : "248 to 254 are reserved";
    }
    if (problem)
        buffer_append_view(why, view_of(problem));
    return !problem;
}

static bool check_tag(UNUSED const struct device_settings *s, const struct tag *t, const char **key, struct buffer *why)
{
    struct modbus_point point;

    return modbus_point_of(t, &point, key, why);
}

const struct driver driver_modbus = {
    .name = "modbus",
    .can_write = true,
    .check_device = check_device,
    .check_tag = check_tag,
    .type_of = modbus_type_of,
    .open = bus_add_unit,
    .wake = bus_wake_unit,
    .close = bus_remove_unit,
};
