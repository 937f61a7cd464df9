#pragma once
/*
 * settings.h - settings that are changed while the node runs.
 *
 *   handler ── settings_change(c, fn) ──► main: fn(c) ── settings_set() ──► cluster.hocon, tried (conf/settings/cluster_file.h)
 *                                                              │            and asked of who will read it: authenticators,
 *                                                              ▼            access rules, rules, certificates; the other
 *                                                                           nodes check it (peer_check.h) and get it (shared_settings.h)
 *                                                         read again as by SIGHUP; clients stay
 *
 * Threads    settings_change: a handler. The rest: main, within such a function.
 */
#include "broker/admin/routing/route.h"
#include "conf/settings/cluster_file.h"

struct conf_report;

/* Runs fn on main's thread, where changes come one after the other; c->conf is what holds then. fn answers. */
void settings_change(struct call *c, void (*fn)(struct call *c));
/* The same for a PUT whose GET is `show`, which must not wait. If the body is what `show` answers, fn stores nothing. */
void settings_update(struct call *c, void (*show)(struct call *c), void (*fn)(struct call *c));

/* What stands at a place ("listeners", "tcp", "new") becomes `value`, which is taken over; NULL: it goes. False after an
 * answer that says why not, or that of a dry run (consequences.h): nothing has changed.
 * Else c->conf is the snapshot with it. Depth 0: each root that `value` has is replaced. */
MUST_USE bool settings_set(struct call *c, const struct view *place, unsigned depth, json_t *value);
/* The same, but what `value` does not name stays. */
MUST_USE bool settings_merge(struct call *c, const struct view *place, unsigned depth, json_t *value);

/* "a.b=value" is laid over everything that is set, for this call alone: c->conf becomes that snapshot. 400 is answered where it
 * cannot be read. */
void settings_try(struct call *c, const char *setting);

/* Any change, for who says himself what became of it. `errors`: { key: why not }. */
MUST_USE enum status settings_apply(struct admin *a, const struct conf_change *change, json_t *errors);

/* What a change would do. The objects are keyed by setting. */
struct settings_preview {
    json_t      *errors, *passed_over; /* why */
    json_t      *changed;              /* the new value as text; null: removed */
    struct conf *conf;                 /* the resulting snapshot; set with ST_OK */
};
/* Checks a change as settings_apply() does and changes nothing. Call settings_preview_fini() whatever the result. */
MUST_USE enum status settings_preview(struct admin *a, const struct conf_change *change, struct settings_preview *out);
void                 settings_preview_fini(struct settings_preview *p); /* all zero is fine */

/* Checks the cluster.hocon that another node proposes, as a change of this node is checked. Adds { key: why not } to `errors`. */
void settings_check_text(struct broker *b, struct view text, bool is_import, json_t *errors);
/* Checks a reload of the node's files as a change is checked. A reload_check_fn. */
void settings_check_reload(struct broker *b, struct conf *candidate, struct conf_report *report);
/* For a revision that is committed already. False: the old access rules, or the old TLS settings of a listener, would stay in
 * force with it, and `error` was told why. All other readers fail closed, with an alarm of their own. */
MUST_USE bool settings_check_guards(struct broker *b, struct conf *candidate, conf_error_fn *error, void *arg);

/* <data>/configs/cluster.hocon, whose folder is made; to be freed. */
char *settings_file(const struct broker *b);

/* What was changed before at a place, secrets in clear; NULL: nothing. */
json_t *settings_kept(const struct call *c, const struct view *place, unsigned depth);
/* Of an object that is sent back: what is as it was `shown` stays as it is `kept`, be it a secret or not written at all. If it has all
 * keys that were shown, what is kept but never shown stays too. */
json_t *settings_less_unchanged(const json_t *sent, const json_t *shown, const json_t *kept);
/* Puts secrets that are sent as ****** back from what there was. */
void settings_restore_secrets(json_t *sent, const json_t *before);
/* For a request that replaces an object. In the secure profile, and without ?replace=true, `sent` gets those settings of
 * `before` that it omits and that limit who gets in. */
void settings_keep_limits(const struct call *c, json_t *sent, const json_t *before);
/* What stands at a place of the snapshot with all defaults, secrets as ******; NULL: nothing does. */
json_t *settings_shown(const struct call *c, const struct view *place, unsigned depth);
/* A list of the snapshot as it was written; [] where there is none. */
json_t *settings_list(const struct call *c, const struct view *place, unsigned depth, bool hide_secrets);
/* A value of the snapshot's tree as JSON; NULL for NULL. */
json_t *settings_json(const struct conf_value *v, bool hide_secrets);

/* A shallow copy of an answer without the fields that report a state. */
json_t *settings_without_state(json_t *document);
