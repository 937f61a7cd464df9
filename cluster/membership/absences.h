#pragma once
/* absences.h - the rule by which an unreachable node is given up, step by step (absences.c). Threads: any. */
#include "cluster/membership/site_rows.h"
#include "conf/settings/conf.h"

/* The state of a member that has been unreachable for so long. `has_enough_cores`: see absence_has_enough_cores(). */
enum absence absence_after(const struct conf_cluster *conf, const struct site_row *row, uint64_t unreachable_ms,
                           bool has_enough_cores);
/* Whether at least three cores, and at least `replicas`, are present besides the node `site`. Otherwise an absent core stays
 * a member: its alarm stays active, and it can restore the majority when it returns. */
bool absence_has_enough_cores(const struct site_row *rows, size_t count, uint64_t site, unsigned replicas);
