/*
 * owner_clock.c - the ticks that tell the engine what only its owner knows: that time has passed without input, which sites to
 * wait for, and the settings. A rule with nothing due appends none.
 */
#include <stdio.h>
#include <stdlib.h>

#include "bridge/rules/feeds/feed_markers.h"
#include "bridge/rules/feeds/feeds.h"
#include "bridge/rules/stateful/owner_parts.h"
#include "bridge/rules/stateful/window_memory.h"
#include "broker/core/broker.h"
#include "broker/core/worker.h"
#include "broker/lib/base/alarm.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"
#include "broker/store/node_state.h"
#include "conf/settings/conf.h"

enum {
    SITES_CHECK_MS = 1000,
    REPORT_DELAY_MS = 2000,    /* of a site's progress, beyond its heartbeat */
    ALARM_MS = 60000,
    PROGRESS_NOTE_MS = 2000,
    SITE_LEAD_MS = 30000,      /* a site that is further ahead of the slowest gets markers of its own */
    SITE_MARKER_MS = 20,       /* the least average time between two of those markers */
    RETURN_MS = 30000,         /* after a start or takeover, for devices to connect and send their buffers */
    SITE_RETURN_MS = 90000,    /* the same for sites, whose default reconnect_max is 60 s */
    WAIT_RECORD_MS = 10000,    /* a takeover loses up to so much of the time that a site has been waited for */
};

/* ---- time ---- */

/* Event time goes on at the speed of the clock while no row raises it. A new owner first leaves LateArrival() to the devices that
 * have had to wait. 0: not known. */
static int64_t reached_ms(const struct owner *o, uint64_t now_ms)
{
    int64_t unix_ms = (int64_t)clock_unix_ms(),
            estimate_ms = o->clock.event_ms + (int64_t)(now_ms - o->clock.event_seen_ms);
    int64_t held_ms = engine_status(o->engine)->held_ms;

    if (!sql_has_event_time(o->rule->sql))
        return unix_ms;
    if (engine_status(o->engine)->has_device_clocks)    /* the engine knows how far each device is behind */
        return now_ms < o->clock.return_ms ? 0 : unix_ms;
    if (o->clock.event_ms == 0 || now_ms < o->clock.started_ms + (uint64_t)sql_late_ms(o->rule->sql))
        return 0;
    if (held_ms < unix_ms)    /* a site's silence says nothing, also if its devices' clocks are slow */
        estimate_ms -= unix_ms - held_ms;
    return estimate_ms < unix_ms ? estimate_ms : unix_ms;
}

static bool is_due_at(const struct owner *o, int64_t time_ms)
{
    const struct engine_status *s = engine_status(o->engine);

    return engine_next_tick_ms(o->engine) <= time_ms ||
           (time_ms > s->newest_ms &&
            engine_next_due_ms(o->engine) <= (time_ms < s->held_ms ? time_ms : s->held_ms) - s->late_ms);
}

bool owner_clock_is_urgent(const struct owner *o)
{
    return is_due_at(o, reached_ms(o, clock_monotonic_ms() + 1000) + 1000);
}

/* Whether a key that only one site sends waits for that site without a limit. */
static bool keys_follow_their_site(const struct owner *o)
{
    return sql_site_wait_ms(o->rule->sql) < 0;
}

static struct input_tick settings_of(const struct owner *o)
{
    const struct broker *b = o->worker->broker;
    bool                 is_partial = b->state->membership && !b->durable;

    return (struct input_tick){ .running_since_ms = o->rule->input->loaded_ms,
                                .late_ms = sql_late_ms(o->rule->sql),
                                .max_bytes = window_memory_limit(o->set->conf->rule_engine.max_window_memory,
                                                                 engine_status(o->engine)),
                                .lacks = is_partial ? LACK_ONE_NODE : 0,
                                .has_device_clocks = true,
                                .follows_sole_site = keys_follow_their_site(o) };
}

static bool settings_differ(const struct owner *o, const struct input_tick *tick)
{
    const struct engine_status *s = engine_status(o->engine);

    return s->shape != sql_shape(o->rule->sql) || s->is_for_0_3 || s->late_ms != tick->late_ms ||
           s->max_bytes != tick->max_bytes || s->lacks != tick->lacks ||
           s->follows_sole_site != tick->follows_sole_site ||
           (s->paused_ms > 0 && tick->running_since_ms >= s->paused_ms);
}

/* ---- sites ---- */

struct site_survey {
    struct owner  *owner;
    struct buffer *tick;
    struct buffer *waited;    /* a WAITED record; NULL: none can be appended */
    uint64_t       now_ms;
    size_t         count;
    bool           has_news;
    char           slowest[80];    /* empty: none has been waited for long enough for the alarm */
};

static struct engine_site *find_site(const struct engine_status *s, uint64_t id, size_t guess)
{
    for (size_t i = 0; i < s->site_count; i++) {
        if (s->sites[(guess + i) % s->site_count].id == id)
            return &s->sites[(guess + i) % s->site_count];
    }
    return NULL;
}

/* A site that has not been seen yet is in its first handshake. */
static uint64_t silence_ms(const struct site_progress *site)
{
    uint64_t now_ms = clock_unix_ms();

    return site->last_seen_ms > 0 ? now_ms - min_u64(now_ms, site->last_seen_ms) : 0;
}

/* For a site that has been behind for longer than the limit. One that is sending its backlog is not silent. */
static enum site_wait wait_for_overdue_site(const struct owner *o, const struct site_progress *site, uint64_t limit_ms)
{
    if (!keys_follow_their_site(o))
        return SITE_MISSING;
    return engine_detects_silence(o->engine) && silence_ms(site) > limit_ms ? SITE_SILENT : SITE_AWAITED_BY_OWN_KEYS;
}

/* With the time of earlier owners. The site may have come back while the rule had no owner, so it first gets time to connect. */
static uint64_t total_wait_ms(const struct engine_site *site, uint64_t own_ms)
{
    if (!site || own_ms < SITE_RETURN_MS || site->waited.recorded_ms < site->waited.appended_ms)
        return own_ms;
    return own_ms + site->waited.recorded_ms - site->waited.appended_ms;
}

static void record_wait(struct site_survey *v, struct engine_site *site, uint64_t own_ms)
{
    assert(own_ms >= site->waited.appended_ms);
    if (!v->waited || own_ms - site->waited.appended_ms < WAIT_RECORD_MS)
        return;
    input_add_waited(v->waited, site->id, own_ms - site->waited.appended_ms);
    site->waited.appended_ms = own_ms;
}

static void survey_site(void *survey, const struct site_progress *site)
{
    struct site_survey *v = survey;
    const struct owner *o = v->owner;
    int64_t             own_limit_ms = sql_site_wait_ms(o->rule->sql);
    uint64_t            limit_ms = own_limit_ms >= 0 ? (uint64_t)own_limit_ms : o->set->conf->rule_engine.max_site_wait;
    uint64_t            until_ms, waited_ms, usual_ms = (uint64_t)site->heartbeat_ms + REPORT_DELAY_MS;
    struct engine_site *known;
    enum site_wait      wait = SITE_AWAITED;
    bool                is_news;

    if (!rule_reads_site(o->rule, site, &until_ms))
        return;
    known = find_site(engine_status(o->engine), site->id, v->count++);
    if (known && known->waited.since_ms == 0)
        known->waited.since_ms = v->now_ms;
    waited_ms = known ? v->now_ms - known->waited.since_ms : silence_ms(site);
    if (total_wait_ms(known, waited_ms) > limit_ms + usual_ms)
        wait = wait_for_overdue_site(o, site, limit_ms + usual_ms);
    if (known && waited_ms > usual_ms && known->waited.recorded_ms <= limit_ms + usual_ms)
        record_wait(v, known, waited_ms);
    is_news = !known || site_wait_is_shorter(wait, known->wait);
    input_add_site(v->tick, site->id, is_news ? wait : SITE_AWAITED);
    v->has_news |= is_news;
    if (known && known->wait == SITE_AWAITED && waited_ms > ALARM_MS + usual_ms)
        (void)snprintf(v->slowest, sizeof(v->slowest), "%s", site->name);
}

static void survey_sites(struct site_survey *v)
{
    if (site_exchange.each_site)
        site_exchange.each_site(survey_site, v);
    v->has_news |= v->count != engine_status(v->owner->engine)->site_count;
}

/* `reason` NULL: the results are not delayed. */
static void set_alarm(struct owner *o, const char *reason, const char *site)
{
    char name[600], message[800];

    if (!reason && !o->clock.has_alarm)
        return;
    o->clock.has_alarm = reason != NULL;
    (void)snprintf(name, sizeof(name), "rule_stalled/%s", o->rule->id);
    if (!reason) {
        (void)alarm_deactivate(name);
        return;
    }
    (void)snprintf(message, sizeof(message), "the results of rule %s wait for %s%s", o->rule->id, reason, site);
    alarm_update(name, json_pack("{s:s}", "rule", o->rule->id), message);
}

static void check_alarm(struct owner *o, const struct site_survey *v)
{
    if (o->blocked_ms > 0 && v->now_ms - o->blocked_ms > ALARM_MS)
        set_alarm(o, "room in the queue of one of its actions", "");
    else
        set_alarm(o, v->slowest[0] ? "the messages of site " : NULL, v->slowest);
}

/* ---- progress ---- */

/* The actions have every result for a time before these. */
struct settled_times {
    struct owner *owner;
    uint64_t      all_ms;
    uint64_t      local_ms;       /* for the messages of local clients and of other rules */
    int64_t       timer_ms;       /* this and the next: see engine_earliest_timer_ms() */
    int64_t      *site_timers_ms;
    size_t        sites_seen;
};

/* The input has arrived up to `sent_ms`, and no window ends before `timer_ms`. */
static uint64_t settled_ms(const struct engine_status *s, int64_t sent_ms, int64_t timer_ms)
{
    int64_t until_ms = sent_ms - s->late_ms < timer_ms ? sent_ms - s->late_ms : timer_ms - 1;

    return until_ms > 0 ? (uint64_t)until_ms : 0;
}

static uint64_t settled_for_site_ms(const struct settled_times *t, const struct engine_site *site)
{
    const struct engine_status *s = engine_status(t->owner->engine);

    return min_u64(settled_ms(s, site->until_ms, t->site_timers_ms[site - s->sites]),
                   settled_ms(s, (int64_t)clock_unix_ms(), t->timer_ms));
}

static void advance_if_ahead(const struct settled_times *t, uint64_t site, uint64_t until_ms)
{
    const char *id = t->owner->rule->id;

    if (until_ms <= t->all_ms + SITE_LEAD_MS)
        return;
    feeds_advance_rule(id, feed_source_of_rule_for_site(id, site), until_ms);
    t->owner->clock.site_progress_due_ms += SITE_MARKER_MS;
}

static void note_site_progress(void *times, const struct site_progress *site)
{
    struct settled_times     *t = times;
    const struct engine_site *known;
    uint64_t                  sent_ms;

    if (!rule_reads_site(t->owner->rule, site, &sent_ms)) {
        advance_if_ahead(t, site->id, t->local_ms);
        return;
    }
    known = find_site(engine_status(t->owner->engine), site->id, t->sites_seen++);
    if (known)
        advance_if_ahead(t, site->id, settled_for_site_ms(t, known));
}

/* Local clients send no reports through the rule's queue. The engine has their messages up to the newest record that it has read,
 * and up to now if the queue has stayed empty since the last note. */
static int64_t local_input_ms(const struct owner *o)
{
    const struct engine_status *s = engine_status(o->engine);
    int64_t                     read_ms = s->newest_logged_ms;

    if (o->wait == WAITS_FOR_INPUT && o->position == o->clock.noted_position)
        return (int64_t)clock_unix_ms();
    for (size_t i = 0; i < s->site_count; i++)
        read_ms = s->sites[i].until_ms > read_ms ? s->sites[i].until_ms : read_ms;
    return read_ms;
}

static void note_progress_of_sites(struct settled_times *t, uint64_t now_ms)
{
    struct owner               *o = t->owner;
    const struct engine_status *s = engine_status(o->engine);

    if (now_ms < o->clock.site_progress_due_ms || !site_exchange.each_site)
        return;
    o->clock.site_progress_due_ms = now_ms;
    t->local_ms = settled_ms(s, local_input_ms(o), t->timer_ms);
    advance_if_ahead(t, SOURCE_DIRECT, t->local_ms);
    site_exchange.each_site(note_site_progress, t);
}

static void note_progress(struct owner *o, uint64_t now_ms)
{
    const struct engine_status *s = engine_status(o->engine);
    struct settled_times        t = { .owner = o };

    if (!o->step.is_done || buffer_len(&o->step.results) > 0 || !atomic_load(&site_exchange.has_sites) ||
        now_ms < o->clock.progress_noted_ms + PROGRESS_NOTE_MS)
        return;
    o->clock.progress_noted_ms = now_ms;
    t.site_timers_ms = mem_alloc((s->site_count + 1) * sizeof(*t.site_timers_ms));
    t.timer_ms = engine_earliest_timer_ms(o->engine, t.site_timers_ms);
    t.all_ms = settled_ms(s, (int64_t)clock_unix_ms(), t.timer_ms);
    for (size_t i = 0; i < s->site_count; i++)
        t.all_ms = min_u64(t.all_ms, settled_for_site_ms(&t, &s->sites[i]));
    feeds_advance_rule(o->rule->id, feed_source_of_rule(o->rule->id), t.all_ms);
    note_progress_of_sites(&t, now_ms);
    o->clock.noted_position = o->position;
    free(t.site_timers_ms);
}

/* ---- ticks ---- */

void owner_put_first_tick(struct owner *o, struct buffer *out)
{
    struct input_tick tick = settings_of(o);

    input_begin_tick(out, sql_shape(o->rule->sql), &tick);
    survey_sites(&(struct site_survey){ .owner = o, .tick = out, .now_ms = clock_monotonic_ms() });
}

void owner_clock_start(struct owner *o, bool has_taken_over)
{
    uint64_t now_ms = clock_monotonic_ms();

    o->clock = (struct owner_clock){ .started_ms = now_ms, .advances = UINT64_MAX };
    if (has_taken_over)
        o->clock.return_ms = now_ms + max_u64(RETURN_MS, (uint64_t)sql_late_ms(o->rule->sql));
}

/* The rows that a new owner repeats are older than they seem. */
static void note_event_time(struct owner *o, const struct engine_status *s, uint64_t now_ms)
{
    int64_t age_ms = (int64_t)clock_unix_ms() - s->newest_logged_ms;
    bool    is_from_before = age_ms > (int64_t)(now_ms - o->clock.started_ms);

    if (s->advances == o->clock.advances)
        return;
    o->clock.advances = s->advances;
    o->clock.event_ms = s->newest_ms + (is_from_before && s->newest_ms > 0 ? age_ms : 0);
    o->clock.event_seen_ms = now_ms;
}

void owner_clock_run(struct owner *o)
{
    const struct engine_status *s = engine_status(o->engine);
    struct buffer               record = { 0 }, waited = { 0 };
    struct site_survey          survey = { .owner = o, .tick = &record, .now_ms = clock_monotonic_ms() };
    struct input_tick           tick = settings_of(o);
    bool                        is_needed;

    note_event_time(o, s, survey.now_ms);
    note_progress(o, survey.now_ms);
    if (survey.now_ms < o->clock.ticked_ms + OWNER_POLL_MS / 2 || o->worker->stopping)
        return;
    tick.reached_ms = reached_ms(o, survey.now_ms);
    is_needed = is_due_at(o, tick.reached_ms) || settings_differ(o, &tick);
    if (!is_needed && survey.now_ms < o->clock.sites_checked_ms + SITES_CHECK_MS)
        return;
    o->clock.sites_checked_ms = o->clock.ticked_ms = survey.now_ms;
    input_begin_tick(&record, sql_shape(o->rule->sql), &tick);
    if (o->blocked_ms == 0)
        survey.waited = &waited;
    survey_sites(&survey);
    if (buffer_len(&waited) > 0)
        rule_input_put(o->worker, o->sink, buffer_view(&waited));
    check_alarm(o, &survey);
    if ((is_needed || survey.has_news) && o->blocked_ms == 0)
        rule_input_put(o->worker, o->sink, buffer_view(&record));
    buffer_fini(&waited);
    buffer_fini(&record);
}

void owner_clock_stop(struct owner *o)
{
    set_alarm(o, NULL, "");
}
