#pragma once
/* rule_faults.h - what keeps the rules of a snapshot from working. In bridge_check.c. Thread: any that may read a file. */
#include "conf/settings/conf.h"

/* Reports the faults of each enabled rule under its key, rule_engine.rules.ID. No server is asked. */
void rule_faults_find(const struct conf *conf, struct conf_report *report);
