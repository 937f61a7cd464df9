/* watch_list.c - see watch_list.h. */
#include "bridge/fleet/gateway/watch_list.h"

#include "bridge/fleet/gateway/installer.h"
#include "bridge/fleet/gateway/survey.h"
#include "bridge/fleet/release.h"
#include "bridge/fleet/service.h"
#include "broker/core/protocol/connection.h"
#include "broker/core/worker.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/text/url.h"
#include "broker/lib/mqtt/topic.h"

enum { PAUSE_MIN_MS = 3000, MESSAGES_MIN = 3 };

/* ---- reasons ---- */

#define CLIPPED(text, max) (int)min_size((text).len, max), (text).len ? (text).p : ""

static void describe_loss(struct fleet_losses *losses, struct fleet_use_key key, const char *cause)
{
    char  *to = losses->first;
    size_t size = sizeof(losses->first);

    if (key.kind == FLEET_USE_LOGIN)
        (void)snprintf(to, size, "the login of client %.*s%s%.*s (%.52s)", CLIPPED(key.client_id, 40),
                       key.name.len ? " as " : " without a user name", CLIPPED(key.name, 40), cause);
    else if (key.kind == FLEET_USE_SUBSCRIBE)
        (void)snprintf(to, size, "the subscription %.*s of client %.*s (%.52s)", CLIPPED(key.name, 64),
                       CLIPPED(key.client_id, 32), cause);
    else
        (void)snprintf(to, size, "%.*s%s%.*s (%.52s)", CLIPPED(key.name, 78), key.client_id.len ? " from client " : "",
                       CLIPPED(key.client_id, 32), cause);
}

void fleet_consent_add(char *list, size_t size, const char *words)
{
    size_t len = strlen(list);

    if (*words)
        (void)snprintf(list + len, size - len, "%s%s", len ? "," : "", words);
}

void fleet_losses_add(struct fleet_losses *losses, struct fleet_use_key key, const char *cause)
{
    bool        is_anonymous = key.kind == FLEET_USE_LOGIN && key.name.len == 0;
    const char *kind = key.kind == FLEET_USE_LOGIN ? "user" : "topic";
    struct view name = is_anonymous ? key.client_id : key.name;
    char        word[sizeof(losses->consent)];

    if (losses->count++ == 0)
        describe_loss(losses, key, cause);
    (void)snprintf(word, sizeof(word), "%s:%.*s", is_anonymous ? "client" : kind, CLIPPED(name, 90));
    if (fleet_consent_names(losses->consent, word))
        return;
    if (strlen(losses->consent) + strlen(word) + 2 > sizeof(losses->consent))
        losses->is_consent_cut = true;
    else
        fleet_consent_add(losses->consent, sizeof(losses->consent), word);
}

bool fleet_losses_are_none(const struct fleet_losses *losses, char reason[static FLEET_REASON_SIZE])
{
    if (losses->count == 0)
        return true;
    return fleet_fail(
        reason,
        "it stops %zu of the logins and topics in use, such as %s; if that is meant, sign it with --closes %s%s",
        losses->count, losses->first, losses->consent, losses->is_consent_cut ? ",..." : "");
}

/* ---- the list ---- */

json_t *fleet_member(json_t *object, const char *key, json_t *(*make_empty)(void))
{
    if (!json_object_get(object, key))
        (void)json_object_set_new(object, key, make_empty());
    return json_object_get(object, key);
}

void fleet_watch_list_add(json_t *list, struct fleet_use_key key, const char *routed)
{
    (void)json_array_append_new(fleet_member(list, "uses", json_array),
                                json_pack("{s:i, s:o, s:o, s:s}", "kind", (int)key.kind, "client", fleet_string(key.client_id, SIZE_MAX),
                                          "name", fleet_string(key.name, SIZE_MAX), "routed", routed));
}

static struct fleet_use_key key_of_use(const json_t *use)
{
    return (struct fleet_use_key){ (enum fleet_use_kind)fleet_number(use, "kind"), view_of(json_text_at(use, "client")),
                                   view_of(json_text_at(use, "name")) };
}

static json_t *describe_client(const struct client_info *client)
{
    char host[INET6_ADDRSTRLEN] = "";

    (void)client_info_peer_host(client, host, sizeof(host));
    return json_pack("{s:o, s:s, s:s}", "user", fleet_string(client_info_shown_name(client), SIZE_MAX), "listener", client->listener, "host", host);
}

void fleet_watch_list_add_reconnect(json_t *list, const struct client_info *client)
{
    (void)json_object_setn_new(fleet_member(list, "reconnects", json_object), client->client_id.p,
                               client->client_id.len, describe_client(client));
}

void fleet_watch_list_start(const json_t *list)
{
    const json_t *uses = json_object_get(list, "uses");

    for (size_t i = 0; i < json_array_size(uses); i++)
        fleet_usage_watch(key_of_use(json_array_get(uses, i)), json_text_at(json_array_get(uses, i), "routed"));
}

/* ---- reconnects ---- */

static void disconnect_listed(struct worker *w, void *reconnects)
{
    LIST_FOREACH(n, &w->connections) {
        struct connection *c = NODE_OWNER(n, struct connection, link);

        if (c->state == CONN_CONNECTED &&
            json_object_getn(reconnects, c->client->client_id.p, c->client->client_id.len))
            connection_close(c, RC_ADMINISTRATIVE_ACTION, "bundle_trial");
    }
}

void fleet_watch_list_disconnect(json_t *list)
{
    fleet_on_each_worker(disconnect_listed, json_object_get(list, "reconnects"));
}

struct roll_call {
    json_t  *missing;
    uint64_t since_ms;
};

/* Some clients choose a new ID for each connection. */
static void strike_off(void *arg, const struct fleet_login_use *login)
{
    const struct roll_call *call = arg;
    struct view             id = login->client->client_id;
    json_t                 *described, *candidate;
    const char             *name;

    if (login->login_ms < call->since_ms || json_object_deln(call->missing, id.p, id.len) == 0 ||
        login->first_ms < call->since_ms || !login->is_connected)
        return;
    described = describe_client(login->client);
    json_object_foreach(call->missing, name, candidate) {
        if (json_equal(candidate, described)) {
            (void)json_object_del(call->missing, name);
            break;
        }
    }
    json_decref(described);
}

static bool is_connected_to_cluster(const char *client_id)
{
    struct buffer path = { 0 };
    json_t       *client;
    bool          is_connected;

    buffer_printf(&path, "/clients/");
    http_escape(view_of(client_id), &path);
    buffer_append(&path, "", 1);
    client = fleet_host()->get(buffer_view(&path).p);
    is_connected = fleet_flag(client, "connected");
    json_decref(client);
    buffer_fini(&path);
    return is_connected;
}

static void find_missing_clients(const json_t *list, uint64_t since_ms, struct fleet_losses *losses)
{
    struct roll_call call = { json_copy(json_object_get(list, "reconnects")), since_ms };
    const char      *id;
    json_t          *client;

    if (call.missing)
        fleet_usage_each_login(strike_off, &call);
    json_object_foreach(call.missing, id, client) {
        if (fleet_is_cluster() && !fleet_flag(client, "has_moved") && is_connected_to_cluster(id))
            (void)json_object_set_new(client, "has_moved", json_true());
        if (fleet_flag(client, "has_moved"))
            continue;
        fleet_losses_add(losses, (struct fleet_use_key){ FLEET_USE_LOGIN, view_of(id), view_of(json_text_at(client, "user")) },
                         "it was disconnected, and has not come back");
    }
    json_decref(call.missing);
}

/* ---- rules ---- */

uint64_t fleet_rule_count(json_t *rule, const json_t *metrics, const char *name)
{
    json_t *base = fleet_member(rule, "base", json_object);

    if (!json_object_get(base, name) || fleet_number(metrics, name) < fleet_number(base, name)) /* a reset */
        fleet_set_number(base, name, fleet_number(metrics, name));
    return fleet_number(metrics, name) - fleet_number(base, name);
}

struct input_search {
    const json_t *filters;
    uint64_t      since_ms;
    bool          is_found;
};

static void look_for_input(void *arg, const struct fleet_use *use)
{
    struct input_search *search = arg;

    for (size_t i = 0; !search->is_found && use->last_ms >= search->since_ms && i < json_array_size(search->filters);
         i++)
        search->is_found = topic_matches(view_of(fleet_item(search->filters, i)), view_of(use->routed));
}

static struct fleet_use_key key_of_result(const json_t *rule, size_t index)
{
    return (struct fleet_use_key){ FLEET_USE_PUBLISH, VIEW(""), view_of(fleet_item(json_object_get(rule, "results"), index)) };
}

/* One result is enough, because the machines behind the others may pause. */
bool fleet_rule_has_result(const json_t *rule, uint64_t since_ms)
{
    for (size_t i = 0; i < json_array_size(json_object_get(rule, "results")); i++) {
        if (fleet_usage_get(key_of_result(rule, i)).last_ms >= since_ms)
            return true;
    }
    return false;
}

/* Whether the rule is silent while its input flows. Where that is only reported, it gets two intervals for a result. */
static bool is_rule_awaited(json_t *rule, bool must_publish, uint64_t since_ms)
{
    uint64_t            now_ms = clock_monotonic_ms(), pause_ms = max_u64(2 * fleet_number(rule, "interval_ms"), PAUSE_MIN_MS);
    struct input_search search = { json_object_get(rule, "inputs"), now_ms - min_u64(now_ms, pause_ms), false };

    if (search.filters && !fleet_rule_has_result(rule, since_ms))
        fleet_usage_each_topic(look_for_input, &search);
    (void)json_object_set_new(rule, "is_silent", json_boolean(search.is_found));
    return search.is_found && (must_publish || now_ms < since_ms + pause_ms);
}

/* A message that has matched may still be in progress, or in a window. So 99 % count as all.
 * A rule with state gives results even if it could read no message, so its successes prove nothing then.
 * Its results before `since_ms` may be windows of the previous statement. */
static bool always_fails(json_t *rule, const json_t *metrics, uint64_t since_ms)
{
    uint64_t matched = fleet_rule_count(rule, metrics, "matched");
    uint64_t exceptions = fleet_rule_count(rule, metrics, "failed.exception");
    bool     all_fail = exceptions > 0 && exceptions >= matched * 99 / 100;
    bool     has_state = fleet_number(metrics, "state.max_bytes") > 0;
    bool     is_early = has_state && clock_monotonic_ms() < since_ms;
    bool     has_worked = !is_early && fleet_rule_count(rule, metrics, "successes") > 0 && !(has_state && all_fail);
    bool     results_fail = !is_early && fleet_rule_count(rule, metrics, "failed_results") > 0;

    (void)json_object_set_new(rule, "is_undecided",
                              json_boolean(!has_worked && (has_state ? matched : exceptions) > 0));
    return !has_worked && ((all_fail && exceptions >= MESSAGES_MIN) || (results_fail && matched >= MESSAGES_MIN));
}

/* False, with the reason, if a rule fails. */
static bool check_rules(const json_t *list, uint64_t since_ms, struct fleet_losses *losses,
                        char reason[static FLEET_REASON_SIZE])
{
    const char *id;
    json_t     *rule, *all_metrics = fleet_host()->rule_metrics();
    char        cause[64];
    bool        all_work = true;

    json_object_foreach(json_object_get(list, "rules"), id, rule) {
        const json_t *metrics = json_object_get(all_metrics, id);
        bool          has_errors = fleet_rule_count(rule, metrics, "errors") > 0;
        bool          must_work = fleet_flag(rule, "must_work") && !fleet_flag(list, "is_proven");
        bool          must_publish = has_errors || fleet_flag(rule, "is_removed");
        bool          is_awaited = is_rule_awaited(rule, must_publish, since_ms);

        if ((must_work && always_fails(rule, metrics, since_ms)) || (is_awaited && has_errors))
            all_work = fleet_fail(reason, "the rule %.64s fails: %s", id, json_text_at(metrics, "reason"));
        (void)snprintf(cause, sizeof(cause), "the rule %.20s no longer publishes it", id);
        for (size_t i = 0; is_awaited && i < json_array_size(json_object_get(rule, "results")); i++)
            fleet_losses_add(losses, key_of_result(rule, i), cause);
    }
    json_decref(all_metrics);
    return all_work;
}

/* ---- all of it ---- */

enum fleet_uses_state fleet_watch_list_check(const json_t *list, uint64_t logins_ms, uint64_t messages_ms,
                                             char reason[static FLEET_REASON_SIZE])
{
    const json_t       *uses = json_object_get(list, "uses");
    struct fleet_losses losses = { .count = 0 };

    for (size_t i = 0; i < json_array_size(uses); i++) {
        struct fleet_use_key key = key_of_use(json_array_get(uses, i));
        const char          *refusal = fleet_usage_get(key).refusal;

        if (refusal)
            fleet_losses_add(&losses, key, refusal);
    }
    if (!fleet_losses_are_none(&losses, reason))
        return FLEET_USES_REFUSED;
    find_missing_clients(list, logins_ms, &losses);
    if (!check_rules(list, messages_ms, &losses, reason) || !fleet_losses_are_none(&losses, reason))
        return FLEET_USES_AWAITED;
    return FLEET_USES_WORK;
}
