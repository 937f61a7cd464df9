/* impact.c - see impact.h. */
#include "bridge/fleet/gateway/impact.h"

#include "bridge/fleet/gateway/findings.h"
#include "bridge/fleet/gateway/kept_password.h"
#include "bridge/fleet/gateway/survey.h"
#include "bridge/fleet/gateway/watch_list.h"
#include "bridge/fleet/release.h"
#include "bridge/fleet/service.h"
#include "bridge/sql/sql.h"
#include "broker/core/broker.h"
#include "broker/core/protocol/topic_prefix.h"
#include "broker/core/routing/message_limits.h"
#include "broker/core/worker.h"
#include "broker/lib/base/awaited.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"
#include "broker/lib/mqtt/topic.h"

enum { STEADY_PARTS = 4 }; /* a steady topic has a message in each such share of the trial period */

enum direction { UP, DOWN };

struct comparison {
    const struct fleet_change *change;
    struct fleet_survey        survey;
    json_t                    *changed_keys, *watch_list;
    bool                       asks_rules; /* false once a server of theirs has failed, which may take a timeout each time */
    bool                       may_refuse_messages;
    enum fleet_impact          impact;
    struct fleet_losses        losses;
};

static bool is_update(const struct fleet_change *change)
{
    return change->before == change->after;
}

static void add_loss(struct comparison *c, enum fleet_impact impact, struct fleet_use_key key, const char *cause)
{
    c->impact = impact > c->impact ? impact : c->impact;
    fleet_losses_add(&c->losses, key, cause);
}

/* `client` is NULL for a topic of a link, a rule or a device. */
static struct fleet_use_key key_of(enum fleet_use_kind kind, const struct fleet_client *client, const json_t *use)
{
    return (struct fleet_use_key){ kind, client ? client->info->client_id : VIEW(""),
                                   view_of(json_text_at(use, json_object_get(use, "name") ? "name" : "routed")) };
}

static bool has_consent_for(const struct comparison *c, const char *kind, struct view name)
{
    char word[300];

    (void)snprintf(word, sizeof(word), "%s:%.*s", kind, (int)min_size(name.len, 256), name.len ? name.p : "");
    return fleet_consent_names(c->change->closes, word);
}

/* ---- what has changed ---- */

static void note_changed_key(void *keys, const char *key, UNUSED const char *before, UNUSED const char *after,
                             UNUSED enum conf_applies applies)
{
    (void)json_array_append_new(keys, json_string(key));
}

/* Whether a key has changed that begins with `section` and one of the `names`, which spaces separate. */
static bool has_changed(const struct comparison *c, const char *section, const char *names)
{
    for (size_t i = 0; i < json_array_size(c->changed_keys); i++) {
        const char *key = fleet_item(c->changed_keys, i), *name = names;

        if (!view_starts_with(view_of(key), view_of(section)))
            continue;
        for (size_t len; *name; name += len + (name[len] == ' ')) {
            len = strcspn(name, " ");
            if (strncmp(key + strlen(section), name, len) == 0)
                return true;
        }
    }
    return false;
}

static bool has_listener_changed(const struct comparison *c, const struct conf_listener *l, const char *names)
{
    char key[300], section[302];

    conf_listener_key(l, key, sizeof(key));
    (void)snprintf(section, sizeof(section), "%s.", key);
    return has_changed(c, section, names);
}

static const struct conf_listener *listener_of(const struct conf *conf, const struct fleet_client *client)
{
    enum conf_listener_type     type;
    const char                 *name;
    const struct conf_listener *l =
        conf_listener_parse(client->info->listener, &type, &name) ? conf_listener_find(conf, type, name) : NULL;

    return l && l->enable ? l : NULL;
}

static const struct conf_mqtt *limits_of(const struct conf *conf, const struct fleet_client *client)
{
    return &conf_zone_find(conf, client->info->zone)->mqtt;
}

/* ---- links ---- */

/* Whether a filter of a link has a topic in common with each of the two. */
static bool is_carried(const struct conf *conf, enum direction direction, const char *filter, const char *other)
{
    for (size_t i = 0; i < conf->federation.links_count; i++) {
        const struct conf_federation_link  *link = &conf->federation.links[i];
        const struct conf_federation_topic *topics = direction == UP ? link->up : link->down;

        for (size_t k = 0; k < (direction == UP ? link->up_count : link->down_count); k++) {
            if (topic_filters_overlap(view_of(topics[k].topic), view_of(filter)) &&
                topic_filters_overlap(view_of(topics[k].topic), view_of(other)))
                return true;
        }
    }
    return false;
}

static bool goes_up(const struct comparison *c, const json_t *topic)
{
    return fleet_number(topic, "origin") != ORIGIN_LINK &&
           is_carried(c->change->before, UP, json_text_at(topic, "routed"), "#");
}

static bool may_close_topic(const struct comparison *c, const json_t *topic)
{
    return fleet_consent_covers(c->change->closes, json_text_at(topic, "name")) ||
           (goes_up(c, topic) && fleet_consent_names(c->change->closes, "readings"));
}

static void compare_link_topic(struct comparison *c, const struct fleet_client *client, const json_t *topic)
{
    enum direction direction = fleet_number(topic, "origin") == ORIGIN_LINK ? DOWN : UP;
    const char    *routed = json_text_at(topic, "routed");

    if (is_carried(c->change->before, direction, routed, "#") && !is_carried(c->change->after, direction, routed, "#"))
        add_loss(c, FLEET_CUTS_LINK_TOPICS, key_of(FLEET_USE_PUBLISH, client, topic),
                 direction == UP ? "no `up` filter selects it" : "no `down` filter selects it");
}

/* Commands are rare, so a subscriber shows that they are in use. */
static void compare_link_subscription(struct comparison *c, const json_t *subscription)
{
    const struct conf *before = c->change->before;
    const char        *filter = json_text_at(subscription, "routed");

    for (size_t i = 0; i < before->federation.links_count; i++) {
        for (size_t k = 0; k < before->federation.links[i].down_count; k++) {
            const char *down = before->federation.links[i].down[k].topic;
            const char *narrower = topic_filter_covers(view_of(down), view_of(filter)) ? filter : down;

            if (topic_filters_overlap(view_of(down), view_of(filter)) &&
                !is_carried(c->change->after, DOWN, filter, down) && !fleet_consent_covers(c->change->closes, narrower))
                add_loss(c, FLEET_CUTS_LINK_TOPICS,
                         (struct fleet_use_key){ FLEET_USE_PUBLISH, VIEW(""), view_of(narrower) },
                         "it has a subscriber, and no `down` filter selects it");
        }
    }
}

/* ---- access rules ---- */

struct access_request {
    struct acl_policy  *rules; /* NULL: those in force */
    struct client_info *client;
    struct auth_access  access;
    enum auth_review    answer;
    struct awaited      done;
};

static void take_answer(void *arg, enum auth_review answer)
{
    struct access_request *r = arg;

    r->answer = answer;
    (void)awaited_answer(&r->done);
}

static void ask_on_worker(struct worker *w, void *arg)
{
    struct access_request *r = arg;
    struct auth_question  *question;
    enum auth_review       answer;

    r->access.now_ms = w->now_ms;
    r->access.home = &w->mailbox;
    answer = r->rules ? auth_dry_review(r->rules, r->client, &r->access, take_answer, r, &question)
                      : auth_review(r->client, &r->access, take_answer, r, &question);
    if (answer != REVIEW_ASKING)
        take_answer(r, answer);
}

static enum auth_review ask_rules(struct comparison *c, struct acl_policy *rules, struct client_info *client,
                                  struct auth_access access)
{
    struct access_request r = { .rules = rules, .client = client, .access = access };

    awaited_init(&r.done, "access rules");
    worker_call(fed.broker->workers[0], ask_on_worker, &r);
    awaited_wait(&r.done);
    c->asks_rules &= r.answer != REVIEW_SOURCE_FAILED && !atomic_load(fleet_is_stopping());
    return r.answer;
}

static bool is_within_limits(const struct conf_mqtt *limits, const struct auth_access *a, uint64_t payload_bytes)
{
    /* The packet is at least one byte longer than its topic and payload. */
    struct message_facts facts = { a->topic.len + payload_bytes + 1, a->topic, (uint8_t)a->qos, a->retain };

    if (a->action != AUTH_SUBSCRIBE)
        return message_limits_check(limits, facts).code == RC_SUCCESS;
    return topic_levels(a->topic) <= limits->max_topic_levels &&
           (limits->wildcard_subscription || !topic_has_wildcard(a->topic));
}

/* Returns why only the new settings refuse it; NULL if they do not. */
static const char *new_refusal(struct comparison *c, const struct fleet_client *client, struct fleet_use_key key,
                               const json_t *use)
{
    struct auth_access access = { .action = key.kind == FLEET_USE_PUBLISH ? AUTH_PUBLISH : AUTH_SUBSCRIBE,
                                  .topic = topic_to_authorize(c->change->before, key.name),
                                  .qos = (uint8_t)fleet_number(use, "qos"),
                                  .retain = fleet_flag(use, "retain") };
    enum auth_review   answer;

    if (is_within_limits(limits_of(c->change->before, client), &access, fleet_number(use, "payload_bytes")) &&
        !is_within_limits(limits_of(c->change->after, client), &access, fleet_number(use, "payload_bytes")))
        return "a limit of `mqtt` refuses it";
    if (!c->asks_rules || client->info->is_partial)
        return NULL;
    answer = ask_rules(c, c->change->rules, client->info, access);
    if (answer == REVIEW_ALLOWED || ask_rules(c, NULL, client->info, access) != REVIEW_ALLOWED)
        return NULL;
    return answer == REVIEW_SOURCE_FAILED ? "the server of the access rules does not answer"
                                          : "the access rules deny it";
}

/* ---- devices ---- */

static const char *text_of(const struct conf_value *device, const char *path)
{
    const struct conf_value *value = conf_value_at(device, path);

    return value && conf_value_is_scalar(value) ? value->text : "";
}

static bool have_same_address(const struct conf_value *a, const struct conf_value *b)
{
    static const char *const paths[] = { "endpoint", "tcp", "rtu.device" };

    for (size_t i = 0; i < ARRAY_LEN(paths); i++) {
        if (*text_of(a, paths[i]) && strcmp(text_of(a, paths[i]), text_of(b, paths[i])) == 0)
            return true;
    }
    return false;
}

static uint32_t count_devices(const struct conf *conf)
{
    return conf->devices && conf->devices->type == CONF_V_OBJECT ? conf->devices->count : 0;
}

/* A change can be why a device fails if it changes the program, the device, or another one at the same address. */
static void watch_changed_devices(const struct comparison *c, json_t *running)
{
    const struct conf_value *before = c->change->before->devices, *after = c->change->after->devices;
    json_t                  *changed = fleet_member(c->watch_list, "changed_devices", json_object);

    for (uint32_t i = 0; i < count_devices(c->change->after); i++) {
        if (!conf_value_is_same(conf_value_get(before, view_of(after->keys[i])), after->items[i]))
            (void)json_object_set_new(changed, after->keys[i], json_true());
    }
    for (size_t k = json_array_size(running); !is_update(c->change) && k-- > 0;) {
        struct view              name = json_view_at(json_array_get(running, k), "name");
        const struct conf_value *device = conf_value_get(after, name);
        bool                     is_concerned = !conf_value_is_same(conf_value_get(before, name), device);

        for (uint32_t i = 0; i < count_devices(c->change->after); i++)
            is_concerned |= json_object_get(changed, after->keys[i]) && have_same_address(after->items[i], device);
        if (!is_concerned)
            (void)json_array_remove(running, k);
    }
}

/* The device with the longest topic above this one; NULL if there is none. */
static const char *device_of_topic(const struct conf *conf, const char *topic)
{
    const char *name = NULL;
    size_t      longest = 0;

    for (uint32_t i = 0; i < count_devices(conf); i++) {
        const char *base = text_of(conf->devices->items[i], "topic");
        size_t      len = strlen(base);

        if (len > longest && strncmp(topic, base, len) == 0 && (topic[len] == '/' || topic[len] == '\0')) {
            name = conf->devices->keys[i];
            longest = len;
        }
    }
    return name;
}

static bool has_other_topics(const struct conf_value *before, const struct conf_value *after)
{
    bool was_batched = strcmp(text_of(before, "batch"), "true") == 0,
         is_batched = strcmp(text_of(after, "batch"), "true") == 0;

    return was_batched != is_batched || strcmp(text_of(before, "topic"), text_of(after, "topic")) != 0;
}

/* False: the topic needs no further look. The trial itself judges a device that is removed. */
static bool compare_device_topic(struct comparison *c, const json_t *topic)
{
    const char              *name = device_of_topic(c->change->before, json_text_at(topic, "routed"));
    const struct conf_value *after = name ? conf_value_get(c->change->after->devices, view_of(name)) : NULL;

    if (!after || has_consent_for(c, "device", view_of(name)))
        return false;
    if (!has_other_topics(conf_value_get(c->change->before->devices, view_of(name)), after))
        return true;
    add_loss(c, FLEET_REFUSES_USES, key_of(FLEET_USE_PUBLISH, NULL, topic), "its device publishes on other topics");
    return false;
}

static bool is_writer(const struct conf *conf, const char *device, struct view sender)
{
    const struct conf_value *writers = conf_value_get(conf_value_get(conf->devices, view_of(device)), VIEW("writers"));

    for (uint32_t i = 0; writers && writers->type == CONF_V_ARRAY && i < writers->count; i++) {
        if (conf_value_is_scalar(writers->items[i]) && view_eq_str(sender, writers->items[i]->text))
            return true;
    }
    return writers && conf_value_is_scalar(writers) && view_eq_str(sender, writers->text);
}

/* What a writer publishes below a device's topic is a command. `client` is NULL for the managed link. */
static void compare_command(struct comparison *c, const struct fleet_client *client, const json_t *topic)
{
    const char *device = device_of_topic(c->change->before, json_text_at(topic, "routed"));
    char        link[80];
    struct view sender;

    (void)snprintf(link, sizeof(link), "link:%.64s", c->change->before->federation.gateway.link);
    sender = client ? client->info->username : view_of(link);
    if (device && is_writer(c->change->before, device, sender) && !is_writer(c->change->after, device, sender) &&
        !has_consent_for(c, "device", view_of(device)))
        add_loss(c, FLEET_REFUSES_USES, key_of(FLEET_USE_PUBLISH, client, topic),
                 "its sender is no longer in `writers`");
}

/* ---- clients ---- */

static enum auth_review login_under(const struct conf *conf, const struct fleet_client *client)
{
    const struct conf_listener *l = listener_of(conf, client);
    struct view                 password;
    char room[KEPT_PASSWORD_MAX];
    bool is_known;
    enum auth_review review;

    if (!l || client->info->client_id.len > limits_of(conf, client)->max_clientid_len)
        return REVIEW_DENIED;
    is_known =
        buffer_len(&client->password) > 0 && kept_password_decrypt(buffer_view(&client->password), room, &password);
    review = auth_dry_login(conf, l, client->info, is_known ? &password : NULL);
    explicit_bzero(room, sizeof(room));
    return review;
}

enum user_change { USER_UNCHANGED, USER_ENTRY_CHANGED, USER_AUTHENTICATOR_CHANGED };

static enum user_change change_of_user(const struct comparison *c, const struct fleet_client *client)
{
    const struct conf_listener *l = listener_of(c->change->after, client),
                               *old = listener_of(c->change->before, client);
    struct buffer               before = { 0 }, after = { 0 };
    enum user_change            change = USER_ENTRY_CHANGED;

    if (!has_listener_changed(c, l, "authentication enable_authn") &&
        (l->authentication_count > 0 || !has_changed(c, "", "authentication.")))
        return USER_UNCHANGED;
    if (!auth_dry_user_entry(c->change->after, l, client->info->username, &after))
        change = USER_AUTHENTICATOR_CHANGED;
    else if (old && auth_dry_user_entry(c->change->before, old, client->info->username, &before) &&
             view_eq(buffer_view(&before), buffer_view(&after)))
        change = USER_UNCHANGED;
    buffer_fini(&before);
    buffer_fini(&after);
    return change;
}

/* Whether both have this placeholder of client_info_lookup(), with one value. */
static bool have_in_common(const struct client_info *a, const struct client_info *b, const char *name)
{
    char        texts[2][64];
    struct view values[2];

    return client_info_lookup(a, view_of(name), texts[0], sizeof(texts[0]), &values[0]) &&
           client_info_lookup(b, view_of(name), texts[1], sizeof(texts[1]), &values[1]) &&
           view_eq(values[0], values[1]);
}

/* Whether a lowered limit has no room for the client beside the connected ones that share `name` and `other` with it. */
static bool is_crowded_out(const struct comparison *c, const struct fleet_client *client, uint32_t before,
                           uint32_t after, const char *name, const char *other)
{
    size_t count = 0;

    for (size_t i = 0; after < before && i < c->survey.client_count; i++) {
        const struct fleet_client *peer = &c->survey.clients[i];

        count += (peer->is_connected || peer == client) && have_in_common(client->info, peer->info, name) &&
                 have_in_common(client->info, peer->info, other);
    }
    return count > after;
}

static uint32_t previous_quota(const struct conf *before, const struct conf_quota *quota)
{
    uint32_t limit = CONF_INFINITY_U32;

    for (size_t i = 0; i < before->quotas_count; i++) {
        if (strcmp(before->quotas[i].by, quota->by) == 0)
            limit = min_u32(limit, before->quotas[i].max_connections);
    }
    return limit;
}

/* These limits leave a connected client alone, and strike at its next connection. NULL: none does. */
static const char *exceeded_limit(const struct comparison *c, const struct fleet_client *client)
{
    const struct conf          *before = c->change->before, *after = c->change->after;
    const struct conf_listener *old = listener_of(before, client), *l = listener_of(after, client);
    uint32_t                    max_subscriptions = limits_of(after, client)->max_subscriptions;

    if (old && is_crowded_out(c, client, old->max_connections, l->max_connections, "listener", "listener"))
        return "max_connections has no room for it";
    if (old && is_crowded_out(c, client, old->max_connections_per_address, l->max_connections_per_address, "listener",
                              "peerhost"))
        return "max_connections_per_address has no room for it";
    for (size_t i = 0; i < after->quotas_count; i++) {
        const struct conf_quota *quota = &after->quotas[i];

        if (is_crowded_out(c, client, previous_quota(before, quota), quota->max_connections, quota->by, quota->by))
            return "a quota has no room for it";
    }
    if (max_subscriptions < limits_of(before, client)->max_subscriptions &&
        json_array_size(client->subscriptions) > max_subscriptions)
        return "it has more than max_subscriptions";
    return NULL;
}

/* REVIEW_UNKNOWN: only a new connection can tell. */
static enum auth_review predict_login(const struct comparison *c, const struct fleet_client *client)
{
    const struct conf_listener *l = listener_of(c->change->after, client);
    bool has_other_users = change_of_user(c, client) != USER_UNCHANGED;
    bool has_other_handshake =
        has_listener_changed(
            c, l,
            "ssl_options access_rules proxy_protocol mountpoint zone websocket.mqtt_path websocket.check_origin") ||
        ((l->type == CONF_SSL || l->type == CONF_WSS) && has_changed(c, "", "psk_authentication crl_cache.files")) ||
        has_changed(c, "mqtt.",
                    "peer_cert_as use_username_as clientid_override username_override client_attrs_init strict_mode");
    bool is_too_long = client->info->client_id.len > limits_of(c->change->after, client)->max_clientid_len;
    enum auth_review answer = has_other_users || is_too_long ? login_under(c->change->after, client) : REVIEW_ALLOWED;
    bool may_lose_rights = has_other_users && (client->info->superuser || client->info->is_partial);

    return answer == REVIEW_ALLOWED && (has_other_handshake || may_lose_rights) ? REVIEW_UNKNOWN : answer;
}

/* False: the client is locked out, by this change or an earlier one. */
static bool compare_login(struct comparison *c, const struct fleet_client *client)
{
    struct fleet_use_key key = { FLEET_USE_LOGIN, client->info->client_id, client_info_shown_name(client->info) };
    enum auth_review     answer = predict_login(c, client);
    const char          *cause = exceeded_limit(c, client);
    bool                 is_untestable = answer == REVIEW_UNKNOWN && !client->is_connected;

    if (!cause && answer == REVIEW_ALLOWED && !is_update(c->change))
        return true;
    if (login_under(c->change->before, client) == REVIEW_DENIED)
        return false;
    if (answer == REVIEW_DENIED)
        cause = "it would be refused at its next connection";
    else if (is_untestable && buffer_len(&client->password) == 0 && change_of_user(c, client) == USER_ENTRY_CHANGED)
        cause = "it is away, and its password may have changed";
    if (cause) {
        add_loss(c, FLEET_REFUSES_USES, key, cause);
        return false;
    }
    c->survey.is_partial |= is_untestable;
    if (client->is_connected)
        fleet_watch_list_add(c->watch_list, key, "");
    if (client->is_connected && answer == REVIEW_UNKNOWN)
        fleet_watch_list_add_reconnect(c->watch_list, client->info);
    return true;
}

/* A listener is closed or moved only with consent. */
static bool may_close_client(const struct comparison *c, const struct fleet_client *client)
{
    const struct conf_listener *l = listener_of(c->change->after, client);

    return !l || has_listener_changed(c, l, "bind") || fleet_consent_names(c->change->closes, "clients") ||
           has_consent_for(c, "client", client->info->client_id) || has_consent_for(c, "user", client->info->username);
}

static bool is_steady(const struct comparison *c, const json_t *topic)
{
    uint64_t limit_ms = c->change->before->federation.gateway.trial_period / STEADY_PARTS;

    return fleet_number(topic, "interval_ms") > 0 && fleet_number(topic, "age_ms") <= limit_ms;
}

static void watch_use(struct comparison *c, struct fleet_use_key key, const json_t *use)
{
    if (!c->may_refuse_messages)
        return;
    if (!fleet_flag(use, "is_erratic"))
        fleet_watch_list_add(c->watch_list, key, json_text_at(use, "routed"));
    if (is_steady(c, use))
        (void)json_object_set_new(c->watch_list, "has_traffic", json_true());
}

static void compare_access(struct comparison *c, const struct fleet_client *client, enum fleet_use_kind kind,
                           const json_t *use)
{
    struct fleet_use_key key = key_of(kind, client, use);
    const char          *cause = new_refusal(c, client, key, use);

    if (cause)
        add_loss(c, FLEET_REFUSES_USES, key, cause);
    else
        watch_use(c, key, use);
}

static void compare_client(struct comparison *c, const struct fleet_client *client)
{
    const json_t *topic, *subscription;
    size_t        i;

    if (may_close_client(c, client) || !compare_login(c, client))
        return;
    json_array_foreach(client->topics, i, topic) {
        if (may_close_topic(c, topic))
            continue;
        compare_link_topic(c, client, topic);
        compare_command(c, client, topic);
        compare_access(c, client, FLEET_USE_PUBLISH, topic);
    }
    json_array_foreach(client->subscriptions, i, subscription) {
        compare_link_subscription(c, subscription);
        if (json_object_get(subscription, "name") &&
            !fleet_consent_covers(c->change->closes, json_text_at(subscription, "name")))
            compare_access(c, client, FLEET_USE_SUBSCRIBE, subscription);
    }
}

/* ---- rules ---- */

static const struct conf_rule *find_rule(const struct conf *conf, const char *id)
{
    for (size_t i = 0; i < conf->rule_engine.rules_count; i++) {
        if (conf->rule_engine.rules[i].enable && strcmp(conf->rule_engine.rules[i].id, id) == 0)
            return &conf->rule_engine.rules[i];
    }
    return NULL;
}

static json_t *inputs_of(const struct conf_rule *rule)
{
    json_t     *filters = json_array();
    struct sql *sql;
    char        error[100];

    if (sql_parse(view_of(rule->sql), error, sizeof(error), &sql) != ST_OK)
        return filters;
    for (size_t i = 0; i < sql_from_count(sql); i++)
        (void)json_array_append_new(filters, fleet_string(sql_from(sql, i), SIZE_MAX));
    sql_free(sql);
    return filters;
}

/* A rule may fail if it did so before. A revert and the first bundles of a closed gateway come with "*". */
static void watch_edited_rules(const struct fleet_change *change, json_t *rules)
{
    json_t  *metrics = fleet_host()->rule_metrics();
    uint64_t since_ms = clock_unix_ms() - change->before->federation.gateway.trial_period;

    for (size_t i = 0; i < change->after->rule_engine.rules_count; i++) {
        const struct conf_rule *rule = &change->after->rule_engine.rules[i], *old = find_rule(change->before, rule->id);
        bool is_same = old && strcmp(old->sql, rule->sql) == 0 && conf_value_is_same(old->actions, rule->actions);
        bool may_fail = fleet_rule_has_failed_since(json_object_get(metrics, rule->id), since_ms) ||
                        fleet_consent_names(change->closes, "*");

        if (rule->enable && !is_same)
            (void)json_object_set_new(rules, rule->id, json_pack("{s:b, s:b}", "is_edited", true, "must_work", !may_fail));
    }
    json_decref(metrics);
}

static void watch_rule_if_changed(struct comparison *c, const json_t *topic)
{
    const struct conf_rule *before = find_rule(c->change->before, json_text_at(topic, "rule"));
    const struct conf_rule *after = find_rule(c->change->after, json_text_at(topic, "rule"));
    uint64_t                interval_ms = fleet_number(topic, "interval_ms");

    if (!before || !is_steady(c, topic) ||
        interval_ms > c->change->before->federation.gateway.trial_period / STEADY_PARTS)
        return;
    if (!after || json_object_get(json_object_get(c->watch_list, "rules"), before->id) ||
        has_changed(c, "rule_engine.", "lookup_tables") || is_update(c->change)) {
        json_t *rule = fleet_member(json_object_get(c->watch_list, "rules"), before->id, json_object);

        (void)json_object_update_new(rule, json_pack("{s:o, s:b}", "inputs", inputs_of(before), "is_removed", !after));
        (void)json_array_append(fleet_member(rule, "results", json_array), json_object_get(topic, "name"));
        fleet_set_number(rule, "interval_ms", max_u64(interval_ms, fleet_number(rule, "interval_ms")));
    }
}

/* ---- all of it ---- */

static bool has_subscriber(const struct fleet_survey *s, const char *topic)
{
    for (size_t i = 0; i < s->client_count; i++) {
        for (size_t k = 0; k < json_array_size(s->clients[i].subscriptions); k++) {
            if (topic_matches(view_of(json_text_at(json_array_get(s->clients[i].subscriptions, k), "routed")),
                              view_of(topic)))
                return true;
        }
    }
    return false;
}

static void compare_topic_without_client(struct comparison *c, const json_t *topic)
{
    uint64_t origin = fleet_number(topic, "origin");
    bool     has_receiver =
        origin == ORIGIN_LINK || goes_up(c, topic) || has_subscriber(&c->survey, json_text_at(topic, "routed"));

    if (!has_receiver || may_close_topic(c, topic) || (origin == ORIGIN_DEVICE && !compare_device_topic(c, topic)))
        return;
    compare_link_topic(c, NULL, topic);
    watch_use(c, key_of(FLEET_USE_PUBLISH, NULL, topic), topic);
    if (origin == ORIGIN_LINK)
        compare_command(c, NULL, topic);
    if (origin == ORIGIN_RULE)
        watch_rule_if_changed(c, topic);
}

enum fleet_impact fleet_impact_of(const struct fleet_change *change, json_t *plant,
                                  char reason[static FLEET_REASON_SIZE])
{
    json_t           *watch_list = fleet_member(plant, "watch_list", json_object);
    struct comparison c = { .change = change, .changed_keys = json_array(), .watch_list = watch_list };

    assert((change->rules == NULL) == (change->before == change->after));
    (void)conf_diff(change->before, change->after, note_changed_key, c.changed_keys);
    c.asks_rules = has_changed(&c, "", "authorization profile");
    c.may_refuse_messages =
        is_update(change) || has_changed(&c, "",
                                         "authentication authorization devices exhook listeners message_ "
                                         "mqtt profile rewrite rule_engine schema_ topic_ zones");
    watch_edited_rules(change, fleet_member(watch_list, "rules", json_object));
    watch_changed_devices(&c, json_object_get(plant, "devices"));
    fleet_survey_init(&c.survey);
    for (size_t i = 0; i < c.survey.client_count && !atomic_load(fleet_is_stopping()); i++)
        compare_client(&c, &c.survey.clients[i]);
    for (size_t i = 0; i < json_array_size(c.survey.topics); i++)
        compare_topic_without_client(&c, json_array_get(c.survey.topics, i));
    if (c.survey.is_partial)
        log_warn(NULL, "federation_trial_incomplete clients=%zu", c.survey.client_count);
    (void)fleet_losses_are_none(&c.losses, reason);
    fleet_survey_fini(&c.survey);
    json_decref(c.changed_keys);
    return c.impact;
}
