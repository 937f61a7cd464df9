#pragma once
/*
 * open_gateway.h - a broker with an outgoing federation link and a listener that admits anybody from other hosts.
 *
 * The link extends that access to the site's topics in the cloud. `check` always warns of it. The alarm stays silent for a listener
 * that is open on purpose: by a written auth.allow_anonymous = true in nanomq.conf, or by enable_authn = false.
 *
 * Threads    main.
 */
#include "conf/settings/conf.h"

struct broker;

/* Adds a warning for each such listener. */
void open_gateway_check(const struct conf *conf, struct conf_report *report);
/* Raises or ends the alarm, by the settings in force. A gateway that awaits its bundles admits nobody, and has none. */
void open_gateway_update_alarm(const struct broker *b);
