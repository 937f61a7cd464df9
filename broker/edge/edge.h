#pragma once
/*
 * edge.h - NanoMQ's interfaces, as the node's main() sees them.
 *
 * Threads    main.
 */
#include <stdbool.h>

struct admin;
struct broker;
struct conf_source;

/* Whether the arguments are NanoMQ's: `mainspring edge ...`, or a command under the name mainspring-edge or nanomq. */
bool edge_is_called(int argc, char **argv);
/* Runs a sub-command of the program, such as "check", on this configuration; returns its exit code. `words` are its other arguments,
 * or NULL if NanoMQ's options were all. */
typedef int edge_verb_fn(const char *verb, const struct conf_source *source, int word_count, char **words);
int         edge_main(int argc, char **argv, edge_verb_fn *run_verb);

/* `join`: enrols the gateway, and reloads a broker that runs on its data folder. Returns the exit code. */
int edge_join(const struct conf_source *source, const char *token, const char *proxy, const char *signing_key,
              bool replaces);
/* Tells systemd, if it listens. */
void edge_notify(const char *state);

/* Before the workers run. */
void edge_start(struct broker *b);
/* The node serves clients: starts what the section `edge` asks for, and tells systemd or the waiting parent. */
void edge_open(struct admin *a);
/* Before admin_stop(). */
void edge_close(struct admin *a);
