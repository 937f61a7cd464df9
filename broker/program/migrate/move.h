#pragma once
/*
 * move.h - one run of `mainspring migrate STEP`: the two brokers, requests to them, and the findings.
 *
 * No state is kept between runs. Each step reads from the brokers what has been done.
 *
 * Ownership  the run owns all JSON and text that these functions return, until it ends.
 * Failure    the first failure is kept in `failure`, and printed when the run ends. Later requests are not sent and
 *            return NULL, which jansson reads as empty, so a step cannot act on an incomplete list.
 * Threads    main, without a node.
 */
#include "broker/lib/base/arena.h"
#include "broker/lib/client/http_client.h"
#include "broker/lib/expr/json_text.h"

enum side { EMQX, MAINSPRING, SIDES };

/* How far the clocks of the brokers may differ. */
enum { MOVE_CLOCK_TOLERANCE_MS = 3000 };

struct move {
    const char     *url, *api_key;                  /* EMQX's REST API */
    const char     *mqtt_address, *user, *password; /* EMQX's listener, and the bridge's login */
    bool            mqtt_has_tls;
    struct http_tls tls;
    char           *data_dir;
    const char     *archive, *leave_out; /* NULL: not given */
    struct regex   *selection;           /* of client IDs; NULL: all */
    enum side       from, to;
    bool            is_dry_run, is_forced, lifts_limits, keeps_connections, shows_details;
    uint64_t        timeout_ms;

    const char   *failure; /* NULL: none */
    unsigned      obstacles, hidden_lines;
    json_t       *line_counts;           /* { format: how often it was printed } */
    bool          has_unlisted_backlog;  /* EMQX has a session whose messages it does not list */
    bool          has_reported_unlisted; /* and that was printed */
    const char   *temporary_folder;      /* NULL: none yet */
    unsigned      http_code; /* of the last request */
    struct buffer answer;    /* likewise */
    json_t       *owned, *settings[SIDES], *clients[SIDES], *running_parts;
    struct arena  arena;
};

const char *side_name(enum side side);

/* Prints a line; control characters become question marks. Only --details shows more than ten lines of one format. */
void move_print(struct move *m, const char *fmt, ...) PRINTF_LIKE(2, 3);
/* Prints a reason not to go on, which --force overrules. */
void move_obstacle(struct move *m, const char *fmt, ...) PRINTF_LIKE(2, 3);
void move_fail(struct move *m, const char *fmt, ...) PRINTF_LIKE(2, 3);
/* Returns the failure, or NULL, and lets the run go on. */
const char *move_take_failure(struct move *m);
/* Prints the failure, and removes the temporary files. */
void move_end(struct move *m);
bool move_may_go_on(const struct move *m);
/* Announces a change. False: it must not be made, as in a dry run. */
MUST_USE bool move_announce(struct move *m, const char *fmt, ...) PRINTF_LIKE(2, 3);
/* Sleeps before the next poll. False: the wait that began at `since_ms` (monotonic) is over. */
MUST_USE bool move_wait(const struct move *m, uint64_t since_ms);

json_t     *move_own(struct move *m, json_t *value);
const char *move_text(struct move *m, const char *fmt, ...) PRINTF_LIKE(2, 3);
/* For a part of a URL. */
const char *move_escape(struct move *m, const char *text);
/* A string as it is, and any other value as JSON. */
const char *move_json_text(struct move *m, const json_t *value);
/* The value at a path with dots; NULL: there is none. */
json_t *json_at(json_t *value, const char *path);

/* `path` is below /api/v5. Takes `body`, which may be NULL. Any status but 2xx fails. */
json_t *move_request(struct move *m, enum side side, const char *method, const char *path, json_t *body);
json_t *move_get(struct move *m, enum side side, const char *path);
/* A request without a body, for which 404 and 501 are no failures. They give NULL. */
json_t *move_try(struct move *m, enum side side, const char *method, const char *path);
/* The rows of all pages. `fields` lists those to keep, separated by spaces. */
json_t *move_list(struct move *m, enum side side, const char *path, const char *fields);
/* The settings in force when they were first asked for, also those from variables. */
json_t *move_settings(struct move *m, enum side side);

/* Runs `ctl data import` with up to two further words, and prints its report. */
void move_import_file(struct move *m, const char *path, const char *option, const char *value);
/* Writes a file that only this user can read, and returns its path. Once in a run. */
const char *move_write_temporary(struct move *m, struct view bytes);
