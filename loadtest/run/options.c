/* options.c - one row per option. */
#include "loadtest/run/options.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "broker/lib/base/view.h"

enum option_type { OPT_FLAG, OPT_U32, OPT_U64, OPT_REAL, OPT_TEXT, OPT_TOPIC, OPT_NUMBERS };

#define ALL     (CMD_CONN | CMD_PUB | CMD_SUB | CMD_SCENARIO)
#define TRAFFIC (CMD_PUB | CMD_SUB | CMD_SCENARIO)
#define SENDS   (CMD_PUB | CMD_SCENARIO)
#define AT(field) offsetof(struct options, field)
/* In place of an offset, for options of emqtt-bench that set nothing here. */
#define NO_EFFECT   SIZE_MAX
#define UNSUPPORTED (SIZE_MAX - 1)    /* refused with the row's text, unless the value is the fallback */

static const struct option_row {
    char             shorthand;
    const char      *name;
    enum option_type type;
    unsigned         commands;
    size_t           offset;
    const char      *fallback;    /* as if it had been given; NULL: zero */
    const char      *text;
} rows[] = {
    { 'h', "host", OPT_TEXT, ALL, AT(host), "127.0.0.1", "broker's name or address; H,H,...: of nodes, taken in turn as with -p" },
    { 'p', "port", OPT_NUMBERS, ALL, AT(ports), NULL,
      "port [1883, 8883, 8083 or 8084 by transport]; "
      "P,P,...: of nodes, which clients take in turn, a subscriber the one after its publisher's" },
    { 0, "ifaddr", OPT_TEXT, ALL, AT(ifaddr), NULL, "local IPv4 address, or A,A,... in turn; without it, more than 4000 connections spread over 127/8" },
    { 0, "allow-remote", OPT_FLAG, ALL, AT(allow_remote), NULL, "the target may be another host than this one" },
    { 'S', "ssl", OPT_FLAG, ALL, AT(ssl), NULL, "TLS" },
    { 0, "ws", OPT_FLAG, ALL, AT(ws), NULL, "WebSocket; with -S over TLS" },
    { 0, "ws-path", OPT_TEXT, ALL, AT(ws_path), "/mqtt", "path of the WebSocket listener" },
    { 0, "cafile", OPT_TEXT, ALL, AT(cafile), NULL, "verify the broker's certificate against these" },
    { 0, "certfile", OPT_TEXT, ALL, AT(certfile), NULL, "client certificate, with %c %i %u" },
    { 0, "keyfile", OPT_TEXT, ALL, AT(keyfile), NULL, "its key, with %c %i %u" },
    { 0, "ssl-version", OPT_TEXT, ALL, AT(tls_version), NULL, "only tlsv1.2 or only tlsv1.3; implies -S" },
    { 0, "ssl-groups", OPT_TEXT, ALL, AT(tls_groups), NULL, "offered for the exchange of keys, e.g. X25519:P-256; else as openssl.cnf says" },
    { 0, "ciphers", OPT_TEXT, ALL, AT(tls_ciphers), NULL, "cipher suites, e.g. TLS_AES_256_GCM_SHA384,TLS_CHACHA20_POLY1305_SHA256" },
    { 0, "signature-algs", OPT_TEXT, ALL, AT(tls_signatures), NULL, "signature algorithms, e.g. ecdsa_secp256r1_sha256,rsa_pss_rsae_sha256" },
    { 'V', "version", OPT_U32, ALL, AT(version), "5", "MQTT 3 (3.1), 4 (3.1.1) or 5" },
    { 'u', "username", OPT_TEXT, ALL, AT(username), NULL, "user name, with %c %i %rand_N" },
    { 'P', "password", OPT_TEXT, ALL, AT(password), NULL, "password" },
    { 0, "credentials", OPT_TEXT, ALL, AT(credentials), NULL, "CSV file with a row for each client: username, and password, clientid, certfile, keyfile, role" },
    { 0, "prefix", OPT_TEXT, ALL, AT(prefix), NULL, "how client identifiers begin [bench<process id>]" },
    { 0, "shortids", OPT_FLAG, ALL, AT(shortids), NULL, "client identifiers are prefix and number only" },
    { 'k', "keepalive", OPT_U32, ALL, AT(keepalive_s), "300", "keep alive, seconds" },
    { 'C', "clean", OPT_FLAG, ALL, AT(clean), "true", "clean session, clean start" },
    { 'x', "expiry", OPT_U32, ALL, AT(expiry_s), NULL, "session expiry interval, seconds (MQTT 5)" },
    { 'c', "count", OPT_U32, CMD_CONN | CMD_PUB | CMD_SUB, AT(count), "200", "clients" },
    { 'n', "startnumber", OPT_U32, ALL, AT(start_number), NULL, "the first client has this number plus one" },
    { 'R', "connrate", OPT_REAL, ALL, AT(conn_rate), NULL, "connections per second; 0: see -i" },
    { 'i', "interval", OPT_REAL, ALL, AT(interval_ms), "10", "milliseconds between connections" },
    { 'I', "interval_of_msg", OPT_REAL, SENDS, AT(msg_interval_ms), "1000", "milliseconds between a publisher's messages" },
    { 0, "burst", OPT_U32, SENDS, AT(burst), "1", "with -I: a publisher sends this many at once, every -I times as many" },
    { 'L', "limit", OPT_U64, TRAFFIC, AT(limit), NULL, "messages in all, sent or, with sub, received; 0: until --duration" },
    { 0, "keep-connected", OPT_FLAG, CMD_PUB, AT(keep_connected), NULL, "after -L, stay connected until --duration" },
    { 0, "duration", OPT_REAL, ALL, AT(duration_s), "60", "seconds, after connecting and subscribing" },
    { 0, "warmup", OPT_REAL, ALL, AT(warmup_s), NULL, "seconds of them not measured" },
    { 0, "drain", OPT_REAL, TRAFFIC, AT(drain_s), "10", "seconds to wait at most for what is under way at the end; a fifth of them when nothing comes" },
    { 0, "processes", OPT_U32, ALL, AT(processes), NULL, "processes; 0: one per 15,000 connections" },
    { 't', "topic", OPT_TOPIC, TRAFFIC, AT(topics), NULL, "topic or filter, repeatable, with %c client id, %u user, %i number, %m or %s message number, %rand_N 1 to N" },
    { 0, "cycle", OPT_U32, CMD_PUB, AT(cycle), NULL, "%m takes this many values in turn, from -n plus one" },
    { 0, "sub-topic", OPT_TEXT, CMD_SCENARIO, AT(sub_topic), NULL, "the subscribers' filter, with %c %u %i; else it follows from -t" },
    { 'q', "qos", OPT_U32, TRAFFIC, AT(qos), NULL, "quality of service" },
    { 's', "size", OPT_U32, SENDS, AT(size), "256", "payload bytes; from 16 on they are numbered and timed" },
    { 'm', "payload", OPT_TEXT, CMD_PUB, AT(payload), NULL, "TEXT or template://FILE instead of -s, with %TIMESTAMP[MS|US|NS]% %UNIQUE% %RANDOM%; not tracked" },
    { 0, "payload-hdrs", OPT_TEXT, CMD_PUB | CMD_SUB, AT(payload_headers), NULL, "cnt64, ts or both: a counter and the time before the payload; subscribers skip them" },
    { 'r', "retain", OPT_FLAG, SENDS, AT(retain), NULL, "retained messages" },
    { 'F', "inflight", OPT_U32, SENDS, AT(inflight), NULL, "unacknowledged messages of a publisher at most; 0: no limit" },
    { 0, "window", OPT_U32, SENDS, AT(window), NULL, "closed loop: messages of a publisher not yet acknowledged and delivered; replaces -I" },
    { 0, "set", OPT_TEXT, CMD_SCENARIO, AT(set), "basic", "basic or enterprise sizes of the Open MQTT Benchmark" },
    { 0, "scale", OPT_REAL, CMD_SCENARIO, AT(scale), "1", "multiplies the number of clients" },
    { 0, "pubs", OPT_U32, CMD_SCENARIO, AT(pubs), NULL, "publishers, instead of the set's" },
    { 0, "subs", OPT_U32, CMD_SCENARIO, AT(subs), NULL, "subscribers, instead of the set's" },
    { 0, "filters", OPT_U32, CMD_SCENARIO, AT(filters), "1000000", "filters of the scenario of that name" },
    { 0, "idle", OPT_U32, CMD_SCENARIO, AT(idle), NULL, "further clients that only connect" },
    { 0, "storm", OPT_REAL, CMD_CONN | CMD_SCENARIO, AT(storm_s), NULL, "every so many seconds, all idle clients lose their connection and reconnect at once" },
    { 0, "final-storm", OPT_FLAG, CMD_CONN | CMD_SUB | CMD_SCENARIO, AT(final_storm), NULL, "after the run, all subscribers and idle clients lose their connection, reconnect and subscribe again" },
    { 0, "failover", OPT_FLAG, CMD_SCENARIO, AT(failover), NULL, "stop the last node of -h or -p during the run: its clients move to the others, and the run ends when all have" },
    { 0, "rest", OPT_REAL, CMD_SCENARIO, AT(rest_s), NULL, "seconds without traffic between subscribing and publishing" },
    { 0, "slow", OPT_U32, CMD_SUB | CMD_SCENARIO, AT(slow), NULL, "further subscribers of all topics that read slowly; their losses do not fail the run" },
    { 0, "slow-rate", OPT_REAL, CMD_SUB | CMD_SCENARIO, AT(slow_rate), "1", "messages a second that each of them reads" },
    { 0, "json", OPT_TEXT, ALL, AT(json), NULL, "write the result here as well" },
    { 0, "report", OPT_TEXT, ALL, AT(report), NULL, "write an HTML page with charts" },
    { 0, "label", OPT_TEXT, ALL, AT(label), NULL, "the run's name in a report" },
    { 0, "quiet", OPT_FLAG, ALL, AT(quiet), NULL, "no progress lines" },
    { 0, "log_to", OPT_TEXT, ALL, AT(log_to), "console", "null is the same as --quiet" },
    { 0, "broker-pid", OPT_NUMBERS, ALL, AT(broker_pids), NULL, "measure CPU time and memory of this process; P,P,...: of all" },
    { 0, "broker-metrics", OPT_TEXT, ALL, AT(broker_metrics), NULL, "URL of Mainspring's /api/v5/prometheus/stats, for CPU and memory in the report" },
    { 0, "broker-metrics-key", OPT_TEXT, ALL, AT(broker_metrics_key), NULL, "file with KEY:SECRET of an API key for it" },
    { 0, "help", OPT_FLAG, ALL, AT(help), NULL, "this text" },
    { 'w', "wait-before-publishing", OPT_FLAG, SENDS, NO_EFFECT, NULL, "no effect: publishers always wait until all have connected" },
    { 'l', "lowmem", OPT_FLAG, ALL, NO_EFFECT, NULL, "no effect: it tunes Erlang" },
    { 0, "force-major-gc-interval", OPT_U32, ALL, NO_EFFECT, NULL, "no effect: it tunes Erlang" },
    { 'd', "dist", OPT_FLAG, ALL, UNSUPPORTED, "false", "there is no Erlang node" },
    { 0, "quic", OPT_FLAG, ALL, UNSUPPORTED, "false", "the transports are TCP, TLS and WebSocket" },
    { 0, "load-qst", OPT_TEXT, ALL, UNSUPPORTED, "", "the transports are TCP, TLS and WebSocket" },
    { 0, "num-retry-connect", OPT_U32, ALL, UNSUPPORTED, "0", "a failed connection is counted and not tried again" },
    { 0, "reconnect", OPT_U32, ALL, UNSUPPORTED, "0", "clients reconnect only with --storm, --final-storm and --failover" },
    { 0, "retry-interval", OPT_U32, SENDS, UNSUPPORTED, "0", "a message is sent once" },
    { 0, "min-random-wait", OPT_U32, SENDS, UNSUPPORTED, "0", "publishers begin evenly spread over one -I" },
    { 0, "max-random-wait", OPT_U32, SENDS, UNSUPPORTED, "0", "publishers begin evenly spread over one -I" },
    { 0, "topics-payload", OPT_TEXT, SENDS, UNSUPPORTED, "", "start one run for each topic, with -t and -m" },
    { 'Q', "qoe", OPT_FLAG, ALL, UNSUPPORTED, "false", "every result has the latencies; see --json and --report" },
    { 0, "qoelog", OPT_TEXT, ALL, UNSUPPORTED, "", "every result has the latencies; see --json and --report" },
    { 0, "prometheus", OPT_FLAG, ALL, UNSUPPORTED, "false", "see --json and --report" },
    { 0, "restapi", OPT_TEXT, ALL, UNSUPPORTED, "disabled", "see --json and --report" },
};

/* emqtt-bench's name for a row, or NULL if it has no other. */
static const char *alias_of(const struct option_row *r)
{
    static const struct {
        const char *name, *alias;
    } aliases[] = {
        { "cafile", "cacertfile" }, { "payload", "message" }, { "expiry", "session-expiry" }, { "ssl-groups", "keyex-algs" },
    };

    for (size_t i = 0; i < ARRAY_LEN(aliases); i++) {
        if (strcmp(r->name, aliases[i].name) == 0)
            return aliases[i].alias;
    }
    return NULL;
}

static bool given[ARRAY_LEN(rows)];

static const struct option_row *find_row(const char *arg, const char **attached)
{
    *attached = NULL;
    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        const struct option_row *r = &rows[i];

        if (arg[1] == '-') {
            size_t      len = strcspn(arg + 2, "=");
            struct view name = { arg + 2, len };

            if (!view_eq_str(name, r->name) && !(alias_of(r) && view_eq_str(name, alias_of(r))))
                continue;
            if (arg[2 + len] == '=')
                *attached = arg + 3 + len;
            return r;
        }
        if (r->shorthand && arg[1] == r->shorthand) {
            if (arg[2] != '\0')
                *attached = arg + 2;
            return r;
        }
    }
    return NULL;
}

static bool parse_number(const char *text, double max, bool whole, double *out)
{
    char  *end;
    double v;

    errno = 0;
    v = strtod(text, &end);
    if (errno || end == text || *end != '\0' || !(v >= 0) || v > max || (whole && v != (double)(uint64_t)v))
        return false;
    *out = v;
    return true;
}

static bool parse_numbers(const char *text, struct numbers *out)
{
    double number;
    char   item[16];

    out->count = 0;
    for (size_t len; text; text = text[len] ? text + len + 1 : NULL) {
        len = strcspn(text, ",");
        if (len >= sizeof(item) || out->count == OPTION_NUMBERS_MAX)
            return false;
        (void)snprintf(item, sizeof(item), "%.*s", (int)len, text);
        if (!parse_number(item, UINT32_MAX, true, &number))
            return false;
        out->item[out->count++] = (uint32_t)number;
    }
    return true;
}

static bool set_value(struct options *o, const struct option_row *r, const char *text)
{
    char  *field = (char *)o + r->offset;
    double number = 0;

    switch (r->type) {
    case OPT_FLAG:
        if (strcmp(text, "true") != 0 && strcmp(text, "false") != 0)
            return false;
        *(bool *)(void *)field = text[0] == 't';
        return true;
    case OPT_U32:
        if (!parse_number(text, UINT32_MAX, true, &number))
            return false;
        *(uint32_t *)(void *)field = (uint32_t)number;
        return true;
    case OPT_U64:
        if (!parse_number(text, 1e15, true, &number))
            return false;
        *(uint64_t *)(void *)field = (uint64_t)number;
        return true;
    case OPT_REAL:
        return parse_number(text, 1e12, false, (double *)(void *)field);
    case OPT_TEXT:
        *(const char **)(void *)field = text;
        return true;
    case OPT_TOPIC:
        if (o->topic_count == OPTION_TOPICS_MAX)
            return false;
        o->topics[o->topic_count++] = text;
        return true;
    case OPT_NUMBERS:
        return parse_numbers(text, (struct numbers *)(void *)field);
    }
    return false;
}

static bool parse_command(struct options *o, const char *word)
{
    static const struct { const char *name; enum command command; } commands[] = {
        { "conn", CMD_CONN }, { "pub", CMD_PUB }, { "sub", CMD_SUB }, { "scenario", CMD_SCENARIO },
    };

    for (size_t i = 0; word && i < ARRAY_LEN(commands); i++) {
        if (strcmp(word, commands[i].name) == 0) {
            o->command = commands[i].command;
            return true;
        }
    }
    return false;
}

static bool ports_fit(const struct numbers *ports)
{
    for (unsigned i = 0; i < ports->count; i++)
        if (ports->item[i] == 0 || ports->item[i] > 65535)
            return false;
    return true;
}

static bool check(const struct options *o, FILE *err)
{
    const char *wrong = o->version < 3 || o->version > 5                        ? "-V is 3, 4 or 5"
                        : o->qos > 2                                            ? "-q is 0, 1 or 2"
                        : !ports_fit(&o->ports)                                 ? "-p is from 1 to 65535"
                        : o->keepalive_s > 65535                                ? "-k is at most 65535"
                        : o->size > 200u * MIB                                  ? "-s is at most 200 MiB"
                        : o->window > 65535 || o->inflight > 65535              ? "packet identifiers end at 65535"
                        : !o->certfile != !o->keyfile                           ? "--certfile and --keyfile go together"
                        : o->duration_s > 0 && o->warmup_s >= o->duration_s     ? "--warmup is shorter than --duration"
                        : o->duration_s <= 0 && o->limit == 0                   ? "a run needs --duration or --limit"
                        : o->command == CMD_SCENARIO && !o->scenario            ? "scenario needs a name"
                        : strcmp(o->set, "basic") && strcmp(o->set, "enterprise") ? "--set is basic or enterprise"
                        : (o->command & (CMD_PUB | CMD_SUB)) && !o->topic_count ? "-t is missing"
                        : o->command == CMD_PUB && o->window && o->qos == 0
                            ? "a closed loop at QoS 0 needs the subscribers in the same run: use scenario"
                            : NULL;

    if (wrong)
        (void)fprintf(err, "mainspring-bench: %s\n", wrong);
    return !wrong;
}

static bool parse_one(struct options *o, int argc, char **argv, int *i, FILE *err)
{
    const char              *arg = argv[*i];
    const char              *value;
    const struct option_row *r = arg[0] == '-' && arg[1] ? find_row(arg, &value) : NULL;

    if (!r) {
        if (arg[0] != '-' && o->command == CMD_SCENARIO && !o->scenario) {
            o->scenario = arg;
            return true;
        }
        (void)fprintf(err, "mainspring-bench: unknown argument %s\n", arg);
        return false;
    }
    if (!(r->commands & o->command)) {
        (void)fprintf(err, "mainspring-bench: --%s does not belong to this command\n", r->name);
        return false;
    }
    if (!value && r->type == OPT_FLAG) {
        bool follows = *i + 1 < argc && (!strcmp(argv[*i + 1], "true") || !strcmp(argv[*i + 1], "false"));

        value = follows ? argv[++*i] : "true";
    } else if (!value) {
        if (*i + 1 >= argc) {
            (void)fprintf(err, "mainspring-bench: --%s needs a value\n", r->name);
            return false;
        }
        value = argv[++*i];
    }
    if (r->offset == UNSUPPORTED && strcmp(value, r->fallback) != 0) {
        (void)fprintf(err, "mainspring-bench: emqtt-bench's --%s is not supported: %s\n", r->name, r->text);
        return false;
    }
    if (r->offset < sizeof(*o) && !set_value(o, r, value)) {
        (void)fprintf(err, "mainspring-bench: --%s cannot be \"%s\"\n", r->name, value);
        return false;
    }
    given[r - rows] = true;
    return true;
}

/* Options that stand for others, as in emqtt-bench. */
static bool apply_implied(struct options *o, FILE *err)
{
    if (o->tls_version && strcmp(o->tls_version, "tlsv1.2") != 0 && strcmp(o->tls_version, "tlsv1.3") != 0) {
        (void)fprintf(err, "mainspring-bench: --ssl-version is tlsv1.2 or tlsv1.3, not %s\n", o->tls_version);
        return false;
    }
    if (strcmp(o->log_to, "console") != 0 && strcmp(o->log_to, "null") != 0) {
        (void)fprintf(err, "mainspring-bench: --log_to is console or null, not %s\n", o->log_to);
        return false;
    }
    o->ssl |= o->tls_version != NULL;
    o->quiet |= strcmp(o->log_to, "null") == 0;
    if (o->command != CMD_PUB || o->msg_interval_ms > 0 || o->window)
        return true;
    if (o->qos == 0) {
        (void)fprintf(err, "mainspring-bench: -I 0 needs -q 1 or -q 2; at QoS 0, give a fraction such as -I 0.01\n");
        return false;
    }
    o->window = max_u32(o->inflight, 1);
    return true;
}

bool options_parse(struct options *o, int argc, char **argv, FILE *err)
{
    *o = (struct options){ 0 };
    memset(given, 0, sizeof(given));
    for (size_t i = 0; i < ARRAY_LEN(rows); i++)
        if (rows[i].fallback && rows[i].offset < sizeof(*o))
            (void)set_value(o, &rows[i], rows[i].fallback);
    if (argc > 0 && (!strcmp(argv[0], "--help") || !strcmp(argv[0], "help"))) {
        o->help = true;
        return true;
    }
    if (!parse_command(o, argc > 0 ? argv[0] : NULL)) {
        (void)fprintf(err, "usage: mainspring-bench conn | pub | sub | scenario NAME | run FILE | report PAGE.html "
                           "RUN.json... [--help]\n");
        return false;
    }
    for (int i = 1; i < argc; i++)
        if (!parse_one(o, argc, argv, &i, err))
            return false;
    return o->help || (apply_implied(o, err) && check(o, err));
}

bool options_given(const char *long_name)
{
    for (size_t i = 0; i < ARRAY_LEN(rows); i++)
        if (strcmp(rows[i].name, long_name) == 0)
            return given[i];
    return false;
}

void options_help(FILE *out, enum command command)
{
    (void)fprintf(out, "usage: mainspring-bench conn | pub | sub | scenario NAME | run FILE [OPTIONS]\n"
                       "       mainspring-bench report PAGE.html RUN.json...\n\n");
    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        const struct option_row *r = &rows[i];
        char                     head[40];

        if (r->offset == UNSUPPORTED || (command && !(r->commands & command)))
            continue;
        if (r->shorthand)
            (void)snprintf(head, sizeof(head), "-%c, --%s", r->shorthand, r->name);
        else
            (void)snprintf(head, sizeof(head), "    --%s", r->name);
        (void)fprintf(out, "  %-24s %s", head, r->text);
        if (alias_of(r))
            (void)fprintf(out, "; also --%s", alias_of(r));
        if (r->fallback)
            (void)fprintf(out, " [%s]", r->fallback);
        (void)fputc('\n', out);
    }
    (void)fprintf(out, "\nscenarios: p2p fan-out fan-in shared connections filters retained\n");
}
