/* feature_level.c - see feature_level.h. */
#include "cluster/membership/feature_level.h"

#include <assert.h>
#include <stdlib.h>

#include "broker/lib/base/clock.h"
#include "broker/lib/base/decimal.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/text_file.h"
#include "cluster/membership/membership_parts.h"

/* In the table SITES: level2. Earlier releases skip a key that is shorter than a node ID. */
#define ALLOWED_KEY VIEW("level")

enum { RISE_MS = 20000, LEVEL_DIGITS = 4, TELL_MS = 10000 };

/* 0: no level has been allowed. */
static uint16_t allowed_level(struct membership *m)
{
    struct buffer value = { 0 };
    uint16_t      level = 0;

    if (tables_get(m->tables, TABLES_SITES, ALLOWED_KEY, &value) && buffer_len(&value) >= 2)
        level = (uint16_t)le_get((const uint8_t *)buffer_view(&value).p, 2);
    buffer_fini(&value);
    return level;
}

static enum status allow_level(struct membership *m, uint16_t level)
{
    uint8_t value[2];

    assert(level <= LINK_FEATURE);
    if (allowed_level(m) >= level)
        return ST_OK;
    (void)le_put(value, level, sizeof(value));
    return tables_put_wait(m->tables, TABLES_SITES, ALLOWED_KEY, (struct view){ (const char *)value, sizeof(value) });
}

struct founders {
    const struct cluster_file *file;
    uint32_t                   lowest_level;
};

static void note_founder(void *context, const struct link_peer *peer)
{
    struct founders *founders = context;

    for (size_t i = 0; i < founders->file->voter_count; i++) {
        if (founders->file->voters[i] == peer->site)
            founders->lowest_level = min_u32(founders->lowest_level, peer->feature);
    }
}

/* The first row decides the cluster's level, before the other founders have written theirs. */
static uint32_t level_of_founders(struct membership *m)
{
    struct founders founders = { &m->file, LINK_FEATURE };

    (void)links_each_up(m->links, note_founder, &founders);
    return founders.lowest_level;
}

uint16_t feature_level_to_register(struct membership *m)
{
    uint32_t level = m->site_count == 0 ? level_of_founders(m) : LINK_FEATURE;

    if (m->config.conf->cluster.link.feature_level != 0)
        return link_setup_feature(m->config.conf);
    for (size_t i = 0; i < m->site_count; i++) {
        if (!m->sites[i].leaves)
            level = min_u32(level, m->sites[i].feature);
    }
    level = max_u32(level, max_u32(allowed_level(m), links_level(m->links)));
    return (uint16_t)min_u32(level, LINK_FEATURE);
}

/* ---- raising ---- */

struct support_check {
    struct membership *membership;
    uint16_t           level;
    struct buffer     *why;
    bool               is_supported;
    uint64_t           site;       /* the member that is being checked */
    uint16_t           site_level; /* 0: it is not connected */
};

static void read_peer_level(void *context, const struct link_peer *peer)
{
    struct support_check *check = context;

    if (peer->site == check->site)
        check->site_level = peer->feature;
}

/* Only the link says which program a node runs now: a stopped node may return with the old one. */
static void check_member(void *context, const struct member_node *node)
{
    struct support_check *check = context;

    if (node->leaves || !check->is_supported)
        return;
    check->site = node->site;
    check->site_level = node->is_self ? link_setup_feature(check->membership->config.conf) : 0;
    (void)links_each_up(check->membership->links, read_peer_level, check);
    check->is_supported = check->site_level >= check->level;
    if (check->site_level == 0)
        buffer_printf(check->why, "node %s is not connected; start it, or remove it from the cluster", node->name);
    else if (!check->is_supported)
        buffer_printf(check->why,
                      "node %s supports only level %u; upgrade it, or remove its cluster.link.feature_level",
                      node->name, check->site_level);
}

bool feature_level_can_rise(struct membership *m, uint16_t level, struct buffer *why)
{
    struct support_check check = { .membership = m, .level = level, .why = why, .is_supported = true };

    membership_each(m, check_member, &check);
    return check.is_supported;
}

enum status feature_level_raise(struct membership *m, uint16_t level, struct buffer *why)
{
    uint64_t    until_ms = clock_monotonic_ms() + RISE_MS;
    enum status st;

    if (membership_level(m) >= level)
        return ST_OK;
    if (!feature_level_can_rise(m, level, why))
        return ST_UNSUPPORTED;
    st = allow_level(m, level);
    if (st != ST_OK)
        return st;
    (void)pthread_mutex_lock(&m->lock);
    while (membership_level(m) < level && clock_monotonic_ms() < until_ms)
        membership_wait_a_second(m);
    (void)pthread_mutex_unlock(&m->lock);
    return membership_level(m) >= level ? ST_OK : ST_IN_DOUBT;
}

/* 0: there is no file, or it has no level that this build knows. */
static uint16_t level_in_file(void)
{
    const char      *path = getenv(FEATURE_LEVEL_FILE_VARIABLE);
    struct text_file f;
    struct view      line;
    uint64_t         level = 0;

    if (!path)
        return 0;
    if (text_file_open(&f, path) == ST_OK && text_file_next_line(&f, &line) &&
        (!decimal_read(text_trim(line), LEVEL_DIGITS, &level) || level > LINK_FEATURE)) {
        log_limited(LOG_WARN, NULL, "feature_level_file_ignored path=%s reason=\"expected a level from 0 to %d\"", path,
                    LINK_FEATURE);
        level = 0;
    }
    text_file_close(&f);
    return (uint16_t)level;
}

static void describe_migration(struct membership *m, struct view obstacle)
{
    struct buffer text = { 0 };
    uint64_t      now_ms = clock_monotonic_ms();

    buffer_printf(&text,
                  "raising the feature level from %u to %d, which needs all nodes, with release 0.8.0 or later%s%.*s",
                  membership_level(m), LINK_FEATURE_OLDEST, obstacle.len > 0 ? ": " : "", VIEW_ARG(obstacle));
    buffer_append(&text, "", 1);
    if (obstacle.len > 0 && now_ms - m->told_ms >= TELL_MS) {
        m->told_ms = now_ms;
        log_warn(NULL, "cluster_not_ready reason=\"%s\"", buffer_view(&text).p);
    }
    if (m->config.waiting)
        m->config.waiting(buffer_view(&text).p);
    if (m->config.starting)
        m->config.starting(m, m->config.starting_context);
    buffer_fini(&text);
}

/* The start waits meanwhile, in membership_run(). */
static void migrate_old_cluster(struct membership *m)
{
    struct buffer obstacle = { 0 };
    bool          can_rise = feature_level_can_rise(m, LINK_FEATURE_OLDEST, &obstacle);

    describe_migration(m, buffer_view(&obstacle));
    if (can_rise && opinion_own(m))
        (void)allow_level(m, LINK_FEATURE_OLDEST);
    buffer_fini(&obstacle);
}

/* A write that fails is repeated in the next step. */
void feature_level_step(struct membership *m)
{
    struct buffer why = { 0 };
    uint16_t      level;

    if (membership_level(m) != 0 && membership_level(m) < LINK_FEATURE_OLDEST) {
        migrate_old_cluster(m);
        return;
    }
    if (membership_level(m) >= LINK_FEATURE || !opinion_own(m))
        return;
    if (m->config.conf->cluster.link.feature_level != 0) {
        (void)allow_level(m, LINK_FEATURE);
        return;
    }
    level = level_in_file();
    if (level > membership_level(m) && feature_level_can_rise(m, level, &why))
        (void)allow_level(m, level);
    buffer_fini(&why);
}
