/* mqtt_link_open.c - opens, shares and closes the connections of links. Declared in mqtt_link.h. */
#include <stdio.h>
#include <stdlib.h>
#include <sys/eventfd.h>
#include <unistd.h>

#include "bridge/connectors/mqtt_connection.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/client/server.h"

enum { OPENING_POLL_MS = 10 };

static struct {
    pthread_mutex_t         lock;
    struct mqtt_connection *first;
} shared = { .lock = PTHREAD_MUTEX_INITIALIZER };

static struct mqtt_link *add_link(struct mqtt_connection *c, const struct mqtt_receiver *source)
{
    struct mqtt_link *l = mem_zalloc(sizeof(*l));

    l->connection = c;
    l->wake_fd = -1;
    if (source && source->name) {
        l->source = mem_strdup(source->name);
        mqtt_filters_read(&l->filters, source->parameters);
    }
    l->next = c->links;
    c->links = l;
    return l;
}

static void remove_link(struct mqtt_link *l)
{
    struct mqtt_connection *c = l->connection;
    struct mqtt_link      **at = &c->links;

    while (*at != l)
        at = &(*at)->next;
    *at = l->next;
    mqtt_filters_fini(&l->filters);
    buffer_fini(&l->inbox);
    buffer_fini(&l->current);
    free(l->source);
    free(l);
}

static struct mqtt_link *attach(struct mqtt_connection *c, const struct mqtt_link_options *o)
{
    struct mqtt_link *l = c->links;

    while (l && !(o->self.name && l->source && strcmp(l->source, o->self.name) == 0))
        l = l->next;
    if (l && !l->attached) {
        mqtt_filters_fini(&l->filters);
        mqtt_filters_read(&l->filters, o->self.parameters);
    } else {
        l = add_link(c, l ? NULL : &o->self);    /* a probe of a source that runs takes none of its messages */
    }
    l->attached = true;
    l->timeout_ms = o->login.timeout_ms;
    l->wake_fd = c->share_key ? eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK) : -1;
    if (c->share_key && l->wake_fd < 0)
        (void)mqtt_connection_fail(c, ST_IO, "no file descriptor is left");
    return l;
}

static struct mqtt_connection *connection_new(const struct mqtt_link_options *o)
{
    struct mqtt_connection *c = mem_zalloc(sizeof(*c));

    (void)pthread_mutex_init(&c->lock, NULL);
    if (o->share_key) {
        c->share_key = mem_strdup(o->share_key);
        c->traffic = mqtt_traffic_of((struct view){ o->share_key, strcspn(o->share_key, " ") });
    }
    for (size_t i = 0; i < o->receiver_count; i++) {
        struct mqtt_link *l = add_link(c, &o->receivers[i]);

        if (!mqtt_filters_are_valid(&l->filters)) /* that source never opens its link */
            remove_link(l);
    }
    c->next = shared.first;
    shared.first = c;
    return c;
}

static void connection_unref(struct mqtt_connection *c, bool for_good)
{
    struct mqtt_connection **at = &shared.first;
    bool                     last;

    (void)pthread_mutex_lock(&shared.lock);
    last = --c->refs == 0;
    while (last && *at != c)
        at = &(*at)->next;
    if (last)
        *at = c->next;
    (void)pthread_mutex_unlock(&shared.lock);
    if (!last)
        return;
    if (c->stream && c->failure == ST_OK)
        mqtt_say_goodbye(c->stream, c->limits.version);
    if (c->stream)
        stream_close(c->stream);
    while (c->links)
        remove_link(c->links);
    mqtt_session_close(c->session, for_good);
    buffer_fini(&c->in);
    buffer_fini(&c->out);
    buffer_fini(&c->owed);
    (void)pthread_mutex_destroy(&c->lock);
    free(c->ids);
    free(c->received);
    free(c->share_key);
    free(c);
}

/* A connection whose lock is taken is in use. If it has just failed, its links find that out. */
static bool has_failed(struct mqtt_connection *c)
{
    return pthread_mutex_trylock(&c->lock) == 0 && mqtt_connection_unlock(c, c->failure) != ST_OK;
}

/* The newest connection of a key stands first, and only it can be in use. */
static struct mqtt_connection *find_shared(const char *key)
{
    struct mqtt_connection *c = key ? shared.first : NULL;

    while (c && !(c->share_key && strcmp(c->share_key, key) == 0))
        c = c->next;
    return c && !has_failed(c) ? c : NULL;
}

bool mqtt_link_is_up(const char *key_prefix)
{
    bool up = false;

    (void)pthread_mutex_lock(&shared.lock);
    for (struct mqtt_connection *c = shared.first; c && !up; c = c->next)
        up = c->share_key && view_starts_with(view_of(c->share_key), view_of(key_prefix)) && atomic_load(&c->opened) &&
             !has_failed(c);
    (void)pthread_mutex_unlock(&shared.lock);
    return up;
}

static void establish(struct mqtt_connection *c, const struct mqtt_link_options *o)
{
    const struct mqtt_login *login = &o->login;
    char           error[200] = "stopped";
    struct stream *stream = mqtt_connect(login, &c->limits, &c->in, error, sizeof(error));

    if (stream && o->on_connack)
        o->on_connack(o, &c->limits);
    (void)pthread_mutex_lock(&c->lock);
    c->stream = stream;
    if (stream) {
        c->id_count = c->limits.window + MQTT_CONTROL_IDS;
        if (o->data_dir) {    /* a second window of IDs for exchanges that are left over */
            c->session =
                mqtt_session_open(login, &c->limits, min_u32(c->id_count + c->limits.window, UINT16_MAX), o->data_dir);
            c->id_count = mqtt_session_id_count(c->session);
        }
        c->ids = mem_zalloc(c->id_count * sizeof(*c->ids));
        c->opened_ms = c->spoken_ms = c->heard_ms = clock_monotonic_ms();
        if (c->traffic)
            (void)atomic_fetch_add(&c->traffic->connections, 1);
        mqtt_connection_sort_packets(c);
    } else {
        (void)mqtt_connection_fail(c, ST_IO, error);
    }
    (void)mqtt_connection_unlock(c, ST_OK);
    atomic_store(&c->opened, true);
}

struct mqtt_link *mqtt_link_open(const struct mqtt_link_options *o, char *error, size_t error_size)
{
    struct mqtt_connection *c;
    struct mqtt_link       *l = NULL;
    bool                    is_new;

    (void)pthread_mutex_lock(&shared.lock);
    c = find_shared(o->share_key);
    is_new = !c;
    if (is_new)
        c = connection_new(o);
    c->refs++;
    (void)pthread_mutex_unlock(&shared.lock);
    if (is_new)
        establish(c, o);
    while (!atomic_load(&c->opened) && !server_is_given_up())
        (void)!server_wait_any(NULL, 0, clock_monotonic_ms() + OPENING_POLL_MS);
    (void)pthread_mutex_lock(&c->lock);
    if (c->stream && c->failure == ST_OK)
        l = attach(c, o);
    else
        (void)snprintf(error, error_size, "%s", c->failure != ST_OK ? c->reason : "stopped");
    (void)mqtt_connection_unlock(c, ST_OK);
    if (!l)
        connection_unref(c, false);
    return l;
}

void mqtt_link_close(struct mqtt_link *l, bool for_good)
{
    struct mqtt_connection *c;
    bool                    unfinished;

    if (!l)
        return;
    c = mqtt_connection_lock(l);
    unfinished = l->unsettled != 0 || (l->source && for_good);
    for (uint32_t i = 0; i < c->id_count; i++) {
        if (c->ids[i].owner == l) {
            c->ids[i].owner = NULL;
            unfinished = true;
        }
    }
    /* Only a new connection makes the server send again what is not acknowledged. */
    if (unfinished && c->failure == ST_OK) {
        mqtt_say_goodbye(c->stream, c->limits.version);
        (void)mqtt_connection_fail(c, ST_CLOSED, "another action or source ended the shared connection");
    }
    if (l->wake_fd >= 0)
        (void)close(l->wake_fd);
    l->wake_fd = -1;
    l->attached = false;
    buffer_clear(&l->inbox);
    if (!l->source)
        remove_link(l);
    (void)mqtt_connection_unlock(c, ST_OK);
    connection_unref(c, for_good);
}
