#pragma once
/*
 * fleet.h - fleet management, as the program's main() sees it. docs/deploy/fleet.md has the behaviour.
 *
 * Threads    main.
 */
#include <jansson.h>

#include "broker/lib/base/buffer.h"
#include "broker/lib/base/status.h"

struct broker;
struct conf;
struct conf_source;

/* What a gateway or the cloud did on behalf of the other, for the audit log. */
struct fleet_audit {
    const char   *source;    /* the site, or the cloud's user */
    const char   *address;
    const char   *operation;
    const json_t *words;     /* may be NULL */
    const char   *failure;   /* "": it succeeded */
};

/* What the fleet needs from the layers above. Each is called on a thread that may wait. */
struct fleet_host {
    bool (*on_main)(void (*fn)(void *arg), void *arg);
    enum status (*reload)(struct broker *b); /* on main */
    enum status (*restore)(struct broker *b); /* on main: a reload that accepts the errors of earlier settings */
    void (*serve_main)(void);                /* on main: runs what on_main() waits for */
    /* `words` of `ctl`, each ended by a NUL. `usage` is written if they are no command. */
    bool (*command_only_reads)(struct view words, struct buffer *usage);
    void (*run_command)(struct view words, struct buffer *text, int *exit_code);
    void (*audit)(struct broker *b, const struct fleet_audit *entry);
    json_t *(*devices)(void);
    /* The answer of the REST API, which covers all nodes; NULL: it has failed. */
    json_t *(*get)(const char *path);
    /* { ID: its metrics, their sums `errors` and `successes`, and the `reason` and `last_at` of its latest failure } */
    json_t *(*rule_metrics)(void);
};

/* The node serves, and `host` can be used until fleet_close(). */
void fleet_open(const struct fleet_host *host);
void fleet_close(void);
/* Whether this gateway admits no client until it has its bundles (gateway/closure.h). Thread: any. */
bool fleet_is_closed(void);
/* Shares an enrolment between the nodes of a cluster (gateway/cluster_files.h). Before the node serves, after each SIGUSR1, and once a
 * second. True: the link's settings have changed, and need a reload. */
MUST_USE bool fleet_follow_cluster(const struct broker *b);
/* After that: puts the bundle in force that the cluster has committed (gateway/cluster_bundle.h). */
void fleet_follow_cluster_bundle(struct broker *b, const struct fleet_host *host);

/* ---- the process of a gateway (gateway/launch.c) ---- */

/* First of all. `notify` tells systemd. */
void fleet_note_program(char **argv, void (*notify)(const char *state));
/* Before a broker reads its settings or starts a thread. Runs the trial of an update, and becomes the updated program, if there is
 * one. A second call does nothing. */
void fleet_launch(const struct conf_source *source);
/* This process is an update on trial, and a child of the previous program. */
bool fleet_is_update_trial(void);
/* The broker could not start. True: that ends a bundle's trial, and the process is to restart in place. */
MUST_USE bool fleet_start_failed(void);
/* The exit code of a broker that has ended with `code`. */
int fleet_exit_code(int code);

/* ---- commands; each returns the exit code ---- */

/* `token` "-": it is read from standard input. `conf`, `proxy` and `signing_key` may be NULL.
 * `replaces`: the gateway may be enrolled as another site. `*is_closed`: it admits no client until it has its bundles. */
int fleet_join(const struct conf_source *source, const struct conf *conf, const char *token, const char *proxy,
               const char *signing_key, bool replaces, bool *is_closed);
/* `mainspring sign WORDS`. */
int fleet_sign(int count, char **words);

/* A gateway's link, key and bundle in a backup (backup_files.h). */
extern const struct backup_file fleet_backup_file;
