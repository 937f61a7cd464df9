/* backend_redis.c - HGET, HMGET and HGETALL; one server, the master that sentinels name, or a cluster. */
#include <stdio.h>
#include <stdlib.h>
#include <strings.h>

#include "auth/backend/backend_driver.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/db/redis_cluster.h"

enum { WORDS_MAX = 64 };

struct command {
    size_t                count;
    struct text_template *words[WORDS_MAX];
    bool                  is_all;    /* HGETALL: the answer has the names */
};

/* ---- the command ---- */

static void unprepare(struct backend *b)
{
    struct command *c = b->prepared;

    for (size_t i = 0; c && i < c->count; i++)
        template_free(c->words[i]);
    free(c);
}

static enum status prepare(struct backend *b, char *error, size_t error_size)
{
    struct command *c = mem_zalloc(sizeof(*c));
    struct view     rest = template_text(b->question), word;
    char            verb[16] = "";

    b->prepared = c;
    while (c->count < WORDS_MAX && redis_next_word(&rest, &word))
        c->words[c->count++] = template_new(word);
    if (c->count > 0 && template_text(c->words[0]).len < sizeof(verb))
        memcpy(verb, template_text(c->words[0]).p, template_text(c->words[0]).len);
    c->is_all = strcasecmp(verb, "HGETALL") == 0;
    if ((c->is_all && c->count == 2) || (strcasecmp(verb, "HMGET") == 0 && c->count > 2) ||
        (strcasecmp(verb, "HGET") == 0 && c->count == 3))
        return ST_OK;
    (void)snprintf(error, error_size, "cmd should be HGET KEY FIELD, HMGET KEY FIELD... or HGETALL KEY");
    return ST_INVALID;
}

/* ---- connections ---- */

/* One of the two is set. */
struct connection {
    struct redis         *server;
    struct redis_cluster *cluster;
};

static void disconnect(void *connection)
{
    struct connection *c = connection;

    redis_disconnect(c->server);
    redis_cluster_disconnect(c->cluster);
    free(c);
}

static void *connect_redis(struct backend *b, char *error, size_t error_size)
{
    struct redis_server s = { .server = backend_server(b),
                              .sentinel = b->o.redis_type == CONF_REDIS_SENTINEL ? b->o.sentinel : NULL,
                              .sentinels = b->o.servers,
                              .sentinel_username = b->o.sentinel_username,
                              .sentinel_password = b->o.sentinel_password };
    struct connection  *c = mem_zalloc(sizeof(*c));

    if (b->o.redis_type == CONF_REDIS_CLUSTER) {
        s.server.database = "";    /* a cluster has only database 0 */
        c->cluster = redis_cluster_connect(&s, &b->o.servers, error, error_size);
    } else {
        c->server = redis_connect(&s, error, error_size);
    }
    if (c->server || c->cluster)
        return c;
    free(c);
    return NULL;
}

/* Follows one redirect of a cluster. ST_CLOSED also when the master of the key is away: the caller connects again,
 * which reads the slots anew, and repeats the command once. */
static enum status call_owner(const struct connection *c, int argc, const char *const *argv, const size_t *lengths,
                              uint64_t deadline_ms, redisReply **reply, char *error, size_t error_size)
{
    struct redis *server = c->server;
    char          redirect[300];
    enum status   st;

    if (c->cluster)
        server = redis_cluster_node(c->cluster, (struct view){ argv[1], lengths[1] }, error, error_size);
    if (!server)
        return ST_CLOSED;
    st = redis_call(server, argc, argv, lengths, deadline_ms, reply, error, error_size);
    if (st != ST_INVALID || !c->cluster || (strncmp(error, "MOVED ", 6) != 0 && strncmp(error, "ASK ", 4) != 0))
        return st;
    (void)snprintf(redirect, sizeof(redirect), "%s", error);
    server = redis_cluster_follow(c->cluster, redirect, deadline_ms, error, error_size);
    return server ? redis_call(server, argc, argv, lengths, deadline_ms, reply, error, error_size) : ST_CLOSED;
}

/* ---- the question ---- */

static struct view text_of(const redisReply *r)
{
    return r->str ? (struct view){ r->str, r->len } : VIEW_NONE;
}

static json_t *read_reply(const struct command *cmd, const redisReply *reply)
{
    json_t *rows = json_array(), *row;
    size_t  fields = cmd->count - 2;

    if (reply->type == REDIS_REPLY_NIL || (reply->type == REDIS_REPLY_ARRAY && reply->elements == 0))
        return rows;
    row = json_object();
    for (size_t i = 0; cmd->is_all && i + 1 < reply->elements; i += 2) {
        char *name = mem_strndup(text_of(reply->element[i]));

        backend_set(row, name, text_of(reply->element[i + 1]));
        free(name);
    }
    for (size_t i = 0; !cmd->is_all && i < fields; i++) {
        char *name = mem_strndup(template_text(cmd->words[i + 2]));

        if (reply->type != REDIS_REPLY_ARRAY)
            backend_set(row, name, text_of(reply));
        else if (i < reply->elements)
            backend_set(row, name, text_of(reply->element[i]));
        free(name);
    }
    (void)json_array_append_new(rows, row);
    return rows;
}

static enum status ask(struct backend *b, void *connection, const struct backend_request *r, uint64_t deadline_ms,
                       json_t **rows, char *error, size_t error_size)
{
    const struct command *cmd = b->prepared;
    struct backend_values values = { r, 0 };
    struct buffer         words[WORDS_MAX];
    const char           *argv[WORDS_MAX];
    size_t                lengths[WORDS_MAX];
    redisReply           *reply = NULL;
    enum status           st;

    for (size_t i = 0; i < cmd->count; i++) {
        buffer_init(&words[i]);
        if (!template_render(cmd->words[i], backend_next_value, &values, TEMPLATE_EMPTY, &words[i]))
            assert(false && "a value is always found");
        argv[i] = buffer_view(&words[i]).p;
        lengths[i] = buffer_len(&words[i]);
    }
    st = call_owner(connection, (int)cmd->count, argv, lengths, deadline_ms, &reply, error, error_size);
    if (st == ST_OK)
        *rows = read_reply(cmd, reply);
    freeReplyObject(reply);
    for (size_t i = 0; i < cmd->count; i++)
        buffer_fini(&words[i]);
    return st;
}

const struct backend_driver backend_redis = { 6379, prepare, unprepare, connect_redis, ask, disconnect };
