/* attempt.c - see attempt.h. */
#include "bridge/fleet/gateway/attempt.h"

enum { TRIALS_MAX = 2 };

const char *fleet_attempt_file(enum fleet_kind kind)
{
    return kind == FLEET_BUNDLE ? "bundle.state" : "update.state";
}

json_t *fleet_attempt_read(const char *data_dir, enum fleet_kind kind)
{
    json_t *attempt = fleet_read_first_line(data_dir, fleet_attempt_file(kind));

    return attempt ? attempt : json_object();
}

bool fleet_attempt_write(const char *data_dir, enum fleet_kind kind, const json_t *attempt)
{
    struct buffer text = { 0 };
    bool          is_written;

    fleet_print(&text, attempt);
    is_written = fleet_write_file(data_dir, fleet_attempt_file(kind), buffer_view(&text));
    buffer_fini(&text);
    return is_written;
}

void fleet_attempt_clear(json_t *attempt)
{
    json_t *active = json_incref(json_object_get(attempt, "active"));

    (void)json_object_clear(attempt);
    (void)json_object_set_new(attempt, "active", active);
}

void fleet_attempt_fail(json_t *attempt, const char *reason, bool may_be_chance)
{
    fleet_set_text(attempt, "state", "rolled_back");
    fleet_set_text(attempt, "reason", reason);
    (void)json_object_set_new(attempt, "may_retry",
                              json_boolean(may_be_chance && fleet_number(attempt, "count") < TRIALS_MAX));
    (void)json_object_del(attempt, "pid");
    (void)json_object_del(attempt, "watch_list");
}

bool fleet_attempt_has_failed(const json_t *attempt)
{
    return fleet_text_is(attempt, "state", "rolled_back") || fleet_text_is(attempt, "state", "refused");
}
