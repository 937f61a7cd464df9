/* pub_sub.c - see pub_sub.h. */
#include "broker/edge/pub_sub.h"

#include <errno.h>
#include <getopt.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "broker/lib/base/clock.h"
#include "broker/lib/base/file_io.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/os/thread.h"
#include "broker/lib/base/random.h"
#include "broker/lib/client/mqtt_client.h"
#include "broker/lib/client/server.h"
#include "broker/lib/mqtt/property_text.h"
#include "broker/lib/mqtt/topic.h"

static const char usage[] =
    "Usage: mainspring-edge pub -t TOPIC (-m TEXT | -f FILE | -l) [OPTION]...\n"
    "       mainspring-edge sub -t FILTER [-t FILTER]... [OPTION]...\n"
    "  -h, --host HOST; -p, --port PORT; --url mqtt-tcp://HOST:PORT or tls+mqtt-tcp://HOST:PORT\n"
    "  -V, --version 3|4|5; -i, --identifier ID; -u, --user NAME; -P, --password TEXT\n"
    "  -k, --keepalive SECONDS; -c, --clean_session true|false; -q, --qos 0|1|2; -r, --retain; -v, --verbose\n"
    "  -l, --stdin-line          publish each line of standard input\n"
    "  -L, --limit N             pub: publish N times; sub: end after N messages\n"
    "  -C, --count N             run N clients, at most 1000; -2, -3 ... is appended to their IDs\n"
    "  -I, --interval MS         pause between repeats, and between the starts of clients (10)\n"
    "  -s, --secure; --cafile FILE; -E, --cert FILE; --key FILE; --keypass TEXT\n"
    "  --will-topic TOPIC; --will-msg TEXT; --will-qos N; --will-retain\n"
    "  --user_property KEY=VALUE, and the other MQTT 5.0 properties by name, such as --content_type TYPE\n";

enum { CLIENTS_MAX = 1000 };
enum { OPT_URL = 256, OPT_CAFILE, OPT_KEY, OPT_KEYPASS, OPT_WILL_TOPIC, OPT_WILL_MSG, OPT_WILL_QOS, OPT_WILL_RETAIN, OPT_QUIC, OPT_HELP, OPT_PROPERTY };

/* clang-format off */
static const struct option options[] = {
    { "host", 1, NULL, 'h' }, { "port", 1, NULL, 'p' }, { "url", 1, NULL, OPT_URL }, { "version", 1, NULL, 'V' },
    { "parallel", 1, NULL, 'n' }, { "verbose", 0, NULL, 'v' }, { "user", 1, NULL, 'u' }, { "password", 1, NULL, 'P' },
    { "topic", 1, NULL, 't' }, { "msg", 1, NULL, 'm' }, { "file", 1, NULL, 'f' }, { "stdin-line", 0, NULL, 'l' },
    { "qos", 1, NULL, 'q' }, { "retain", 0, NULL, 'r' }, { "keepalive", 1, NULL, 'k' }, { "count", 1, NULL, 'C' },
    { "clean_session", 1, NULL, 'c' }, { "id", 1, NULL, 'i' }, { "identifier", 1, NULL, 'i' }, { "interval", 1, NULL, 'I' },
    { "limit", 1, NULL, 'L' }, { "secure", 0, NULL, 's' }, { "cafile", 1, NULL, OPT_CAFILE }, { "cert", 1, NULL, 'E' },
    { "key", 1, NULL, OPT_KEY }, { "keypass", 1, NULL, OPT_KEYPASS }, { "will-topic", 1, NULL, OPT_WILL_TOPIC },
    { "will-msg", 1, NULL, OPT_WILL_MSG }, { "will-qos", 1, NULL, OPT_WILL_QOS }, { "will-retain", 0, NULL, OPT_WILL_RETAIN },
    { "quic", 0, NULL, OPT_QUIC }, { "help", 0, NULL, OPT_HELP },
    { "payload_format_indicator", 1, NULL, OPT_PROPERTY + PROP_PAYLOAD_FORMAT },
    { "message_expiry_interval", 1, NULL, OPT_PROPERTY + PROP_MESSAGE_EXPIRY },
    { "content_type", 1, NULL, OPT_PROPERTY + PROP_CONTENT_TYPE },
    { "response_topic", 1, NULL, OPT_PROPERTY + PROP_RESPONSE_TOPIC },
    { "correlation_data", 1, NULL, OPT_PROPERTY + PROP_CORRELATION_DATA },
    { "subscription_identifier", 1, NULL, OPT_PROPERTY + PROP_SUBSCRIPTION_ID },
    { "session_expiry_interval", 1, NULL, OPT_PROPERTY + PROP_SESSION_EXPIRY },
    { "request_problem_information", 1, NULL, OPT_PROPERTY + PROP_REQUEST_PROBLEM_INFO },
    { "will_delay_interval", 1, NULL, OPT_PROPERTY + PROP_WILL_DELAY },
    { "request_response_information", 1, NULL, OPT_PROPERTY + PROP_REQUEST_RESPONSE_INFO },
    { "receive_maximum", 1, NULL, OPT_PROPERTY + PROP_RECEIVE_MAXIMUM },
    { "topic_alias_maximum", 1, NULL, 'n' },    /* like --parallel, it changes no result */
    { "topic_alias", 1, NULL, OPT_PROPERTY + PROP_TOPIC_ALIAS },
    { "user_property", 1, NULL, OPT_PROPERTY + PROP_USER_PROPERTY },
    { "maximum_packet_size", 1, NULL, OPT_PROPERTY + PROP_MAXIMUM_PACKET_SIZE },
    { NULL, 0, NULL, 0 },
};
/* clang-format on */

struct tool {
    bool                         is_pub, verbose, secure, retain, by_line, help;
    struct mqtt_client_options   login;
    struct http_tls              tls;
    char                        *url_host;
    char                         random_id[24];
    struct subscription_request *topics;
    size_t                       topic_count;
    const char                  *message, *file;
    uint64_t                     qos, limit, interval_ms, count;
    struct buffer                connect_props, will_props, packet_props, content;
    /* Each client has a copy of the struct, and shares all but these. */
    struct mqtt_client client;
    pthread_t          thread;
    char              *numbered_id;
    bool               succeeded;
};

/* ---- options ---- */

static bool read_number(const char *text, uint64_t most, uint64_t *out)
{
    char *end;

    *out = strtoull(text, &end, 10);
    return *text >= '0' && *text <= '9' && !*end && *out <= most;
}

static bool read_url(struct tool *t, const char *url)
{
    t->secure = strncmp(url, "tls+", 4) == 0;
    url += t->secure ? 4 : 0;
    if (t->url_host || strncmp(url, "mqtt-tcp://", 11) != 0 ||
        !server_split_address(url + 11, t->secure ? 8883 : 1883, &t->url_host, &t->login.port))
        return false;
    t->login.host = t->url_host;
    return true;
}

static bool read_property(struct tool *t, enum property_id id, const char *text)
{
    uint32_t    in = property_table[id].in;
    struct view pair = view_of(text);
    size_t      equals = view_find(pair, '=');

    if (id == PROP_USER_PROPERTY && equals < pair.len && pair.len <= UINT16_MAX) {
        props_put_pair(&t->packet_props, (struct view){ text, equals }, view_skip(pair, equals + 1));
        return true;
    }
    return props_put_text(in & 1u << PACKET_CONNECT                                ? &t->connect_props
                          : in & 1u << (t->is_pub ? PACKET_PUBLISH : PACKET_SUBSCRIBE) ? &t->packet_props
                                                                                       : &t->will_props,
                          id, text);
}

static bool read_option(struct tool *t, int letter, const char *text)
{
    struct connect *c = &t->login.connect;
    uint64_t        n = 0;
    bool            ok = true;

    switch (letter) {
    case 'h': t->login.host = text; break;
    case 'p': ok = read_number(text, UINT16_MAX, &n); t->login.port = (uint16_t)n; break;
    case 'V': ok = read_number(text, MQTT_5_0, &n) && n >= MQTT_3_1; c->version = (uint8_t)n; break;
    case 'k': ok = read_number(text, UINT16_MAX, &n); c->keep_alive_s = (uint16_t)n; break;
    case 'n': return read_number(text, UINT32_MAX, &n);
    case 'C': return read_number(text, CLIENTS_MAX, &t->count) && t->count > 0;
    case 'q': return read_number(text, 2, &t->qos);
    case 'L': return read_number(text, UINT32_MAX, &t->limit);
    case 'I': return read_number(text, UINT32_MAX, &t->interval_ms);
    case 'v': t->verbose = true; break;
    case 'r': t->retain = true; break;
    case 'l': t->by_line = true; break;
    case 's': t->secure = true; break;
    case 'u': c->username = view_of(text); c->has_username = true; break;
    case 'P': c->password = view_of(text); c->has_password = true; break;
    case 'i': c->client_id = view_of(text); break;
    case 'c': c->clean_start = strcmp(text, "true") == 0; return c->clean_start || strcmp(text, "false") == 0;
    case 'm': t->message = text; break;
    case 'f': t->file = text; break;
    case 't': t->topics[t->topic_count++].filter = view_of(text); return (t->is_pub ? topic_name_valid : topic_filter_valid)(view_of(text));
    case 'E': t->tls.cert_file = text; break;
    case OPT_KEY: t->tls.key_file = text; break;
    case OPT_KEYPASS: t->tls.key_password = text; break;
    case OPT_CAFILE: t->tls.ca_file = text; break;
    case OPT_URL: return read_url(t, text);
    case OPT_WILL_TOPIC: c->will.topic = view_of(text); c->will.present = true; break;
    case OPT_WILL_MSG: c->will.payload = view_of(text); break;
    case OPT_WILL_QOS: ok = read_number(text, 2, &n); c->will.qos = (uint8_t)n; break;
    case OPT_WILL_RETAIN: c->will.retain = true; break;
    case OPT_HELP: t->help = true; break;
    default: return letter > OPT_PROPERTY && read_property(t, (enum property_id)(letter - OPT_PROPERTY), text);
    }
    return ok;
}

static bool read_options(struct tool *t, int argc, char **argv)
{
    int letter;

    for (optind = 0;
         (letter = getopt_long(argc, argv, "+h:p:V:n:vu:P:t:m:f:lq:rk:C:c:i:I:L:sE:", options, NULL)) != -1;) {
        if (read_option(t, letter, optarg ? optarg : ""))
            continue;
        for (const struct option *o = options; o->name; o++) {
            if (o->val == letter)
                (void)fprintf(stderr, "mainspring: --%s %s is not valid, or not supported\n", o->name,
                              optarg ? optarg : "");
        }
        return false;
    }
    if (!t->help && (optind < argc || t->topic_count == 0 || (t->is_pub && !t->message && !t->file && !t->by_line))) {
        (void)fputs(usage, stderr);
        return false;
    }
    if (t->by_line && t->count > 1) {
        (void)fputs("mainspring: --stdin-line needs --count 1\n", stderr);
        return false;
    }
    return true;
}

/* ---- the commands ---- */

static bool publish_to_all(struct tool *t, struct view payload)
{
    bool ok = true;

    for (size_t i = 0; i < t->topic_count && ok; i++)
        ok = mqtt_client_publish(&t->client, (struct publish){ .topic = t->topics[i].filter, .payload = payload, .qos = (uint8_t)t->qos, .retain = t->retain },
                                 buffer_view(&t->packet_props));
    return ok;
}

static bool publish_lines(struct tool *t)
{
    char   *line = NULL;
    size_t  room = 0;
    ssize_t len;
    bool    ok = true;

    while (ok && (len = getline(&line, &room, stdin)) > 0)
        ok = publish_to_all(t, (struct view){ line, (size_t)len - (line[len - 1] == '\n') });
    free(line);
    return ok;
}

static bool read_file(struct tool *t, struct buffer *out)
{
    size_t      limit = PACKET_REMAINING_MAX / 2;
    enum status st =
        strcmp(t->file, "-") == 0 ? file_read_fd(fileno(stdin), limit, out) : file_read_quietly(t->file, limit, out);

    if (st != ST_OK)
        (void)fprintf(stderr, "mainspring: %s: %s\n", t->file,
                      st == ST_LIMIT ? "it is larger than 128 MiB" : strerror(errno));
    return st == ST_OK;
}

static bool publish_repeatedly(struct tool *t)
{
    struct publish ignored;
    bool           ok = true;

    for (uint64_t i = 0; ok && i < max_u64(t->limit, 1); i++)
        ok = (i == 0 || mqtt_client_receive(&t->client, clock_monotonic_ms() + t->interval_ms, &ignored)) &&
             publish_to_all(t, t->file ? buffer_view(&t->content) : view_of(t->message));
    return ok;
}

static bool print_message(const struct publish *m)
{
    bool ok;

    flockfile(stdout);
    (void)printf("%.*s: ", VIEW_ARG(m->topic));
    (void)fwrite(m->payload.p, 1, m->payload.len, stdout);
    ok = putchar('\n') != EOF && fflush(stdout) == 0;
    funlockfile(stdout);
    return ok;
}

static bool print_messages(struct tool *t)
{
    struct publish m;

    if (!mqtt_client_subscribe(&t->client, t->topics, t->topic_count, buffer_view(&t->packet_props)))
        return false;
    for (uint64_t count = 0; t->limit == 0 || count < t->limit; count++) {
        if (!mqtt_client_receive(&t->client, UINT64_MAX, &m))
            return false;
        if (!print_message(&m))
            break;
    }
    return true;
}

static void *run_client(void *tool)
{
    struct tool *t = tool;
    bool         ok = mqtt_client_connect(&t->client, &t->login);

    if (ok && t->verbose) /* health checks look for NanoMQ's words */
        (void)fprintf(stderr, "connected to %s:%u, connect result: 0\n", t->login.host, t->login.port);
    t->succeeded = ok && (!t->is_pub ? print_messages(t) : t->by_line ? publish_lines(t) : publish_repeatedly(t));
    if (!t->succeeded)
        (void)fprintf(stderr, "mainspring: %s:%u: %s\n", t->login.host, t->login.port, t->client.error);
    mqtt_client_close(&t->client, true);
    return NULL;
}

static void complete_options(struct tool *t)
{
    t->login.port = t->login.port ? t->login.port : t->secure ? 8883 : 1883;
    t->login.tls = t->secure ? &t->tls : NULL;
    t->login.props = buffer_view(&t->connect_props);
    t->login.will_props = buffer_view(&t->will_props);
    if (t->by_line)    /* it may wait for input for any time */
        t->login.connect.keep_alive_s = 0;
    for (size_t i = 0; i < t->topic_count; i++)
        t->topics[i].qos = (uint8_t)t->qos;
}

/* Clients with one ID would disconnect each other, so all but the first get a number. */
static bool start_client(struct tool *copy, const struct tool *t, size_t index)
{
    int error;

    *copy = *t;
    if (index > 0) {
        if (asprintf(&copy->numbered_id, "%.*s-%zu", VIEW_ARG(t->login.connect.client_id), index + 1) < 0)
            abort();
        copy->login.connect.client_id = view_of(copy->numbered_id);
        (void)usleep((useconds_t)min_u64(t->interval_ms, 60000) * 1000);
    }
    error = thread_start(&copy->thread, "client", run_client, copy) ? 0 : errno;
    if (error) {
        (void)fprintf(stderr, "mainspring: cannot start client %zu: %s\n", index + 1, strerror(error));
        free(copy->numbered_id);
    }
    return !error;
}

static bool run_clients(struct tool *t)
{
    struct tool *clients;
    size_t       started = 0, succeeded = 0;

    (void)signal(SIGPIPE, SIG_IGN);
    if (t->is_pub && t->file && !t->by_line && !read_file(t, &t->content))
        return false;
    complete_options(t);
    clients = mem_zalloc(clamp_to_size(t->count * sizeof(*clients)));
    while (started < t->count && start_client(&clients[started], t, started))
        started++;
    for (size_t i = 0; i < started; i++) {
        (void)pthread_join(clients[i].thread, NULL);
        succeeded += clients[i].succeeded;
        free(clients[i].numbered_id);
    }
    free(clients);
    return succeeded == t->count;
}

static int run_tool(bool is_pub, int argc, char **argv)
{
    struct tool t = { .is_pub = is_pub,
                      .login = { .host = "127.0.0.1", .connect = { .version = MQTT_3_1_1, .clean_start = true, .keep_alive_s = 300 } },
                      .tls = { .ca_file = "", .cert_file = "", .key_file = "", .key_password = "", .verify = true },
                      .topics = mem_zalloc((size_t)argc * sizeof(*t.topics)),
                      .qos = is_pub ? 0 : 2,
                      .interval_ms = 10,
                      .count = 1 };
    int         code = 2;

    (void)snprintf(t.random_id, sizeof(t.random_id), "nanomq-%012llx", (unsigned long long)(random_u64() >> 16));
    t.login.connect.client_id = view_of(t.random_id);
    if (read_options(&t, argc, argv))
        code = t.help ? fputs(usage, stdout) == EOF : !run_clients(&t);
    buffer_fini(&t.content);
    buffer_fini(&t.connect_props);
    buffer_fini(&t.will_props);
    buffer_fini(&t.packet_props);
    free(t.topics);
    free(t.url_host);
    return code;
}

int pub_main(int argc, char **argv)
{
    return run_tool(true, argc, argv);
}

int sub_main(int argc, char **argv)
{
    return run_tool(false, argc, argv);
}
