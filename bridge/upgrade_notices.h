#pragma once
/*
 * upgrade_notices.h - tells `check` which rules, validations, transformations and templates may give other results than in release 0.8.0.
 *
 * Threads    any.
 */
struct conf;
struct conf_report;

void upgrade_notices_report(const struct conf *conf, struct conf_report *report);
