#pragma once
/* link_check.h - checks of the link credentials, for `mainspring check` and for changes of settings. Threads: main. */
#include "conf/settings/conf.h"

/* Logs or reports what would keep the node's links from starting. Opens no port. */
void link_setup_check(const struct conf *conf, struct conf_report *report);

/* Reports a listener whose clients' certificates the links would accept. Thread: any that may read files. */
void link_check_find_invalid(const struct conf *conf, struct conf_report *report);

/* From now on, links without a peer_name refuse what the CAs of these listeners have signed. */
void link_check_follow_listeners(const struct conf *conf);

/* How many nodes the first start of the cluster waits for, with this one; 0 if the node runs alone. */
unsigned link_check_expected_nodes(const struct conf *conf);
