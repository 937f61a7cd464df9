/* inside_client.c - see inside_client.h. */
#include "broker/admin/archive/inside_client.h"

#include <errno.h>
#include <netinet/in.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <unistd.h>

#include "broker/admin/queries/ask.h"
#include "broker/core/broker.h"
#include "broker/core/delayed/delayed_sender.h"
#include "broker/core/durable/session/session_copy.h"
#include "broker/core/session/registry.h"
#include "broker/core/transport/listener.h"
#include "broker/core/worker.h"
#include "broker/lib/base/buffer.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/mqtt/property.h"

enum { ANSWER_S = 10 };

struct inside_client {
    struct broker   *broker;
    struct conf     *conf;         /* the broker's, with one listener more */
    struct listener *listener;
    int              accepting;    /* on loopback, any port */
    unsigned         next_worker;
    int              fd;           /* our end of the session that is being made; -1: none */
};

/* ---- life ---- */

/* What the node runs on, and a listener that asks nobody who he is and that nobody can reach. */
static struct conf *load_conf(const struct broker *b, const char *name)
{
    char               bind[80], authn[80];
    const char *const  more[] = { bind, authn };
    struct conf_source source = b->source;
    const char       **overrides = mem_alloc((source.override_count + ARRAY_LEN(more)) * sizeof(*overrides));
    struct conf_report report;
    struct conf       *conf = NULL;

    (void)snprintf(bind, sizeof(bind), "listeners.tcp.%s.bind=\"127.0.0.1:0\"", name);
    (void)snprintf(authn, sizeof(authn), "listeners.tcp.%s.enable_authn=false", name);
    for (size_t i = 0; i < source.override_count; i++)
        overrides[i] = source.overrides[i];
    for (size_t i = 0; i < ARRAY_LEN(more); i++)
        overrides[source.override_count++] = more[i];
    source.overrides = overrides;
    conf_report_init(&report);
    if (conf_load(&source, &conf, &report) != ST_OK)
        log_error(NULL, "inside_client_failed reason=\"the configuration file has errors now\"");
    conf_report_fini(&report);
    free(overrides);
    return conf;
}

static int open_loopback(void)
{
    struct sockaddr_in any = { .sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK) };
    int                fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);

    if (fd >= 0 && bind(fd, (struct sockaddr *)&any, sizeof(any)) == 0 && listen(fd, 4) == 0)
        return fd;
    log_error(NULL, "inside_client_failed reason=\"%s\"", strerror(errno));
    if (fd >= 0)
        (void)close(fd);
    return -1;
}

struct inside_client *inside_client_new(struct broker *b, const char *listener_name)
{
    struct inside_client *c = mem_zalloc(sizeof(*c));

    c->broker = b;
    c->fd = -1;
    c->accepting = open_loopback();
    c->conf = load_conf(b, listener_name);
    if (c->accepting >= 0 && c->conf &&
        listener_start_inside(b, conf_listener_find(c->conf, CONF_TCP, listener_name), c->conf, &c->listener) == ST_OK)
        return c;
    inside_client_free(c);
    return NULL;
}

void inside_client_free(struct inside_client *c)
{
    if (!c)
        return;
    inside_client_leave(c);
    if (c->accepting >= 0)
        (void)close(c->accepting);
    listener_unref(c->listener);
    conf_unref(c->conf);
    free(c);
}

/* ---- questions to workers ---- */

struct session_question {
    struct question  question;    /* first */
    struct view      client_id;   /* owned */
    atomic_bool      exists;
    atomic_bool      connected;
    struct listener *listener;    /* one reference, or NULL */
    int              fd;
};

static void free_question(struct question *question)
{
    struct session_question *q = (struct session_question *)question;

    listener_unref(q->listener);
    free((char *)(uintptr_t)q->client_id.p);
    free(q);
}

static void look_for_session(struct worker *w, struct question *question)
{
    struct session_question *q = (struct session_question *)question;
    const struct session    *s = registry_session_on(w->broker->registry, q->client_id, w);

    if (s)
        atomic_store(&q->exists, true);
    if (s && s->connection)
        atomic_store(&q->connected, true);
}

/* ST_EXISTS: a worker has the session in memory, or if `connected` is set, has its client. */
static enum status ask_workers(struct inside_client *c, struct view client_id, bool connected)
{
    struct session_question *q = mem_zalloc(sizeof(*q));
    enum status              st = ST_AGAIN;

    question_init(&q->question, look_for_session, free_question);
    q->client_id = (struct view){ mem_strndup(client_id), client_id.len };
    if (question_ask(&q->question, c->broker, ASK_ALL))
        st = atomic_load(connected ? &q->connected : &q->exists) ? ST_EXISTS : ST_OK;
    question_unref(&q->question);
    return st;
}

enum status inside_client_check_new(struct inside_client *c, struct view client_id)
{
    enum status st = ask_workers(c, client_id, false);

    if (st != ST_OK || !c->broker->durable)
        return st;
    st = session_is_stored(c->broker->durable, client_id);    /* to connect would replace its expiry, will and owner */
    return st == ST_OK ? ST_EXISTS : st == ST_NOT_FOUND ? ST_OK : st;
}

static void adopt(struct worker *w, struct question *question)
{
    const struct session_question *q = (const struct session_question *)question;

    listener_adopt(q->listener, w, q->fd);
}

/* The worker owns fd from now on, whether or not it answers in time. */
static void give_to_worker(struct inside_client *c, int fd)
{
    struct session_question *q = mem_zalloc(sizeof(*q));

    question_init(&q->question, adopt, free_question);
    q->listener = listener_ref(c->listener);
    q->fd = fd;
    (void)!question_ask(&q->question, c->broker, (int)(c->next_worker++ % c->broker->worker_count));
    question_unref(&q->question);
}

/* ---- MQTT ---- */

/* One end; the other is at a worker. Somebody else may knock at the port: he is sent away. */
static int open_pair(struct inside_client *c)
{
    struct timeval     limit = { ANSWER_S, 0 };
    struct sockaddr_in ours;
    struct sockaddr_in theirs;
    struct sockaddr_in to;
    socklen_t          len = sizeof(to);
    int                near = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    int                far = -1;

    if (near < 0 || getsockname(c->accepting, (struct sockaddr *)&to, &len) != 0 ||
        connect(near, (struct sockaddr *)&to, sizeof(to)) != 0)
        goto failed;
    len = sizeof(ours);
    if (getsockname(near, (struct sockaddr *)&ours, &len) != 0)
        goto failed;
    do {
        if (far >= 0)
            (void)close(far);
        len = sizeof(theirs);
        far = accept4(c->accepting, (struct sockaddr *)&theirs, &len, SOCK_CLOEXEC | SOCK_NONBLOCK);
    } while (far >= 0 && (theirs.sin_port != ours.sin_port || theirs.sin_addr.s_addr != ours.sin_addr.s_addr));
    if (far < 0)
        goto failed;
    (void)setsockopt(near, SOL_SOCKET, SO_RCVTIMEO, &limit, sizeof(limit));
    give_to_worker(c, far);
    return near;
failed:
    log_error(NULL, "inside_client_failed reason=\"%s\"", strerror(errno));
    if (near >= 0)
        (void)close(near);
    return -1;
}

static void put_will(struct connect_will *to, struct buffer *props, const struct inside_session *s)
{
    const struct message *m = s->will;

    *to = (struct connect_will){ .present = true,
                                 .retain = (m->flags & MESSAGE_RETAIN) != 0,
                                 .qos = m->qos,
                                 .topic = message_topic(m),
                                 .payload = message_payload(m) };
    buffer_append_view(props, message_props(m));
    props_put_u32(props, PROP_WILL_DELAY, s->will_delay_s);
    if (m->flags & MESSAGE_EXPIRES)
        props_put_u32(props, PROP_MESSAGE_EXPIRY, m->expiry_s);
}

/* No clean start, no keep alive. The password is the owner (session_identity_of()), followed by the
 * will's sender record (will_put_sender()), or in MQTT 3 by the expiry (restored_expiry_s()). */
static bool send_connect(int fd, const struct inside_session *s)
{
    struct connect packet = { .protocol_name = VIEW("MQTT"), .version = MQTT_5_0, .client_id = s->client_id };
    struct buffer  owner, props, will_props, b;
    bool           ok;

    buffer_init(&owner);
    buffer_init(&props);
    buffer_init(&will_props);
    buffer_init(&b);
    put_le(&owner, s->owner, 8);
    if (s->will && buffer_len(&owner) + s->will->sender_len <= UINT16_MAX)
        buffer_append_view(&owner, delayed_sender_of(s->will));
    if (!s->will && (s->version == MQTT_3_1 || s->version == MQTT_3_1_1)) {
        packet.version = s->version;
        packet.protocol_name = s->version == MQTT_3_1 ? VIEW("MQIsdp") : VIEW("MQTT");
        put_le(&owner, s->expiry_s, 4);
    }
    packet.has_username = s->username.len > 0 || packet.version != MQTT_5_0; /* [MQTT311-3.1.2-22] */
    packet.username = s->username;
    packet.has_password = true;
    packet.password = buffer_view(&owner);
    props_put_u32(&props, PROP_SESSION_EXPIRY, s->expiry_s);
    if (s->will)
        put_will(&packet.will, &will_props, s);
    encode_connect(&b, &packet, buffer_view(&props), buffer_view(&will_props));
    ok = send(fd, buffer_view(&b).p, buffer_len(&b), MSG_NOSIGNAL) == (ssize_t)buffer_len(&b);
    buffer_fini(&b);
    buffer_fini(&will_props);
    buffer_fini(&props);
    buffer_fini(&owner);
    return ok;
}

/* CONNACK's flags and reason code. Its properties may follow in their own time: nobody reads them. */
static bool read_connack(int fd, bool *present, int *code)
{
    unsigned char head[4];
    size_t        got = 0;

    while (got < sizeof(head)) {
        ssize_t n = recv(fd, head + got, sizeof(head) - got, 0);

        if (n < 0 && errno == EINTR)
            continue;
        if (n <= 0)
            return false;
        got += (size_t)n;
    }
    *present = head[2] & 1;
    *code = head[3];
    return head[0] == 0x20 && head[1] < 0x80;
}

static void disconnect(struct inside_client *c, struct view packet)
{
    char bytes[4096];

    if (c->fd < 0)
        return;
    (void)send(c->fd, packet.p, packet.len, MSG_NOSIGNAL);
    while (recv(c->fd, bytes, sizeof(bytes), 0) > 0) {}
    (void)close(c->fd);
    c->fd = -1;
}

void inside_client_leave(struct inside_client *c)
{
    disconnect(c, VIEW("\xe0\0"));
}

/* The listener asks for no login, so only the owner of an existing session causes this code, in MQTT 5 or MQTT 3. */
static bool is_other_owner(int code)
{
    return code == RC_NOT_AUTHORIZED || code == reason_v3_connack(RC_NOT_AUTHORIZED);
}

static enum status connect_as(struct inside_client *c, const struct inside_session *s, bool *present)
{
    int  code = -1;
    bool answered;

    assert(c->fd < 0);
    c->fd = open_pair(c);
    if (c->fd < 0)
        return ST_IO;
    answered = send_connect(c->fd, s) && read_connack(c->fd, present, &code);
    if (answered && code == 0)
        return ST_OK;
    inside_client_leave(c);
    if (answered && is_other_owner(code))
        return ST_EXISTS;
    log_error(NULL, "inside_client_refused clientid=\"%.*s\" code=%d", VIEW_ARG(s->client_id), code);
    return answered ? ST_DENIED : ST_AGAIN;
}

enum status inside_client_make(struct inside_client *c, const struct inside_session *s)
{
    enum status st = inside_client_check_new(c, s->client_id);
    bool        present = false;

    if (st == ST_OK)
        st = connect_as(c, s, &present);
    if (st != ST_OK || !present)
        return st;
    inside_client_leave(c);    /* its client came in between */
    return ST_EXISTS;
}

enum status inside_client_leave_will(struct inside_client *c, const struct inside_session *s)
{
    enum status st = s->expiry_s == 0 ? inside_client_check_new(c, s->client_id) : ask_workers(c, s->client_id, true);
    bool        present = false;

    if (st == ST_OK)
        st = connect_as(c, s, &present);
    disconnect(c, VIEW("\xe0\1\4"));    /* Disconnect with Will Message */
    return st;
}
