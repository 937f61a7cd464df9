#pragma once
/*
 * archive.h - sessions, retained messages and tables as a text file that another node, or another version, can read.
 *
 * One JSON object a line; bytes that need not be text are base64. Times are milliseconds since 1970.
 *
 *   {"archive":"mainspring","format":1,"node":"emqx@10.0.0.7","version":"0.1.0","created_at":1766000000000}
 *   {"settings":"mqtt { max_inflight = 50 }"}                        what was changed while the node ran: cluster.hocon
 *   {"row":{"table":4,"key":"...","value":"..."}}                    cluster/tables/tables.def has the numbers
 *   {"retained":{"topic":"a/b","payload":"...","props":"...","qos":1,"expires_in":60}}
 *   {"session":{"clientid":"c","version":5,"expiry":7200,"subscriptions":[
 *       {"topic":"$share/g/x/+","qos":1,"nl":0,"rap":0,"rh":0,"id":0}, ...]}}
 *   {"message":{"clientid":"c","topic":"x/1","payload":"...","props":"...","qos":1,"retain":false,"id":0,"expires_in":60}}
 *   {"end":{"rows":9,"retained":1,"sessions":1,"messages":1}}
 *
 * props are MQTT 5.0 properties as they lie in a PUBLISH, without their length. A message follows its session. A file
 * without its last line, with other numbers, or with settings that the node cannot use, is refused before anything is done.
 *
 * An export reads while the node runs: what changes meanwhile is in it or not. Hashes of users' passwords are in it, and what
 * connectors log in with as it is: mode 0600.
 *
 * An import adds. Settings take the place of those that were changed there; rows, of those with the same key. Who is in the
 * cluster is not in it. A session whose client id is there already is left alone with all that belongs to it. Messages for a
 * durable session are in the log when the import ends (durable_import.h). Retained messages go to those who are subscribed, too.
 *
 * Threads    any that may wait. Not where node.private_fd_tables is set: ST_UNSUPPORTED.
 */
#include "broker/lib/base/status.h"
#include "cluster/tables/tables.h"

struct broker;

/* Tables whose rows are in it. */
static inline bool archive_has_table(int table)
{
    return table != TABLES_SITES && table != TABLES_EXCLUSIVE &&
           table != TABLES_CONFIG; /* a cluster's own; settings have a line */
}

struct archive_counts {
    unsigned long rows;
    unsigned long retained;
    unsigned long sessions;
    unsigned long messages;
    unsigned long skipped;     /* import: sessions there were already */
};

/* ST_EXISTS: there is something at that path. ST_IO; ST_AGAIN: a worker, or a node with shards that this one lacks, did not answer in time;
 * ST_CLOSED: the node stops: logged, and the file is gone. */
MUST_USE enum status archive_export(struct broker *b, const char *path, struct archive_counts *out);
/* ST_NOT_FOUND, ST_CORRUPT: nothing was done; logged. Else: the rest was not, *out says how far it came. */
MUST_USE enum status archive_import(struct broker *b, const char *path, struct archive_counts *out);
/* What an import would say of the file before it changes anything: ST_OK, ST_NOT_FOUND or ST_CORRUPT. */
MUST_USE enum status archive_check(struct broker *b, const char *path);
