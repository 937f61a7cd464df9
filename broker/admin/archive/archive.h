#pragma once
/*
 * archive.h - sessions, retained messages and tables as a text file that another node, or another version, can read.
 *
 * One JSON object a line; bytes that need not be text are base64. Times are milliseconds since 1970.
 *
 *   {"archive":"mainspring","format":2,"node":"emqx@10.0.0.7","version":"0.3.0","created_at":1766000000000,"site":"6f3c..."}
 *   {"federation_queue":{"peer":"73a1...","state":"..."}}            from format 3 on; bridge/federation/lanes/backlog_archive.h
 *   {"federation_queue":{"peer":"73a1...","lane":1,"latest_per_topic":false,"timeline":7,"first":41,"records":"...","payload":""}}
 *   {"settings":"mqtt { max_inflight = 50 }"}                        what was changed while the node ran: cluster.hocon
 *   {"settings":"...","merge":true}                                 only some roots of it
 *   {"row":{"table":4,"key":"...","value":"..."}}                    cluster/tables/tables.def has the numbers
 *   {"action_record":{"action":"http:plant","record":"..."}}         bridge/sql/record.h has the layout of a record
 *   {"action_record":{"action":"http:plant","record":"...","failed":{"reason":"...","attempts":3,"first_at":1,"last_at":2}}}
 *   {"collection":{"kind":"stream","fields":{...}}}           a stream or queue; its messages follow (archive_collections.h)
 *   {"collection_message":{"topic":"x/1","payload":"...","props":"...","qos":1,"retain":false,"ts":1,"key":"...","dead_letter":false}}
 *   {"retained":{"topic":"a/b","payload":"...","props":"...","qos":1,"expires_in":60,"published_at":1766000000000}}
 *   {"session":{"clientid":"c","version":5,"expiry":7200,"owner":"8c3f...","username":"u","released":[7],"subscriptions":[
 *       {"topic":"$share/g/x/+","qos":1,"nl":0,"rap":0,"rh":0,"id":0,"origin":1}, ...]}}
 *   {"message":{"clientid":"c","topic":"x/1","payload":"...","props":"...","qos":1,"retain":false,"id":0,"expires_in":60}}
 *   {"group_message":{"group":"$share/g/x/+","topic":"x/1","payload":"...","props":"...","qos":1,"retain":false}}
 *   {"delayed":{"due_at":1766003600000,"topic":"x/1","payload":"...","props":"...","qos":1,"retain":false}}
 *   {"will":{"clientid":"c","expiry":7200,"delay":8,"topic":"x/1","payload":"...","props":"...","qos":1,"retain":false}}
 *   {"end":{"rows":9,"retained":1,"sessions":1,"messages":1,"group_messages":1,"delayed":1,"wills":1,"action_records":2,
 *       "federation_messages":2,"omitted":[0,0,0,0,0,0,0]}}
 *
 * "format" is that of the store (storage/db/node_file.h), because rows and records are copied as they are.
 *
 * A message that is in flight has "packet_id". "released" lists the packet identifiers that wait for PUBCOMP. "owner" is the
 * digest of session_owner.h. The last three kinds come after all sessions, because they are published to them. "omitted" counts
 * by enum archive_omission what the node had and the archive has not. An archive of release 0.1 has none of these.
 * "username" is the proved name of the session's last client, and "origin" an enum filter_origin. Both are new in 0.7.0.
 *
 * A payload that several backlogs hold is written once (shared_payloads.h).
 *
 * A message has "default_expiry":true if its expiry comes from mqtt.message_expiry_interval.
 *
 * A delayed message and a will have "sender", the record for their access check (broker/core/delayed/delayed_sender.h).
 *
 * An action record with "failed" is a dead letter. An import appends both kinds to the queue of their action, once for each archive.
 *
 * props are MQTT 5.0 properties as they lie in a PUBLISH, without their length. A message follows its session. A file
 * without its last line, with other numbers, or with settings that the node cannot use, is refused before anything is done.
 *
 * An export reads while the node runs: what changes meanwhile is in it or not. Hashes of users' passwords are in it, and what
 * connectors log in with as it is: mode 0600.
 *
 * The members of the cluster are not in it. Messages for a durable session are in the log when the import ends (durable_import.h).
 *
 * Threads    any that may wait. Not where node.private_fd_tables is set: ST_UNSUPPORTED.
 */
#include <jansson.h>

#include "broker/lib/base/status.h"
#include "cluster/tables/tables.h"

struct broker;
struct buffer;
struct import_format;

/* Tables whose rows are in it. */
static inline bool archive_has_table(int table)
{
    return table != TABLES_SITES && table != TABLES_EXCLUSIVE && table != TABLES_COLLECTIONS && table != TABLES_FILES &&
           table != TABLES_DEVICE_OWNERS && table != TABLES_DEVICE_INBOX && table != TABLES_DEVICE_STATES &&
           table != TABLES_LOGINS && table != TABLES_CONFIG; /* a cluster's own; settings have a line */
}

/* Rows about a cluster's own imports, and about the key files of its nodes, are not in it. */
static inline bool archive_has_row(enum tables_id table, struct view key)
{
    return table != TABLES_FEATURES ||
           !(view_starts_with(key, VIEW("import\0")) || view_starts_with(key, VIEW("api_key_file\0")) ||
             view_starts_with(key, VIEW("removed_auth\0")) || view_starts_with(key, VIEW("enrolment\0")));
}

/* The numbers are in archives. */
enum archive_omission {
    OMITTED_LOCAL_QUEUES,
    OMITTED_LIVE_WILLS,
    OMITTED_UNRELEASED,
    OMITTED_PACKET_IDS,
    OMITTED_DELAYED,
    OMITTED_FILES,
    OMITTED_DROPPED,
    ARCHIVE_OMISSIONS,
};

struct archive_counts {
    unsigned long rows;
    unsigned long retained;
    unsigned long sessions;
    unsigned long messages;
    unsigned long skipped;     /* import: sessions there were already */
    unsigned long group_messages;
    unsigned long delayed;
    unsigned long wills;
    unsigned long action_records;    /* with dead letters */
    unsigned long federation_messages;
    unsigned long federation_refused;    /* import: their queues were in use */
    unsigned long omitted[ARCHIVE_OMISSIONS];
};

/* The counts in words, on two lines, and a line for each kind of omission. No line end after the last. */
void archive_describe(const struct archive_counts *n, struct buffer *out);
/* The omissions as a new list of { kind, count, description }; kinds with a count of 0 are left out. */
json_t *archive_omissions(const struct archive_counts *n);

/* A part of the data, by EMQX's names; a NULL list selects all of its kind. Sessions are only in a complete export. */
struct archive_selection {
    const json_t *root_keys;     /* of the settings */
    const json_t *table_sets;    /* of ARCHIVE_TABLE_SETS */
};
#define ARCHIVE_TABLE_SETS "api_keys banned builtin_authn builtin_authz builtin_retainer dashboard_users psk"

/* archive_export() of a selection. */
MUST_USE enum status archive_export_part(struct broker *b, const char *path, const struct archive_selection *selection,
                                         struct archive_counts *out);
/* ST_EXISTS: there is something at that path. ST_IO; ST_AGAIN: a worker, or a node with shards that this one lacks, did not answer in time;
 * ST_CLOSED: the node stops: logged, and the file is gone. */
MUST_USE enum status archive_export(struct broker *b, const char *path, struct archive_counts *out);

/* For broker/admin/import/import.h. ST_LIMIT: the disk has reached its reserve. ST_EXISTS: all was imported but the messages of
 * federation queues in use. */
extern const struct import_format mainspring_export_format;
