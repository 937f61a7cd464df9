#pragma once
/*
 * acl_edits.h - edits of the ACL file that have no effect, because rules from the dashboard or the API have replaced it.
 *
 * <data>/configs/acl.seen has a hash of the stored rules, and a hash of the file at the time when they were stored.
 *
 * Threads    main.
 */
#include <stdbool.h>

struct conf;
struct conf_report;
struct conf_source;

/* Adds a warning for such an edit. Only a running node sets `updates_record`. */
void acl_edits_find_hidden(const struct conf_source *source, const struct conf *conf, bool updates_record,
                           struct conf_report *report);
