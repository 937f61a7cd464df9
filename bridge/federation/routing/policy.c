/* policy.c - see policy.h. */
#include "bridge/federation/routing/policy.h"

#include <stdlib.h>

#include "bridge/fleet/cloud/record.h"
#include "bridge/fleet/message.h"
#include "broker/core/broker.h"
#include "broker/core/node/edge_disk.h"
#include "broker/lib/base/base64.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/expr/json_text.h"

enum {
    BATCH_MAX = 256 * KIB,
    SITE_QUEUE_BYTES = 1024 * MIB, /* on a short disk: sites share it, and one that is gone must not stop the others */
};

const char *fed_standing_name(enum fed_standing standing)
{
    static const char *const names[] = { [FED_ACTIVE] = "active",
                                         [FED_INVITED] = "invited",
                                         [FED_SUSPENDED] = "suspended",
                                         [FED_RETIRED] = "retired",
                                         [FED_REMOVED] = "removed" };

    return names[standing];
}

/* The lanes only have to know whether old messages are dropped. */
static void set_lane_limits(struct fed_policy *p, enum fed_role role, bool refuses_by_default, enum lane lane,
                            const struct conf_federation_queue *q)
{
    static const enum lane_overflow overflows[] = { [CONF_FEDERATION_AUTO] = LANE_REJECT_NEW,
                                                    [CONF_FEDERATION_ISOLATE] = LANE_REJECT_NEW,
                                                    [CONF_FEDERATION_REJECT_NEW] = LANE_REJECT_NEW,
                                                    [CONF_FEDERATION_DROP_OLDEST] = LANE_DROP_OLDEST,
                                                    [CONF_FEDERATION_LATEST_PER_TOPIC] = LANE_LATEST_PER_TOPIC };
    uint64_t                        automatic = role == FED_LINK ? UINT64_MAX : SITE_QUEUE_BYTES;

    p->limits[lane] = (struct lane_limits){ q->max_bytes ? q->max_bytes : automatic, q->max_age, overflows[q->overflow] };
    p->always_refuses[lane] =
        q->overflow == CONF_FEDERATION_REJECT_NEW || (q->overflow == CONF_FEDERATION_AUTO && refuses_by_default);
    p->uses_free_disk[lane] = q->max_bytes == 0 && role == FED_LINK;
    /* With reject_new, a queue could not give the space back. */
    p->is_elastic[lane] = q->max_bytes == 0 && role != FED_LINK && !p->always_refuses[lane];
}

/* One dead site must not stop what is published to all sites. */
static void set_limits(struct fed_policy *p, const struct conf *conf, enum fed_role role,
                       const struct conf_federation_queues *queues)
{
    bool refuses_by_default = role == FED_LINK && fed.broker->state && !edge_disk_isolates_queues(fed.broker, conf);

    set_lane_limits(p, role, refuses_by_default, LANE_HIGH, &queues->high);
    set_lane_limits(p, role, refuses_by_default, LANE_NORMAL, &queues->normal);
    set_lane_limits(p, role, refuses_by_default, LANE_LOW, &queues->low);
}

/* The backlog of a peer that the settings no longer have stays as it is. */
static struct fed_policy *removed_policy(void)
{
    struct fed_policy *p = mem_zalloc(sizeof(*p));

    p->standing = FED_REMOVED;
    p->settings = (struct fed_link_settings){ FED_NEVER, 0, false, BATCH_MAX };
    for (unsigned lane = 0; lane < LANES; lane++)
        p->limits[lane] = (struct lane_limits){ UINT64_MAX, UINT64_MAX, LANE_REJECT_NEW };
    return p;
}

/* ---- links ---- */

static void put_topics(struct buffer *rules, const struct conf_federation_topic *topics, size_t count)
{
    static const enum lane lanes[] = {
        [CONF_PRIORITY_HIGH] = LANE_HIGH, [CONF_PRIORITY_NORMAL] = LANE_NORMAL, [CONF_PRIORITY_LOW] = LANE_LOW
    };

    for (size_t i = 0; i < count; i++)
        fed_rule_put(rules, &(struct fed_rule){ view_of(topics[i].topic), lanes[topics[i].priority], topics[i].on_demand });
}

static json_t *kept; /* under fed.lock */

static json_t *save_policy(const struct fed_policy *p)
{
    struct buffer bytes = { 0 };
    json_t       *text;

    put_le_view(&bytes, buffer_view(&p->may_send), 4);
    put_le_view(&bytes, buffer_view(&p->may_receive), 4);
    for (unsigned lane = 0; lane < LANES; lane++) {
        put_le(&bytes, p->limits[lane].max_bytes, 8);
        put_le(&bytes, p->limits[lane].max_age_ms, 8);
        put_le(&bytes, p->limits[lane].overflow, 1);
        put_le(&bytes, p->always_refuses[lane], 1);
        put_le(&bytes, p->uses_free_disk[lane], 1);
    }
    text = fleet_base64(buffer_view(&bytes));
    buffer_fini(&bytes);
    return text;
}

json_t *fed_policies_save(void)
{
    json_t *saved = json_object();

    FED_EACH_PEER(p)
    {
        if (p->role == FED_LINK && fed_policy(p)->standing == FED_ACTIVE)
            (void)json_object_set_new(saved, p->name, save_policy(fed_policy(p)));
    }
    return saved;
}

void fed_policies_keep(const json_t *saved)
{
    fed_lock();
    json_decref(kept);
    kept = json_deep_copy(saved);
    fed_unlock();
}

/* The kept rules come first, so a topic keeps its priority. */
static void put_before(struct buffer *rules, struct view first)
{
    struct buffer both = { 0 };

    buffer_append_view(&both, first.len ? first : VIEW(""));
    fed_rules_extend(&both, buffer_view(rules));
    buffer_fini(rules);
    *rules = both;
}

static void add_kept(struct fed_policy *p, const char *link)
{
    struct buffer bytes = { 0 };
    struct cursor c;

    if (!json_object_get(kept, link) || !base64_read(view_of(json_text_at(kept, link)), &bytes))
        return;
    c = cursor_of(buffer_view(&bytes));
    put_before(&p->may_send, read_le_view(&c, 4));
    put_before(&p->may_receive, read_le_view(&c, 4));
    for (unsigned lane = 0; lane < LANES; lane++) {
        p->limits[lane].max_bytes = read_le(&c, 8);
        p->limits[lane].max_age_ms = read_le(&c, 8);
        p->limits[lane].overflow = (enum lane_overflow)read_le(&c, 1);
        p->always_refuses[lane] = read_le(&c, 1);
        p->uses_free_disk[lane] = read_le(&c, 1);
    }
    buffer_fini(&bytes);
}

struct fed_policy *fed_policy_of_link(const struct conf *conf, const char *name,
                                      const struct conf_federation_link *link)
{
    struct fed_policy *p;

    if (!link) {
        p = removed_policy();
        add_kept(p, name);
        return p;
    }
    p = mem_zalloc(sizeof(*p));
    set_limits(p, conf, FED_LINK, &link->queues);
    p->is_expected = true;
    p->is_managed = strcmp(conf->federation.gateway.link, link->name) == 0;
    p->shares_fleet = strcmp(conf->federation.fleet.standby, link->name) == 0;
    p->heartbeat_ms = (uint32_t)link->heartbeat;
    p->settings = (struct fed_link_settings){ link->max_rate, link->high_priority_share, link->compression, BATCH_MAX };
    put_topics(&p->may_send, link->down, link->down_count);
    put_topics(&p->may_receive, link->up, link->up_count);
    add_kept(p, name);
    return p;
}

/* ---- sites ---- */

/* The name becomes part of topic filters, so it must not widen them, or reach into $SYS. */
bool fed_site_name_is_valid(struct view name)
{
    for (size_t i = 0; i < name.len; i++) {
        if ((uint8_t)name.p[i] < ' ' || strchr("/+#$\"", name.p[i]))
            return false;
    }
    return name.len > 0 && name.len <= FED_NAME_MAX;
}

static bool confines_each_site(const struct conf_strings *filters)
{
    for (size_t i = 0; i < filters->count; i++) {
        if (!strstr(filters->items[i], "${site}"))
            return false;
    }
    return true;
}

/* A device's certificate passes for a site's, so an unlisted name may get only topics of its own. */
bool fed_settings_accept(const struct conf *conf, struct view name)
{
    const struct conf_federation_accept *accept = &conf->federation.accept;
    bool is_listed = accept->sites.count == 0 && confines_each_site(&accept->up) && confines_each_site(&accept->down);

    for (size_t i = 0; i < accept->sites.count; i++)
        is_listed |= view_eq_str(name, accept->sites.items[i]);
    return ((is_listed && accept->up.count + accept->down.count > 0) ||
            view_eq_str(name, conf->federation.fleet.primary)) &&
           fed_site_name_is_valid(name);
}

static void put_grant(struct buffer *rules, const char *pattern, const char *site)
{
    struct buffer filter = { 0 };

    fleet_put_for_site(&filter, view_of(pattern), site);
    fed_rule_put(rules, &(struct fed_rule){ .filter = buffer_view(&filter), .lane = LANE_NORMAL });
    buffer_fini(&filter);
}

/* `own` NULL: the record has none. */
static void put_grants(struct buffer *rules, const json_t *own, const struct conf_strings *defaults, const char *site)
{
    for (size_t i = 0; i < json_array_size(own); i++)
        put_grant(rules, json_string_value(json_array_get(own, i)), site);
    for (size_t i = 0; !own && i < defaults->count; i++)
        put_grant(rules, defaults->items[i], site);
}

/* On a standby, the defaults of its primary come before its own. */
static const json_t *grants_of(const struct conf *conf, const json_t *record, const char *own, const char *of_primary)
{
    return json_object_get(record,
                           json_object_get(record, own) || !conf->federation.fleet.primary[0] ? own : of_primary);
}

static void follow_record(struct fed_policy *p, const json_t *record)
{
    p->has_record = true;
    p->standing = fleet_record_standing(record);
    p->is_expected = true;
    p->enrolment = fleet_record_enrolment(record);
    if (fleet_number(record, "max_rate"))
        p->settings.max_rate = fleet_number(record, "max_rate");
    for (unsigned lane = 0; lane < LANES && fleet_number(record, "max_bytes"); lane++) {
        p->limits[lane].max_bytes = fleet_number(record, "max_bytes");
        p->is_elastic[lane] = false;
    }
    if (p->standing == FED_RETIRED)
        buffer_clear(&p->may_receive);
}

/* The record of a site without an invitation holds only its terms, and the settings still decide whether it is accepted. A retired
 * site stays known, so that its backlog is discarded. */
static bool is_known_by_record(const json_t *record)
{
    return record && (fleet_record_enrolment(record) || fleet_record_standing(record) == FED_RETIRED);
}

struct fed_policy *fed_policy_of_site(const struct conf *conf, const char *name)
{
    const struct conf_federation_accept *accept = &conf->federation.accept;
    json_t                              *record = fleet_record_get(name);
    struct fed_policy                   *p;

    if (!is_known_by_record(record) && !fed_settings_accept(conf, view_of(name))) {
        json_decref(record);
        return removed_policy();
    }
    p = mem_zalloc(sizeof(*p));
    set_limits(p, conf, FED_SITE, &accept->queues);
    p->is_expected = accept->sites.count > 0 && accept->expect_sites;
    p->settings = (struct fed_link_settings){ accept->max_rate, accept->high_priority_share, accept->compression, BATCH_MAX };
    p->shares_fleet = strcmp(conf->federation.fleet.primary, name) == 0 && !fleet_record_enrolment(record);
    if (p->shares_fleet) {
        put_grant(&p->may_send, "#", name);
        put_grant(&p->may_receive, "#", name);
    } else {
        put_grants(&p->may_send, grants_of(conf, record, "up", "default_up"), &accept->up, name);
        put_grants(&p->may_receive, grants_of(conf, record, "down", "default_down"), &accept->down, name);
    }
    if (record)
        follow_record(p, record);
    json_decref(record);
    return p;
}

/* ---- both ---- */

static bool has_same_limits(const struct fed_policy *a, const struct fed_policy *b, enum lane lane)
{
    return a->limits[lane].max_bytes == b->limits[lane].max_bytes &&
           a->limits[lane].max_age_ms == b->limits[lane].max_age_ms &&
           a->limits[lane].overflow == b->limits[lane].overflow && a->always_refuses[lane] == b->always_refuses[lane] &&
           a->uses_free_disk[lane] == b->uses_free_disk[lane] && a->is_elastic[lane] == b->is_elastic[lane];
}

bool fed_policy_equals(const struct fed_policy *a, const struct fed_policy *b)
{
    for (unsigned lane = 0; lane < LANES; lane++) {
        if (!has_same_limits(a, b, (enum lane)lane))
            return false;
    }
    return a->standing == b->standing && a->enrolment == b->enrolment && a->has_record == b->has_record &&
           a->is_expected == b->is_expected && a->is_managed == b->is_managed && a->shares_fleet == b->shares_fleet &&
           a->heartbeat_ms == b->heartbeat_ms && a->settings.max_rate == b->settings.max_rate &&
           a->settings.high_share == b->settings.high_share && a->settings.compress == b->settings.compress &&
           view_eq(buffer_view(&a->may_send), buffer_view(&b->may_send)) &&
           view_eq(buffer_view(&a->may_receive), buffer_view(&b->may_receive));
}

void fed_policy_free(const struct fed_policy *policy)
{
    while (policy) {
        struct fed_policy *p = (struct fed_policy *)(uintptr_t)policy;

        policy = p->older;
        buffer_fini(&p->may_send);
        buffer_fini(&p->may_receive);
        free(p);
    }
}
