#pragma once
/*
 * ctl.h - `mainspring ctl`: an operator's words to a running node, over a local socket.
 *
 *   mainspring ctl clients list                        the node
 *     ctl_client() ── POST /api/v5/ctl ["clients","list"] ──► <data>/ctl.sock: broker/admin
 *                  ◄── text, X-Exit-Code ──────────────────── ctl_answer(): command.c
 *
 * A command runs in the node, as a client of its REST API, and prints the answer. README.md lists those that
 * work without it.
 *
 * Threads    ctl_answer: any that may wait; the client: any.
 */
#include <jansson.h>

#include "broker/lib/base/buffer.h"
#include "broker/lib/base/status.h"
#include "broker/lib/base/view.h"
#include "conf/settings/conf.h"

struct admin;
struct ctl_reply;

/* A listening socket at <data_dir>/ctl.sock with mode 0600; one left by a dead node is replaced. -1: another node answers
 * there, or it cannot be made; logged. */
int  ctl_socket_open(const char *data_dir);
void ctl_socket_remove(const char *data_dir);

/* Runs the command that the words say, each ended by a NUL. `reply` is empty before. */
void ctl_answer(struct admin *admin, struct view words, struct ctl_reply *reply);
/* As ctl_answer(), for a node that is still starting, and says `why`. */
void ctl_answer_starting(struct admin *admin, struct view words, struct view why, struct ctl_reply *reply);

/* Words of EMQX that there is nothing behind: appends a line that says what stands in their place. False: they are not among
 * those. */
MUST_USE bool ctl_stand_in(const char *const *words, size_t count, struct buffer *out);

/* `doctor` of a node that does not run; returns the exit code. `diagnose` returns further findings, and may be NULL. */
struct conf_report;
typedef void ctl_dry_run_fn(struct conf *conf, struct conf_report *report);
typedef json_t *ctl_diagnose_fn(struct conf *conf);
int             ctl_doctor_alone(const struct conf_source *source, bool as_json, ctl_dry_run_fn *try_start,
                                 ctl_diagnose_fn *diagnose);

/* Forks. The child gets CTL_IS_THE_NODE and goes on to run the node; the parent gets an exit code once that answers or ends. */
#define CTL_IS_THE_NODE (-1)
int ctl_fork_node(const char *data_dir);
/* A sub-command of the program, for those who read about it. */
struct ctl_verb {
    const char *name;
    const char *params;
    const char *help;
};
/* mainspring(1), and what bash completes. */
void ctl_write_man(const struct ctl_verb *verbs, size_t count, const char *version, struct buffer *out);
void ctl_write_completion(const struct ctl_verb *verbs, size_t count, struct buffer *out);

/* Whether most nodes of a cluster are there, asked for one of them that cannot say so itself; appends how that is known. */
typedef bool ctl_majority_fn(const char *data_dir, struct buffer *how);

/* Sends the words, prints the answer; returns the exit code. `help` and `--help` are answered without a node, and so is
 * `cluster recover`, with the help of `majority`. */
int ctl_client(const char *data_dir, ctl_majority_fn *majority, int count, char *const *words);
/* The process that answers on the socket, 0 when there is none. */
int ctl_client_pid(const char *data_dir);
/* SIGTERM, and waits for its end; prints `ok`. Returns the exit code. */
int ctl_client_stop(const char *data_dir);

/* Reports the entries of federation.gateway.allow_commands that match no command. */
void ctl_find_invalid(const struct conf *conf, struct conf_report *report);
/* Whether the words, each ended by a NUL, are a command that changes nothing, and reads no file that they name. */
bool ctl_only_reads(struct view words, struct buffer *usage);    /* `usage` is written if they are no command */
