/* monitor.c - see monitor.h. */
#include "broker/admin/metrics/monitor.h"

#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include "broker/lib/base/clock.h"
#include "broker/lib/base/histogram.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/os/thread.h"
#include "broker/lib/base/view.h"

#define FILE_MAGIC 0x3130726f74696e6du    /* "mnitor01" */

enum { TIERS = 3, RATE_S = 5 };

/* ---- figures ---- */

static long long away_sessions(void)
{
    long long away = metric_get(METRIC_SESSIONS_COUNT) - metric_get(METRIC_LIVE_CONNECTIONS_COUNT);

    return away > 0 ? away : 0;
}

static long long cpu_ms(void)
{
    struct timespec t = { 0 };

    (void)clock_gettime(CLOCK_PROCESS_CPUTIME_ID, &t);
    return (long long)t.tv_sec * 1000 + t.tv_nsec / 1000000;
}

long long monitor_memory_bytes(void)
{
    FILE         *f = fopen("/proc/self/statm", "re");
    unsigned long pages = 0;

    if (f && fscanf(f, "%*u %lu", &pages) != 1)
        pages = 0;
    if (f)
        (void)fclose(f);
    return (long long)pages * sysconf(_SC_PAGESIZE);
}

static long long memory_bytes(void) { return monitor_memory_bytes(); }

/* The reasons are added up, because the difference of two counters that grow meanwhile would not be exact. */
long long monitor_rejected_messages(void)
{
    long long sum = 0;

    for (enum metric m = 0; m < METRIC_COUNT; m++) {
        if (m != METRIC_MESSAGES_DROPPED_NO_SUBSCRIBERS &&
            view_starts_with(view_of(metric_table[m].name), VIEW("messages.dropped.")))
            sum += metric_get(m);
    }
    return sum;
}

static long long syncs(void)
{
    struct histogram_values v;

    histogram_get(HISTOGRAM_DURABLE_SYNC, &v);
    return (long long)v.count;
}

static long long sync_us(void)
{
    struct histogram_values v;

    histogram_get(HISTOGRAM_DURABLE_SYNC, &v);
    return (long long)(v.sum_ns / 1000);
}

enum kind { HIGHEST, COUNTED };

static const struct {
    const char *field;
    enum kind   kind;
    enum metric metric;
    long long (*read)(void);    /* NULL: the metric */
} figures[MONITOR_FIGURES] = {
#define FIGURE(field, kind, metric)      { #field, kind, metric, NULL },
#define OWN_FIGURE(field, kind, reading) { #field, kind, METRIC_COUNT, reading },
#include "broker/admin/metrics/monitor.def"
#undef FIGURE
#undef OWN_FIGURE
};

/* ---- samples ---- */

struct sample {
    uint64_t  time_ms;     /* UTC, of its end; 0: none */
    uint64_t  check;       /* of the rest: a sample that was cut off differs */
    long long value[MONITOR_FIGURES];
};

struct file_head {
    uint64_t magic;
    uint32_t figures;
    uint32_t sample_s;
};

/* Rings behind each other, each as long as what the one before has forgotten needs. */
static const struct {
    unsigned every;    /* samples of the first tier */
    unsigned count;
} tiers[TIERS] = { { 1, 360 }, { 6, 1440 }, { 60, 1008 } };

struct tier {
    struct sample *ring;
    unsigned       next;       /* where the next one goes: over the oldest */
    struct sample  growing;
    unsigned       grown;      /* samples in it */
};

static struct {
    struct service_thread thread;
    pthread_mutex_t lock;
    struct tier     tiers[TIERS] GUARDED_BY(lock);
    int             fd;            /* -1: there is no file, memory must do */
    unsigned        sample_s;
    long long       before[MONITOR_FIGURES];          /* the thread's: counters at the last sample */
    long long       seconds[RATE_S][MONITOR_FIGURES]; /* the thread's: at the last seconds */
    unsigned        second;
    atomic_llong    now[MONITOR_FIGURES];
} monitor = { .thread = SERVICE_THREAD_INIT, .lock = PTHREAD_MUTEX_INITIALIZER, .fd = -1 };

static uint64_t check_of(const struct sample *s, unsigned figure_count)
{
    uint64_t h = s->time_ms;

    for (unsigned i = 0; i < figure_count; i++)
        h = (h ^ (uint64_t)s->value[i]) * 0x9e3779b97f4a7c15u + (h >> 29);
    return h;
}

static void read_figures(long long *out)
{
    for (unsigned i = 0; i < MONITOR_FIGURES; i++)
        out[i] = figures[i].read ? figures[i].read() : metric_get(figures[i].metric);
}

/* ---- the file ---- */

static off_t place_of(unsigned tier, unsigned slot)
{
    size_t before = slot;

    for (unsigned i = 0; i < tier; i++)
        before += tiers[i].count;
    return (off_t)(sizeof(struct file_head) + before * sizeof(struct sample));
}

static void file_failed(const char *operation)
{
    log_limited(LOG_WARN, NULL, "monitor_file_failed operation=%s reason=\"%s\"", operation, strerror(errno));
}

static void write_sample(unsigned tier, unsigned slot, const struct sample *s)
{
    if (monitor.fd >= 0 && pwrite(monitor.fd, s, sizeof(*s), place_of(tier, slot)) != sizeof(*s))
        file_failed("write");
}

/* Reads the next tier of a file whose samples have `figure_count` figures, and goes on where the newest sample is. */
static void read_tier(unsigned tier, unsigned figure_count)
{
    struct tier *t = &monitor.tiers[tier];
    size_t       sample_bytes = offsetof(struct sample, value) + figure_count * sizeof(long long);
    size_t       bytes = tiers[tier].count * sample_bytes;
    char        *stored = mem_alloc(bytes);
    bool         is_whole = read(monitor.fd, stored, bytes) == (ssize_t)bytes;
    uint64_t     newest = 0;

    for (unsigned i = 0; is_whole && i < tiers[tier].count; i++) {
        memcpy(&t->ring[i], stored + i * sample_bytes, sample_bytes);
        if (t->ring[i].check != check_of(&t->ring[i], figure_count))
            t->ring[i].time_ms = 0;
        if (figure_count <= MONITOR_rejected)
            t->ring[i].value[MONITOR_rejected] = t->ring[i].value[MONITOR_dropped];
        t->ring[i].check = check_of(&t->ring[i], MONITOR_FIGURES);
        if (t->ring[i].time_ms && t->ring[i].time_ms >= newest) {
            newest = t->ring[i].time_ms;
            t->next = (i + 1) % tiers[tier].count;
        }
    }
    free(stored);
}

static void rewrite_file(const struct file_head *head)
{
    if (ftruncate(monitor.fd, 0) != 0 || pwrite(monitor.fd, head, sizeof(*head), 0) != sizeof(*head) ||
        ftruncate(monitor.fd, place_of(TIERS, 0)) != 0) {
        file_failed("begin");
        return;
    }
    for (unsigned tier = 0; tier < TIERS; tier++) {
        for (unsigned i = 0; i < tiers[tier].count; i++) {
            if (monitor.tiers[tier].ring[i].time_ms)
                write_sample(tier, i, &monitor.tiers[tier].ring[i]);
        }
    }
}

/* A file with fewer figures is converted. One with more figures, or another interval, is begun anew. */
static void open_file(const char *data_dir)
{
    struct file_head head = { FILE_MAGIC, MONITOR_FIGURES, monitor.sample_s };
    struct file_head there = { 0 };
    char            *path;

    if (asprintf(&path, "%s/monitor", data_dir) < 0)
        abort();
    monitor.fd = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    free(path);
    if (monitor.fd < 0) {
        file_failed("open");
        return;
    }
    if (read(monitor.fd, &there, sizeof(there)) == sizeof(there) && there.magic == head.magic &&
        there.sample_s == head.sample_s && there.figures <= head.figures) {
        for (unsigned i = 0; i < TIERS; i++)
            read_tier(i, there.figures);
    }
    if (memcmp(&there, &head, sizeof(head)) != 0)
        rewrite_file(&head);
}

/* ---- taking them ---- */

static void join(struct sample *to, const struct sample *s)
{
    to->time_ms = s->time_ms;
    for (unsigned i = 0; i < MONITOR_FIGURES; i++) {
        if (figures[i].kind == COUNTED)
            to->value[i] += s->value[i];
        else if (s->value[i] > to->value[i])
            to->value[i] = s->value[i];
    }
}

static void keep(const struct sample *s)
{
    (void)pthread_mutex_lock(&monitor.lock);
    for (unsigned i = 0; i < TIERS; i++) {
        struct tier *t = &monitor.tiers[i];

        join(&t->growing, s);
        if (++t->grown < tiers[i].every)
            continue;
        t->growing.check = check_of(&t->growing, MONITOR_FIGURES);
        t->ring[t->next] = t->growing;
        write_sample(i, t->next, &t->growing);
        t->next = (t->next + 1) % tiers[i].count;
        t->growing = (struct sample){ 0 };
        t->grown = 0;
    }
    (void)pthread_mutex_unlock(&monitor.lock);
}

static void take_sample(const long long *now)
{
    struct sample s = { .time_ms = clock_unix_ms() };

    for (unsigned i = 0; i < MONITOR_FIGURES; i++) {
        s.value[i] = figures[i].kind == COUNTED ? now[i] - monitor.before[i] : now[i];
        monitor.before[i] = now[i];
    }
    keep(&s);
}

/* Over the seconds that are remembered: one that was quiet by chance is no rate. */
static void take_rates(const long long *now)
{
    long long *oldest = monitor.seconds[monitor.second];

    for (unsigned i = 0; i < MONITOR_FIGURES; i++) {
        atomic_store_explicit(&monitor.now[i], figures[i].kind == COUNTED ? (now[i] - oldest[i]) / RATE_S : now[i],
                              memory_order_relaxed);
        oldest[i] = now[i];
    }
    monitor.second = (monitor.second + 1) % RATE_S;
}

static void monitor_thread(UNUSED void *arg)
{
    long long now[MONITOR_FIGURES];

    for (unsigned second = 1; service_thread_await_second(&monitor.thread); second++) {
        read_figures(now);
        take_rates(now);
        if (second % monitor.sample_s == 0)
            take_sample(now);
    }
}

/* ---- life ---- */

void monitor_start(const char *data_dir, unsigned sample_s)
{
    monitor.sample_s = sample_s ? sample_s : 1;
    for (unsigned i = 0; i < TIERS; i++)
        monitor.tiers[i] = (struct tier){ .ring = mem_zalloc(tiers[i].count * sizeof(struct sample)) };
    monitor.fd = -1;
    if (data_dir)    /* else the samples stay in memory */
        open_file(data_dir);
    read_figures(monitor.before);
    for (unsigned i = 0; i < RATE_S; i++)
        memcpy(monitor.seconds[i], monitor.before, sizeof(monitor.before));
    take_rates(monitor.before);
    (void)service_thread_start(&monitor.thread, "monitor", monitor_thread, NULL);
}

void monitor_stop(void)
{
    service_thread_stop(&monitor.thread);
    for (unsigned i = 0; i < TIERS; i++) {
        free(monitor.tiers[i].ring);
        monitor.tiers[i].ring = NULL;
    }
    if (monitor.fd >= 0)
        (void)close(monitor.fd);
    monitor.fd = -1;
}

/* ---- asking ---- */

static json_t *sample_json(const struct sample *s)
{
    json_t *o = json_pack("{s:I}", "time_stamp", (json_int_t)s->time_ms);

    for (unsigned i = 0; i < MONITOR_FIGURES; i++)
        (void)json_object_set_new(o, figures[i].field, json_integer(s->value[i]));
    return o;
}

/* What finer tiers still have is not told twice. */
static uint64_t oldest_of(const struct tier *t, unsigned count)
{
    uint64_t oldest = UINT64_MAX;

    for (unsigned i = 0; i < count; i++) {
        if (t->ring[i].time_ms)
            oldest = min_u64(oldest, t->ring[i].time_ms);
    }
    return oldest;
}

json_t *monitor_history(uint64_t latest_s)
{
    uint64_t now_ms = clock_unix_ms();
    uint64_t from_ms = latest_s && latest_s * 1000 < now_ms ? now_ms - latest_s * 1000 : 1;
    json_t  *all = json_array();

    (void)pthread_mutex_lock(&monitor.lock);
    for (unsigned i = TIERS; i-- > 0;) {
        const struct tier *t = &monitor.tiers[i];
        uint64_t           to_ms = UINT64_MAX;

        for (unsigned finer = 0; t->ring && finer < i; finer++)
            to_ms = min_u64(to_ms, oldest_of(&monitor.tiers[finer], tiers[finer].count));
        for (unsigned n = 0; t->ring && n < tiers[i].count; n++) {
            const struct sample *s = &t->ring[(t->next + n) % tiers[i].count];

            if (s->time_ms >= from_ms && s->time_ms < to_ms)
                (void)json_array_append_new(all, sample_json(s));
        }
    }
    (void)pthread_mutex_unlock(&monitor.lock);
    return all;
}

void monitor_clear(void)
{
    (void)pthread_mutex_lock(&monitor.lock);
    for (unsigned i = 0; i < TIERS; i++) {
        struct tier *t = &monitor.tiers[i];

        if (t->ring)
            memset(t->ring, 0, tiers[i].count * sizeof(struct sample));
        t->growing = (struct sample){ 0 };
        t->grown = 0;
        t->next = 0;
    }
    if (monitor.fd >= 0 &&
        (ftruncate(monitor.fd, sizeof(struct file_head)) != 0 || ftruncate(monitor.fd, place_of(TIERS, 0)) != 0))
        file_failed("clear");
    (void)pthread_mutex_unlock(&monitor.lock);
}

bool monitor_is_counted(const char *field)
{
    for (unsigned i = 0; i < MONITOR_FIGURES; i++) {
        if (strcmp(figures[i].field, field) == 0)
            return figures[i].kind == COUNTED;
    }
    return false;
}

long long monitor_now(enum monitor_figure f)
{
    return atomic_load_explicit(&monitor.now[f], memory_order_relaxed);
}
