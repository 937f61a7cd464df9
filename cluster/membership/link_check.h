#pragma once
/* link_check.h - for `mainspring check`: the link credentials, loaded as a start loads them. Threads: main. */
#include "conf/conf.h"

/* Logs what would keep the node's links from starting. Opens no port. */
void link_setup_check(const struct conf *conf);
