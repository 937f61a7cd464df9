/* connector_redis.c - a command for each record; a batch is written before the first answer is read. */
#include <stdio.h>
#include <stdlib.h>

#include "bridge/delivery/connector.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/db/redis_cluster.h"
#include "broker/lib/client/tls_files.h"

enum { WORDS_MAX = 64, AHEAD_MAX = 128 };    /* commands written before an answer is read: both sides have room for so many */

#define SERVER(F)                                                                              \
    F(RAW,      parameters, NULL,         NULL, "The server: redis_type, server, servers, sentinel, database, username, password.") \
    F(DURATION, connect_timeout, "10s",   NULL, "Connection timeout.")                         \
    F(TLS,      ssl, NULL,                NULL, "TLS settings.")
CONF_SECTION(redis_connector, SERVER)

#define PARAMETERS(F)                                                                          \
    F(STRING,  redis_type, "single",      NULL, "single, sentinel or cluster.")                \
    F(STRING,  server, "127.0.0.1:6379",  NULL, "single: HOST[:PORT].")                        \
    F(STRINGS, servers, "",               NULL, "sentinel: the sentinels; cluster: some of its servers.") \
    F(STRING,  sentinel, "",              NULL, "sentinel: the name they know the master by.") \
    F(STRING,  database, "0",             NULL, "Number of the database.")                     \
    F(STRING,  username, "",              NULL, "User name, if the server uses ACLs.")         \
    F(SECRET,  password, "",              NULL, "Password; file://PATH reads it from a file.") \
    F(UINT,    pool_size, "8",            NULL, "No effect: each action has a connection and sends in batches.")
CONF_SECTION(redis_parameters, PARAMETERS)

#define ACTION(F)                                                                              \
    F(STRINGS, command_template, "",      NULL, "The command's words, such as [HSET, \"last:${clientid}\", payload, \"${payload}\"].")
CONF_SECTION(redis_action, ACTION)

struct link_redis {
    const struct connector_place *place;
    struct redis                 *redis;        /* or */
    struct redis_cluster         *cluster;
    bool                          has_moved;    /* keys have, from one server of the cluster to another */
    struct tls_files              tls;
    struct conf_section           settings;
    char                         *host;
    struct text_template         *words[WORDS_MAX];
    int                           count;
};

static void close_link(void *link)
{
    struct link_redis *l = link;

    redis_disconnect(l->redis);
    redis_cluster_disconnect(l->cluster);
    for (int i = 0; i < l->count; i++)
        template_free(l->words[i]);
    tls_files_fini(&l->tls);
    conf_section_free(&l->settings);
    free(l->host);
    free(l);
}

/* ---- sending ---- */

/* Of a command the word after its name says where it goes. False: nobody there, with d->error. */
static bool write_one(struct link_redis *l, struct batch *d, struct delivery_item *item, struct redis **to,
                      uint64_t deadline_ms)
{
    struct buffer words[WORDS_MAX];
    const char   *argv[WORDS_MAX];
    size_t        lengths[WORDS_MAX];
    enum status   st = ST_CLOSED;

    for (int i = 0; i < l->count; i++) {
        buffer_init(&words[i]);
        delivery_text(d, item, l->words[i], &words[i]);
        argv[i] = buffer_view(&words[i]).p;
        lengths[i] = buffer_len(&words[i]);
    }
    *to = l->cluster ? redis_cluster_node(l->cluster, buffer_view(&words[l->count > 1]), d->error, sizeof(d->error))
                     : l->redis;
    if (*to) {
        st = redis_write(*to, l->count, argv, lengths, deadline_ms);
        if (st != ST_OK)
            (void)snprintf(d->error, sizeof(d->error), "the server ended the connection");
    }
    for (int i = 0; i < l->count; i++)
        buffer_fini(&words[i]);
    return st == ST_OK;
}

/* Full memory, a replica, loading: that passes. What is said of the command itself does not. */
static enum delivery_outcome outcome_of(const char *error)
{
    static const char *const refused[] = { "WRONGTYPE",        "ERR wrong number", "ERR unknown command",
                                           "ERR value is not", "ERR syntax",       "ERR hash value" };

    for (size_t i = 0; i < ARRAY_LEN(refused); i++)
        if (strncmp(error, refused[i], strlen(refused[i])) == 0)
            return i == 2 ? DELIVERY_AGAIN
                          : DELIVERY_REFUSED; /* an unknown command is the statement's fault, not the record's */
    return DELIVERY_AGAIN;
}

static bool read_one(struct link_redis *l, struct batch *d, struct delivery_item *item, struct redis *from,
                     uint64_t deadline_ms)
{
    redisReply *reply = NULL;

    if (redis_read(from, deadline_ms, &reply, d->error, sizeof(d->error)) != ST_OK)
        return false;
    if (reply->type == REDIS_REPLY_ERROR && strncmp(reply->str, "MOVED ", 6) == 0)
        l->has_moved = true;
    if (reply->type == REDIS_REPLY_ERROR)
        delivery_judge(d, item, outcome_of(reply->str), "%s", reply->str);
    else
        item->outcome = DELIVERY_DONE;
    freeReplyObject(reply);
    return true;
}

static bool send_batch(void *link, struct batch *d)
{
    struct link_redis *l = link;
    uint64_t           deadline_ms = clock_monotonic_ms() + l->place->timeout_ms;
    struct redis      *to[AHEAD_MAX];

    for (size_t from = 0; from < d->count && !l->has_moved; from += AHEAD_MAX) {
        size_t n = min_size(d->count - from, AHEAD_MAX);

        for (size_t i = 0; i < n; i++)
            if (!write_one(l, d, &d->items[from + i], &to[i], deadline_ms))
                return false;
        for (size_t i = 0; i < n; i++)
            if (!read_one(l, d, &d->items[from + i], to[i], deadline_ms))
                return false;
    }
    if (!l->has_moved)
        return true;
    (void)snprintf(d->error, sizeof(d->error), "the cluster's keys have moved");    /* who has them is asked anew */
    return false;
}

/* ---- life ---- */

static bool read_command(struct link_redis *l, char *error, size_t error_size)
{
    const struct redis_action *a = l->place->parameters;

    if (!a)
        return true;
    if (a->command_template.count == 0 || a->command_template.count > WORDS_MAX) {
        (void)snprintf(error, error_size, "command_template should have 1 to %d words", WORDS_MAX);
        return false;
    }
    for (size_t i = 0; i < a->command_template.count; i++)
        l->words[l->count++] = template_new(view_of(a->command_template.items[i]));
    return true;
}

static enum status connect_link(struct link_redis *l, char *error, size_t error_size)
{
    const struct redis_connector  *s = l->place->server;
    const struct redis_parameters *p = l->settings.settings;
    bool                           sentinel = strcmp(p->redis_type, "sentinel") == 0, cluster = strcmp(p->redis_type, "cluster") == 0;
    struct redis_server            server = { .server = { .database = p->database,
                                               .username = p->username,
                                               .password = p->password,
                                               .tls = s->ssl.enable ? &l->tls.tls : NULL,
                                               .connect_timeout_ms = s->connect_timeout },
                                   .sentinel = sentinel ? p->sentinel : NULL,
                                   .sentinels = p->servers };

    if (cluster) {
        l->cluster = redis_cluster_connect(&server, &p->servers, error, error_size);
        return l->cluster ? ST_OK : ST_IO;
    }
    if (!sentinel && strcmp(p->redis_type, "single") != 0) {
        (void)snprintf(error, error_size, "redis_type should be single, sentinel or cluster");
        return ST_INVALID;
    }
    if (!server_split_address(p->server, 6379, &l->host, &server.server.port)) {
        (void)snprintf(error, error_size, "server should be HOST[:PORT]");
        return ST_INVALID;
    }
    server.server.host = l->host;
    l->redis = redis_connect(&server, error, error_size);
    return l->redis ? ST_OK : ST_IO;
}

static enum status open_link(const struct connector_place *p, void **out, char *error, size_t error_size)
{
    const struct redis_connector *s = p->server;
    struct link_redis            *l = mem_zalloc(sizeof(*l));
    enum status                   st = ST_INVALID;
    struct buffer                 why;

    buffer_init(&why);
    l->place = p;
    tls_files_init(&l->tls, &s->ssl, (struct conf *)(uintptr_t)p->conf);
    if (conf_section_read(redis_parameters_schema(), p->conf, s->parameters, &l->settings, &why) != ST_OK)
        (void)snprintf(error, error_size, "%.*s", VIEW_ARG(buffer_view(&why)));
    else if (read_command(l, error, error_size))
        st = connect_link(l, error, error_size);
    buffer_fini(&why);
    if (st == ST_OK)
        *out = l;
    else
        close_link(l);
    return st;
}

/* Of a cluster somebody; whoever else is away shows when something is for him. */
static bool check(void *link, char *error, size_t error_size)
{
    struct link_redis *l = link;
    struct redis      *redis = l->cluster ? redis_cluster_node(l->cluster, VIEW(""), error, error_size) : l->redis;
    redisReply        *reply = NULL;
    const char        *ping = "PING";
    enum status        st = ST_CLOSED;

    if (redis)
        st = redis_call(redis, 1, &ping, &(size_t){ 4 }, clock_monotonic_ms() + l->place->timeout_ms, &reply, error, error_size);
    freeReplyObject(reply);
    return st == ST_OK;
}

const struct connector_type connector_redis = {
    .name = "redis",
    .title = "Redis",
    .server = redis_connector_schema,
    .action = redis_action_schema,
    .inflight = 1000,
    .open = open_link,
    .close = close_link,
    .check = check,
    .send = send_batch,
};
