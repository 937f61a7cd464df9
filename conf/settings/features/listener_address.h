#pragma once
/* listener_address.h - node.default_listener_address. */
#include "conf/settings/conf.h"

/* Gives that address to each bind that is only a port. A value that names no IP address is CONF_INVALID, and means loopback. */
void conf_apply_listener_address(struct conf *c, struct conf_report *r);
