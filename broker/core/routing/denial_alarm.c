/* denial_alarm.c - see denial_alarm.h. */
#include "broker/core/routing/denial_alarm.h"

#include <pthread.h>

#include "auth/changes.h"
#include "broker/core/hook.h"
#include "broker/lib/base/alarm.h"
#include "broker/lib/base/buffer.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/text/unicode.h"

#define DENIAL_ALARM "publishes_denied"

enum { CHANGE_COUNTS_MS = 24 * 3600 * 1000, LASTS_MS = 3600 * 1000 };
enum { KNOWN_SLOTS = 4096, LISTED_MAX = 16, NAMED_MAX = 3, TEXT_BYTES = 128 };

struct denial {
    uint64_t hash, count;
    char     client_id[TEXT_BYTES], topic[TEXT_BYTES];
};

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static struct known_denial {
    uint64_t hash;            /* of the client and the topic */
    uint64_t change, last_ms; /* of its last denial */
    bool     was_listed;      /* at that time */
} known[KNOWN_SLOTS] GUARDED_BY(lock);
static uint64_t latest_change GUARDED_BY(lock), counts_until_ms GUARDED_BY(lock);
static struct denials {
    struct denial listed[LISTED_MAX];
    unsigned      count;
    bool          has_more, has_news, is_raised;
    uint64_t      last_ms;
} denials GUARDED_BY(lock);

static void follow_changes(void)
{
    if (latest_change != auth_changes_latest())
        counts_until_ms = clock_monotonic_ms() + CHANGE_COUNTS_MS;
    latest_change = auth_changes_latest();
}

static void copy_text(char to[TEXT_BYTES], struct view text)
{
    if (text.len > 0)
        memcpy(to, text.p, min_size(text.len, TEXT_BYTES - 1));
    unicode_repair(to);
}

/* A denial that the alarm has listed may have been corrected, so it is new again after a further change. */
static bool is_new_denial(const struct known_denial *slot, uint64_t hash, uint64_t now_ms)
{
    bool is_known = slot->hash == hash && now_ms - slot->last_ms < CHANGE_COUNTS_MS &&
                    (!slot->was_listed || slot->change == latest_change);

    return !is_known && now_ms < counts_until_ms;
}

void denial_alarm_note(struct view client_id, struct view topic)
{
    uint64_t       hash = hash_bytes_seeded(topic.p, topic.len, hash_view(client_id)), now_ms;
    struct denial *d = denials.listed;
    bool           is_new, is_listed;

    (void)pthread_mutex_lock(&lock);
    follow_changes();
    now_ms = clock_monotonic_ms();
    is_new = is_new_denial(&known[hash % KNOWN_SLOTS], hash, now_ms);
    while (d < denials.listed + denials.count && d->hash != hash)
        d++;
    if (d == denials.listed + LISTED_MAX) {
        denials.has_more |= is_new;
    } else if (d == denials.listed + denials.count && is_new) {
        *d = (struct denial){ .hash = hash };
        copy_text(d->client_id, client_id);
        copy_text(d->topic, topic);
        denials.count++;
    }
    is_listed = d < denials.listed + denials.count;
    if (is_listed)
        d->count++;
    if (is_listed || is_new) {
        denials.has_news = true;
        denials.last_ms = now_ms;
    }
    known[hash % KNOWN_SLOTS] = (struct known_denial){ hash, latest_change, now_ms, is_listed || is_new };
    (void)pthread_mutex_unlock(&lock);
}

static void update_alarm(const struct denials *all)
{
    struct buffer message = { 0 };
    json_t       *rows = json_array();

    for (unsigned i = 0; i < all->count; i++) {
        const struct denial *d = &all->listed[i];

        if (i < NAMED_MAX)
            buffer_printf(&message, "%s%llu of client %s to %s",
                          i == 0 ? "the access rules have begun to deny messages: " : ", ",
                          (unsigned long long)d->count, d->client_id, d->topic);
        (void)json_array_append_new(rows, json_pack("{s:s, s:s, s:I}", "clientid", d->client_id, "topic", d->topic, "messages",
                                                    (json_int_t)d->count));
    }
    buffer_printf(&message, "%s%c", all->count > NAMED_MAX ? ", and more" : "", '\0');
    alarm_update(DENIAL_ALARM, json_pack("{s:o, s:b}", "denials", rows, "has_more", all->has_more), buffer_view(&message).p);
    buffer_fini(&message);
}

static void find_alarm(const struct alarm *a, void *is_active)
{
    *(bool *)is_active |= strcmp(a->name, DENIAL_ALARM) == 0;
}

/* An operator who clears the alarm has meant these denials, so they do not raise it again. */
static void on_node_tick(UNUSED struct broker *b)
{
    struct denials seen;
    bool           is_active = false, is_over;

    alarms_each(true, find_alarm, &is_active);
    (void)pthread_mutex_lock(&lock);
    follow_changes();
    seen = denials;
    is_over = seen.is_raised && (!is_active || clock_monotonic_ms() - seen.last_ms >= LASTS_MS);
    denials.is_raised |= seen.has_news;
    denials.has_news = false;
    if (is_over)
        denials = (struct denials){ .count = 0 };
    (void)pthread_mutex_unlock(&lock);
    if (is_over)
        (void)alarm_deactivate(DENIAL_ALARM);
    else if (seen.has_news)
        update_alarm(&seen);
}

/* Loading the rules at the start is no change. */
static void on_store_ready(UNUSED struct broker *b)
{
    (void)pthread_mutex_lock(&lock);
    latest_change = auth_changes_latest();
    (void)pthread_mutex_unlock(&lock);
}

void denial_alarm_start(bool is_restart)
{
    counts_until_ms = is_restart ? clock_monotonic_ms() + CHANGE_COUNTS_MS : 0;
    hook_add_store_ready(on_store_ready);
    hook_add_node_tick(on_node_tick);
}
