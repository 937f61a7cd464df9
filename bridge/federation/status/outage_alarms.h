#pragma once
/*
 * outage_alarms.h - alarms about peers that are not connected.
 *
 *   federation_site_down/SITE    on every node that accepts the site; before its first connection, only with expect_sites
 *   federation_link_down/LINK    on every node that has the link in its settings
 *
 * Threads    worker 0; any for the name.
 */
#include "bridge/federation/peer.h"

struct broker;

enum { OUTAGE_ALARM_SIZE = FED_NAME_MAX + 32 };

void fed_outage_alarm_name(const struct fed_peer *p, char name[static OUTAGE_ALARM_SIZE]);

/* Once a second. A node that has withdrawn from its cluster hears nothing of the peers, and leaves its alarms as they are. */
void fed_outage_alarms_tick(const struct broker *b);
