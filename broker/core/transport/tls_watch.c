/* tls_watch.c - see tls_watch.h. */
#include "broker/core/transport/tls_watch.h"

#include <stdlib.h>
#include <sys/stat.h>

#include "broker/lib/base/alarm.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/key_ring.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/pem.h"
#include "conf/settings/features/bundles.h"

struct watched {
    struct watched *next;
    char           *id;
    char           *certfile;
    uint64_t        loaded; /* the stamp of the files when they were last read */
    uint64_t        polled; /* at the last poll */
};

static struct watched *all_watched;
static _Thread_local char cause[256];

void tls_watch_note_cause(const char *subject, const char *reason)
{
    (void)snprintf(cause, sizeof(cause), "%s: %s", subject, reason);
}

void tls_watch_forget_cause(void)
{
    cause[0] = '\0';
}

static uint64_t add_to_stamp(uint64_t stamp, const struct conf *conf, const char *setting)
{
    char       *path = conf_expand_path(conf, setting);
    struct stat st = { 0 };

    if (*path)
        (void)stat(path, &st); /* a missing file, or PEM text, has the state of all zeros */

    const uint64_t parts[] = { stamp,
                               hash_view(view_of(path)),
                               st.st_ino,
                               (uint64_t)st.st_size,
                               (uint64_t)st.st_ctim.tv_sec,
                               (uint64_t)st.st_ctim.tv_nsec };

    free(path);
    return hash_view((struct view){ (const char *)parts, sizeof(parts) });
}

static uint64_t stamp_of(const struct conf *conf, const struct conf_ssl_options *o)
{
    const char *const files[] = { o->certfile, o->keyfile, o->cacertfile, o->dhfile, o->ocsp.issuer_pem };
    uint64_t          stamp = conf_bundle_changes(o->managed_certs) + key_ring_late_renewals();

    for (size_t i = 0; i < ARRAY_LEN(files); i++)
        stamp = add_to_stamp(stamp, conf, files[i]);
    for (size_t i = 0; i < o->sni_certs_count; i++)
        stamp = add_to_stamp(add_to_stamp(stamp, conf, o->sni_certs[i].certfile), conf, o->sni_certs[i].keyfile);
    return stamp;
}

static struct watched *find_watched(const char *id)
{
    struct watched *w = all_watched;

    while (w && strcmp(w->id, id) != 0)
        w = w->next;
    return w;
}

void tls_watch_record(const char *id, const struct conf *conf, const struct conf_ssl_options *o)
{
    struct watched *w = find_watched(id);

    if (!w) {
        w = mem_alloc(sizeof(*w));
        *w = (struct watched){ .next = all_watched, .id = mem_strdup(id) };
        all_watched = w;
    }
    tls_watch_forget_cause();
    free(w->certfile);
    w->certfile = conf_listener_tls_path(conf, o, BUNDLE_CHAIN);
    w->loaded = w->polled = stamp_of(conf, o);
}

bool tls_watch_poll(const char *id, const struct conf *conf, const struct conf_ssl_options *o)
{
    struct watched *w = find_watched(id);
    uint64_t        before;

    if (!w)
        return false;
    before = w->polled;
    w->polled = stamp_of(conf, o);
    if (w->polled == w->loaded || w->polled != before)
        return false;
    w->loaded = w->polled;
    tls_watch_forget_cause();
    return true;
}

void tls_watch_set_alarm(const char *id, const char *problem)
{
    char name[400], message[1400];

    (void)snprintf(name, sizeof(name), "listener_certificate/%s", id);
    if (!problem) {
        (void)alarm_deactivate(name);
        return;
    }
    log_error(NULL, "listener_certificate_unusable name=%s reason=\"%s\"", id, problem);
    (void)snprintf(message, sizeof(message), "listener %s: %s", id, problem);
    alarm_update(name, json_pack("{s:s}", "listener", id), message);
}

void tls_watch_report_load(const char *id, const char *failure)
{
    const struct watched  *w = find_watched(id);
    struct key_ring_status status = key_ring_status(w && w->certfile ? w->certfile : "", KEY_FOR_SERVER);
    const char *effect = failure ? failure : status.problem;
    char problem[sizeof(cause) + sizeof(status.problem) + 2];

    (void)snprintf(problem, sizeof(problem), "%s%s%s", cause, *cause && *effect ? "; " : "", effect);
    tls_watch_set_alarm(id, *problem ? problem : NULL);
    tls_watch_forget_cause();
    pem_free_certificates(status.chain);
}

void tls_watch_clear(void)
{
    while (all_watched) {
        struct watched *w = all_watched;

        all_watched = w->next;
        free(w->id);
        free(w->certfile);
        free(w);
    }
}
