/* trial.c - see trial.h. */
#include "bridge/fleet/gateway/trial.h"

#include "bridge/fleet/release.h"

enum {
    SETTLE_MIN_MS = 3000, /* the list of devices is renewed every second */
    SETTLE_MAX_MS = 30000,
    SETTLE_PARTS = 10,
    DEVICE_PARTS = 5,     /* a device that has failed for this share of the period ends the trial */
};

enum device_result { DEVICE_WORKS, DEVICE_IS_STARTING, DEVICE_HAS_FAILED };

uint64_t fleet_trial_settle_ms(uint64_t period_ms)
{
    return min_u64(min_u64(max_u64(period_ms / SETTLE_PARTS, SETTLE_MIN_MS), SETTLE_MAX_MS), period_ms / 2);
}

bool fleet_listeners_are_kept(json_t *before, json_t *after, const char *closes, char reason[static FLEET_REASON_SIZE])
{
    const char *id;
    json_t     *is_open;

    json_object_foreach(after, id, is_open) {
        if (json_is_false(is_open) && !json_is_false(json_object_get(before, id)))
            return fleet_fail(
                reason, "the listener %.100s cannot be opened; `ctl sites log` has its address and the cause", id);
    }
    json_object_foreach(before, id, is_open) {
        if (json_is_true(is_open) && !json_object_get(after, id) && !fleet_consent_names(closes, id))
            return fleet_fail(reason, "it closes the listener %.100s; if that is meant, sign it with --closes %.100s",
                              id, id);
    }
    return true;
}

static const json_t *find_device(const json_t *devices, const char *name)
{
    for (size_t i = 0; i < json_array_size(devices); i++) {
        if (fleet_text_is(json_array_get(devices, i), "name", name))
            return json_array_get(devices, i);
    }
    return NULL;
}

/* "*" lets a device be removed or disabled, but not fail. */
static enum device_result judge_device(const struct fleet_trial *t, const json_t *before,
                                       char reason[static FLEET_REASON_SIZE])
{
    const char   *name = json_text_at(before, "name");
    const json_t *now = find_device(json_object_get(t->now, "devices"), name);
    bool          is_ended = !now || fleet_text_is(now, "reason", "disabled");
    char          word[80];

    (void)snprintf(word, sizeof(word), "device:%.64s", name);
    if (!fleet_text_is(before, "state", "online") ||
        (fleet_consent_names(t->closes, word) && (is_ended || !strchr(t->closes, '*'))))
        return DEVICE_WORKS;
    if (is_ended)
        (void)fleet_fail(reason, "it %s the device %.64s; if that is meant, sign it with --closes %s",
                         now ? "disables" : "removes", name, word);
    else if (!fleet_text_is(now, "state", "online"))
        (void)fleet_fail(reason, "the device %.64s was online, and is %.16s with it%s%.160s", name,
                         json_text_at(now, "state"), *json_text_at(now, "reason") ? ": " : "",
                         json_text_at(now, "reason"));
    else if (fleet_number(now, "bad_tags") > fleet_number(before, "bad_tags"))
        (void)fleet_fail(reason,
                         "the device %.64s has more bad tags with it; if that is meant, sign it with --closes %s", name,
                         word);
    else
        return DEVICE_WORKS;
    return fleet_text_is(now, "state", "connecting") ? DEVICE_IS_STARTING : DEVICE_HAS_FAILED;
}

enum fleet_verdict fleet_trial_judge(const struct fleet_trial *t, char reason[static FLEET_REASON_SIZE])
{
    const json_t      *watch_list = json_object_get(t->before, "watch_list");
    const json_t      *concerned = json_object_get(t->before, "devices");
    bool               has_plant = fleet_flag(watch_list, "has_traffic") || json_object_get(watch_list, "reconnects") ||
                     json_array_size(concerned) > 0;
    bool               is_over = t->elapsed_ms >= t->period_ms;
    enum device_result devices = DEVICE_WORKS; /* the worst of them */

    if (!fleet_listeners_are_kept(json_object_get(t->before, "listeners"), json_object_get(t->now, "listeners"),
                                  t->closes, reason))
        return FLEET_FAILED;
    if (t->link == FLEET_LINK_REFUSED) {
        (void)fleet_fail(reason, "the cloud does not accept the link with it: %s", t->link_problem);
        return FLEET_FAILED;
    }
    if (t->uses == FLEET_USES_REFUSED || (t->uses == FLEET_USES_AWAITED && is_over)) {
        (void)fleet_fail(reason, "%s", t->uses_problem);
        return FLEET_FAILED;
    }
    if (has_plant && t->elapsed_ms < fleet_trial_settle_ms(t->period_ms))
        return FLEET_UNDECIDED;
    for (size_t i = 0; i < json_array_size(concerned) && devices != DEVICE_HAS_FAILED; i++)
        devices = (enum device_result)max_u32(devices, judge_device(t, json_array_get(concerned, i), reason));
    if (devices != DEVICE_WORKS)
        return is_over || (devices == DEVICE_HAS_FAILED && t->elapsed_ms >= t->period_ms / DEVICE_PARTS)
                   ? FLEET_FAILED
                   : FLEET_UNDECIDED;
    if (t->uses == FLEET_USES_AWAITED)
        return FLEET_UNDECIDED;
    if (t->link == FLEET_LINK_UP)
        return FLEET_PASSED;
    (void)fleet_fail(reason, "no new connection to the cloud within the trial period: %s", t->link_problem);
    return is_over ? FLEET_FAILED_MAYBE_BY_CHANCE : FLEET_UNDECIDED;
}
