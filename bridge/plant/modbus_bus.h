#pragma once
/*
 * modbus_bus.h - polls the devices behind one TCP address or on one serial line, on one thread and one connection.
 *
 * Many gateways serve only one master, and a serial line has only one.
 */
#include "bridge/plant/plant_conf.h"

/* False: the message was not delivered; the next reading is then published whether it has changed or not. */
typedef bool bus_publish_fn(void *arg, const char *topic, struct view payload);

bool devices_share_bus(const struct device *a, const struct device *b);
/* Polls conf->devices[first] and the later devices on its bus until *stopping. Then every tag gets bad quality. */
void bus_run(const struct plant_conf *conf, size_t first, bus_publish_fn *publish, void *arg,
             const atomic_bool *stopping);
