#pragma once
/*
 * command.h - the words of `mainspring ctl` as rows, and how a request finds its row.
 */
#include "broker/admin/admin.h"
#include "broker/ctl/ctl.h"
#include "broker/lib/base/buffer.h"

#define CTL_SOCKET      "ctl.sock"
#define CTL_REQUEST_MAX 4096u
#define CTL_WORDS_MAX   32u
#define CTL_EXIT_STARTING 3    /* of `cluster recover` between node and client: the node cannot judge yet */

/* A command whose parameters end with this prints the consequences that the REST API names for it. */
#define CTL_DRY_RUN_PARAM " [--dry-run]"

struct ctl_request {
    struct admin          *admin;
    struct admin_node      node;
    const char            *words[CTL_WORDS_MAX];    /* all of them; `--json` and `--here` are taken out */
    size_t                 count;
    const char *const     *args;                    /* behind the row's own words */
    size_t                 arg_count;
    bool                   json;
    bool                   here;                    /* this node's part alone */
    bool                   is_dry_run;              /* CTL_DRY_RUN_PARAM was given, and is not among `args` */
};

struct ctl_command {
    const char *words;     /* "clients show" */
    const char *params;    /* "<clientid>" */
    const char *help;
    uint8_t     min_args;
    uint8_t     max_args;
    void (*run)(const struct ctl_request *r, struct ctl_reply *reply);
};

/* cluster.c */
void ctl_cluster_status(const struct ctl_request *r, struct ctl_reply *reply);
void ctl_cluster_nodes(const struct ctl_request *r, struct ctl_reply *reply);
/* Takes over a document of inspect_nodes(). */
void ctl_print_nodes(const struct ctl_request *r, struct ctl_reply *reply, json_t *nodes);
/* The members, as inspect_nodes() describes them. The caller owns the document. */
MUST_USE json_t *ctl_nodes(const struct ctl_request *r);
void ctl_cluster_can_stop(const struct ctl_request *r, struct ctl_reply *reply);
void ctl_cluster_raise_level(const struct ctl_request *r, struct ctl_reply *reply);
void ctl_cluster_join(const struct ctl_request *r, struct ctl_reply *reply);
void ctl_cluster_recover(const struct ctl_request *r, struct ctl_reply *reply);
/* The same for who types it, with the words behind it: also of a node that waits for the others, or does not run. Returns the
 * exit code. */
int  ctl_recover(const char *data_dir, ctl_majority_fn *majority, int count, char *const *options);
void ctl_cluster_leave(const struct ctl_request *r, struct ctl_reply *reply);
void ctl_cluster_force_leave(const struct ctl_request *r, struct ctl_reply *reply);

/* rebalance.c */
void ctl_rebalance_start(const struct ctl_request *r, struct ctl_reply *reply);
void ctl_drain(const struct ctl_request *r, struct ctl_reply *reply);
void ctl_rebalance_stop(const struct ctl_request *r, struct ctl_reply *reply);
void ctl_rebalance_status(const struct ctl_request *r, struct ctl_reply *reply);
void ctl_rebalance_node_status(const struct ctl_request *r, struct ctl_reply *reply);
void ctl_eviction_status(const struct ctl_request *r, struct ctl_reply *reply);

/* Splits NUL-separated words; they are borrowed. False: none, too many, or the last is not ended. */
MUST_USE bool ctl_request_parse(struct ctl_request *r, const char *bytes, size_t len);
/* The row, with r->args set; NULL: none, and the reply holds the usage. */
const struct ctl_command *ctl_command_find(struct ctl_request *r, struct ctl_reply *reply);
/* How many of `words` are those in `row`, in their order; 0: they differ. */
size_t ctl_words_matched(const char *const *words, size_t count, const char *row);
/* All rows; those with the same first word stand together. */
const struct ctl_command *ctl_commands(size_t *count);
/* ---- answers ---- */

/* A line, and exit code 1. */
void ctl_fail(struct ctl_reply *reply, const char *text);
/* The same, for a word that the command does not know. */
void ctl_refuse_word(struct ctl_reply *reply, const char *word);
/* Fails the reply if the node may not read `path`, or may not create it. */
MUST_USE bool ctl_path_is_usable(struct ctl_reply *reply, const char *path, bool to_create);
/* Wraps a text that is not JSON as { "ok": true, "text": "..." }. */
void ctl_make_json(struct ctl_reply *reply);
/* Takes over the document. */
void ctl_print_json(struct ctl_reply *reply, json_t *document);

void ctl_print_value(struct buffer *out, const json_t *value);
/* A document { "data": [row, ...] }, taken over: as JSON, or `line` for each row, or `none`. NULL prints nothing. */
void ctl_print_rows(const struct ctl_request *r, struct ctl_reply *reply, json_t *document, const char *none,
                    void (*line)(struct buffer *out, json_t *row));

/* ", node=emqx@host" behind a row that has one. */
void ctl_print_node(struct buffer *out, const json_t *row);
/* Removes from such a document the rows that have the names of an earlier one. */
void ctl_remove_repeated_rows(json_t *document);

/* ---- rest.c ---- */

/* False after an answer: refused, or no such thing. Takes over `body`. `answer` may be NULL; `path` is a format. */
MUST_USE bool ctl_rest(const struct ctl_request *r, struct ctl_reply *reply, json_t **answer, const char *method,
                       json_t *body, const char *path, ...) PRINTF_LIKE(6, 7);
/* As ctl_rest(), but prints nothing, and returns the HTTP status. *answer is the caller's, also of a refusal. */
int ctl_rest_status(const struct ctl_request *r, json_t **answer, const char *method, json_t *body, const char *path,
                    ...) PRINTF_LIKE(5, 6);
/* The same for a GET that, with `here`, asks no other node. */
int ctl_rest_get(const struct ctl_request *r, bool here, json_t **answer, const char *path, ...) PRINTF_LIKE(4, 5);
/* The same for a GET whose answer is text, which is appended. *refusal is the caller's, whatever the status. */
int ctl_rest_text(const struct ctl_request *r, struct buffer *text, json_t **refusal, const char *path, ...)
    PRINTF_LIKE(4, 5);
/* Prints the answer of a request that has failed. */
void ctl_rest_fail(struct ctl_reply *reply, int status, const json_t *answer);
/* Adds to the reply what the request would destroy or open, and changes nothing. Takes over `body`. False: the command is a dry
 * run, and ends here. */
MUST_USE bool ctl_preview(const struct ctl_request *r, struct ctl_reply *reply, const char *method, json_t *body,
                          const char *path, ...) PRINTF_LIKE(5, 6);

/* As ctl_rest_status(), on all nodes unless r->here. `out` gets a line for each node that does not answer. */
int ctl_rest_nodes(const struct ctl_request *r, struct buffer *out, json_t **answer, const char *method, json_t *body,
                   const char *path, ...) PRINTF_LIKE(6, 7);

#define CTL_PARTIAL_CHANGE "Error: not every node has made the change. Repeat it with --here on the nodes named above."

/* Prints a node's { code, message }. */
typedef void ctl_explain_fn(const struct ctl_request *r, const json_t *error, struct buffer *out);
ctl_explain_fn ctl_explain_error;

/* A change that each node makes for itself. */
struct ctl_change {
    const char     *method, *path;
    json_t         *body;    /* taken over */
    ctl_explain_fn *explain; /* NULL: ctl_explain_error() */
    bool            others_may_fail;
};
/* The reply has the text for success already; a failure on this node replaces it, and its HTTP status is returned. Else 200. The
 * command fails, too, if another node refuses or does not answer; the rest keep the change. */
int ctl_change(const struct ctl_request *r, struct ctl_reply *reply, const struct ctl_change *change);
/* The same for the path FOLDER/first argument/VERB. The argument must not be empty; `verb` may be. */
void ctl_change_named(const struct ctl_request *r, struct ctl_reply *reply, const char *method, const char *folder,
                      const char *verb, ctl_explain_fn *explain);
/* As ctl_list(), of what each node has for itself. This node's rows name their `node` only with --json. */
json_t *ctl_list_by_node(const struct ctl_request *r, struct ctl_reply *reply, const char *path);

/* A list that the API has in pages. */
struct ctl_listing {
    const char *path;                      /* ends with ? or & */
    unsigned    page_rows;
    bool        is_bounded;                /* by the node, so that ctl needs no limit of its own */
    json_t *(*convert)(const json_t *row); /* to the row that ctl shows; NULL: it is the same */
};
/* A document for ctl_print_rows(), of all nodes unless r->here. NULL after an answer. */
json_t *ctl_list(const struct ctl_request *r, struct ctl_reply *reply, const struct ctl_listing *listing);
/* The time in a field of the API, as milliseconds since 1970; 0: there is none. */
json_int_t ctl_time_at(const json_t *row, const char *field);
/* A word as it stands in a path; to be freed. */
char *ctl_escaped(const char *word);

/* ---- command_clients.c ---- */

typedef void ctl_run_fn(const struct ctl_request *r, struct ctl_reply *reply);
ctl_run_fn ctl_clients_list, ctl_clients_show, ctl_clients_kick, ctl_subscriptions_list, ctl_subscriptions_show;
ctl_run_fn ctl_subscriptions_add, ctl_subscriptions_delete, ctl_subscriptions_end_suspended;
ctl_run_fn ctl_topics_list, ctl_topics_show, ctl_exclusive_list, ctl_exclusive_delete;

/* ---- command_admit.c, command_diagnosis.c ---- */

ctl_run_fn ctl_admit, ctl_admitted_list, ctl_admitted_set, ctl_admitted_remove;
ctl_run_fn ctl_diagnose, ctl_health, ctl_refusals, ctl_acl_explain;

/* ---- command_data.c ---- */

ctl_run_fn ctl_data_backlogs, ctl_data_backup, ctl_data_export, ctl_data_import, ctl_data_rotate_key;

/* ---- command_devices.c ---- */

#define CTL_IMPORT_PARAMS "<file>... [--driver s7|opcua|modbus] [--db <n>] [--unit <n>]"
ctl_run_fn ctl_devices_list, ctl_devices_browse, ctl_devices_read, ctl_devices_write, ctl_devices_trust,
    ctl_devices_import;
/* `devices import` for who types it, with the words behind it. Returns the exit code. */
int ctl_import_tags(int count, char *const *words);

/* ---- command_exhook.c ---- */

ctl_run_fn ctl_exhook_list, ctl_exhook_show, ctl_exhook_switch;

/* ---- command_federation.c ---- */

ctl_run_fn ctl_federation, ctl_federation_show, ctl_federation_discard;

/* ---- command_vm.c ---- */

ctl_run_fn ctl_vm;

/* ---- command_listeners.c ---- */

ctl_run_fn ctl_listeners, ctl_listeners_start, ctl_listeners_stop, ctl_listeners_restart, ctl_listeners_enable;

/* ---- command_streams.c ---- */

void ctl_collections_list(const struct ctl_request *r, struct ctl_reply *reply);
void ctl_collections_show(const struct ctl_request *r, struct ctl_reply *reply);
void ctl_collections_create(const struct ctl_request *r, struct ctl_reply *reply);
void ctl_collections_delete(const struct ctl_request *r, struct ctl_reply *reply);
void ctl_streams_read(const struct ctl_request *r, struct ctl_reply *reply);
void ctl_streams_replay(const struct ctl_request *r, struct ctl_reply *reply);
void ctl_federation_repair(const struct ctl_request *r, struct ctl_reply *reply);
void ctl_federation_accept_gaps(const struct ctl_request *r, struct ctl_reply *reply);
void ctl_streams_replays(const struct ctl_request *r, struct ctl_reply *reply);
void ctl_streams_cancel(const struct ctl_request *r, struct ctl_reply *reply);
void ctl_queue_dead_letters(const struct ctl_request *r, struct ctl_reply *reply);
void ctl_queue_retry(const struct ctl_request *r, struct ctl_reply *reply);
void ctl_queue_purge(const struct ctl_request *r, struct ctl_reply *reply);

/* ---- command_rest.c ---- */

ctl_run_fn ctl_admins_list, ctl_admins_add, ctl_admins_password, ctl_admins_delete, ctl_admins_mfa;
ctl_run_fn ctl_keys_list, ctl_keys_show, ctl_keys_add, ctl_keys_enable, ctl_keys_disable, ctl_keys_delete;
ctl_run_fn ctl_authn_list, ctl_authn_status, ctl_authn_users, ctl_authn_add_user, ctl_authn_delete_user;
ctl_run_fn ctl_authn_delete_unused, ctl_authz_list, ctl_authz_status, ctl_authz_forget;
ctl_run_fn ctl_authz_roles, ctl_authz_move_role;
ctl_run_fn ctl_retainer_info, ctl_retainer_topics, ctl_retainer_clean;
ctl_run_fn ctl_gateway_list, ctl_plugins_list, ctl_rules_list, ctl_rules_show, ctl_rules_tables, ctl_parts_list;
ctl_run_fn ctl_action_dead_letters, ctl_orphans_list, ctl_orphans_move, ctl_orphans_purge;

/* ---- command_conf.c ---- */

ctl_run_fn ctl_conf_show, ctl_conf_show_keys, ctl_conf_diff, ctl_conf_load, ctl_conf_remove, ctl_conf_reload;
ctl_run_fn ctl_conf_plan, ctl_conf_apply;
ctl_run_fn ctl_certificates_reload;

/* ---- command_sync.c ---- */

ctl_run_fn ctl_conf_sync_status, ctl_conf_sync_inspect;

/* ---- command_watch.c ---- */

ctl_run_fn ctl_alarms_list, ctl_alarms_history, ctl_alarms_deactivate;
ctl_run_fn ctl_trace_list, ctl_trace_start, ctl_trace_stop;
ctl_run_fn ctl_traces_list, ctl_traces_start, ctl_traces_stop, ctl_traces_delete;
ctl_run_fn ctl_log_set_level, ctl_log_outputs, ctl_log_output_level, ctl_log_components;

/* ---- command_doctor.c ---- */

ctl_run_fn ctl_doctor;
/* Takes over the findings. An error among them makes the exit code 1. */
void ctl_print_findings(struct ctl_reply *reply, json_t *findings, bool as_json);

/* ---- help.c ---- */

/* Usage of all commands, or of those whose first word is `first`. */
void ctl_usage(struct buffer *out, const char *first);
/* For one word or more that are no command: a suggestion, and the usage of their group. */
void ctl_explain_unknown(const char *const *words, size_t count, struct buffer *out);
/* For a command that was answered with "Not Found.": what is missing, and which command lists such things. */
void ctl_explain_not_found(const char *const *words, size_t count, struct buffer *out);

/* ---- client.c, socket.c ---- */

/* Sends the words over a connected socket, which is closed, and appends the answer; returns the exit code. */
int ctl_ask(int fd, int count, char *const *words, struct buffer *answer);

/* A connected (listening) socket at <data_dir>/ctl.sock, or -1 with errno. However long data_dir is. */
int ctl_socket_connect(const char *data_dir);
int ctl_socket_listen(const char *data_dir);
