#pragma once
/*
 * entries.h - settings that have an identity, and how a change combines them with those that exist.
 *
 * An entry is a named object, such as a listener or a rule. A chain is an ordered list of entries, such as the authenticators.
 *
 * Ownership  no tree is modified; results lie in the arena and share values with the arguments.
 * Threads    any.
 */
#include "conf/settings/hocon/tree.h"

struct conf;

enum { CONF_PATH_BYTES = 600 };

/* Also true for a path inside an entry, so ask from the root downwards. */
bool conf_path_is_entry(const char *path);
bool conf_path_is_chain(const char *path);

/* 0 for NULL, and for anything but a list. */
uint32_t conf_chain_length(const struct conf_value *chain);
/* For example "authentication.password_based:http". */
void conf_chain_name_entry(const char *path, const struct conf_value *entry, char name[static CONF_PATH_BYTES]);
/* The entry of `chain` that corresponds to other->items[i], or NULL. Entries of the same name correspond in their order. */
struct conf_value *conf_chain_find(const struct conf_value *chain, const struct conf_value *other, uint32_t i);
/* The entries of both, in the order of `present`; those of `given` win. A new entry goes before the one that it precedes in
 * `given`, or to the end. */
struct conf_value *conf_chain_in_present_order(struct conf_arena *a, const struct conf_value *given,
                                               const struct conf_value *present);

/* Completes each chain of a request with the entries and keys that it does not name. `stored` is cluster.hocon. `notes` may be
 * NULL, and gets a line for each entry that was not named. */
struct conf_value *conf_merge_chains(struct conf_arena *a, struct conf_value *request, struct conf_value *stored,
                                     const struct conf *running, struct buffer *notes);
/* `stored`, in which each entry that the request has too is replaced whole, in its place. */
struct conf_value *conf_replace_entries(struct conf_arena *a, struct conf_value *stored, struct conf_value *request);
