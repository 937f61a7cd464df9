#pragma once
/*
 * emqx_data.h - the first start in a data folder of EMQX.
 *
 * EMQX keeps users, access rules and the dashboard's passwords in the folder mnesia, which Mainspring does not read. A start
 * with its settings and without those deny rules would allow more than EMQX did.
 */
#include "conf/settings/conf.h"

/* False: no node has run in the data folder yet, EMQX has, and node.ignore_mnesia is not set. The steps are logged. */
MUST_USE bool emqx_data_check(const struct conf *conf);
