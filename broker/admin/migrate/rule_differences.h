#pragma once
/*
 * rule_differences.h - names the rules whose results can differ from EMQX's, for `mainspring migrate` and the import.
 *
 * Threads    any.
 */
struct conf_report;
struct conf_value;

/* Adds a notice for each rule or source, and difference. `tree` has passed conf_upgrade(). */
void migrate_find_rule_differences(const struct conf_value *tree, struct conf_report *report);
/* The same for rules and topic rewrites that act differently while a bridge joins the brokers. */
void migrate_find_bridge_differences(const struct conf_value *tree, struct conf_report *report);
