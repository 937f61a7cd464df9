/* plan.c - from options to a plan; the scenarios. */
#include "loadtest/run/plan.h"

#include <arpa/inet.h>
#include <netdb.h>
#include <netinet/in.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "broker/lib/base/clock.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/mem.h"
#include "loadtest/run/variables.h"

#define SPREAD_ABOVE    4000u
#define PER_PROCESS     15000u
#define NUMBER_DIGITS   8u
#define NUMBER_STRIDE   1000003u    /* prime: consecutive messages go to far-apart topics */
#define CLASSES         10u         /* of ten filters eight are exact, one has +, one has # */

static const char *const role_words[ROLES] = { "sub", "pub", "conn", "slow" };

/* ---- scenarios -----------------------------------------------------------------------------------------------------
 * The Open MQTT Benchmark Suite: QoS 1, 16 bytes, one message a second and publisher (fan-out enterprise: 50). Behind
 * them two tables of this project's own.
 */

struct scenario {
    const char  *name;
    const char  *set;           /* NULL: whichever is asked for */
    const char  *alias;         /* the suite's own name for the size */
    enum pattern pattern;
    uint32_t     clients[ROLES];
    double       msg_interval_ms;
    double       conn_rate;
    uint8_t      version;
};

static const struct scenario scenarios[] = {
    { "connections", "basic",      "conn-tcp-10K-100",          PATTERN_TOPICS,   { 0, 0, 10000 },      0,    100,  4 },
    { "connections", "enterprise", "conn-tcp-1M-5K",            PATTERN_TOPICS,   { 0, 0, 1000000 },    0,    5000, 4 },
    { "fan-out",     "basic",      "fanout-1-1K-1-1K",          PATTERN_ALL,      { 1000, 1, 0 },       1000, 500,  4 },
    { "fan-out",     "enterprise", "fanout-5-1000-5-250K",      PATTERN_ALL,      { 1000, 5, 0 },       20,   500,  4 },
    { "p2p",         "basic",      "p2p-1K-1K-1K-1K",           PATTERN_PAIRS,    { 1000, 1000, 0 },    1000, 500,  4 },
    { "p2p",         "enterprise", "p2p-50K-50K-50K-50K",       PATTERN_PAIRS,    { 50000, 50000, 0 },  1000, 5000, 4 },
    { "shared",      "basic",      "sharesub-1K-5-1K-1K",       PATTERN_SHARED,   { 5, 1000, 0 },       1000, 500,  5 },
    { "shared",      "enterprise", "sharesub-50K-500-50K-50K",  PATTERN_SHARED,   { 500, 50000, 0 },    1000, 5000, 5 },
    { "fan-in",      NULL,         NULL,                        PATTERN_TREE,     { 1, 1000, 0 },       1000, 500,  4 },
    { "filters",     NULL,         NULL,                        PATTERN_FILTERS,  { 1000, 10, 0 },      10,   500,  4 },
    { "retained",    NULL,         NULL,                        PATTERN_NUMBERED, { 0, 10, 0 },         10,   500,  4 },
};

static const struct scenario *find_scenario(const struct options *o)
{
    for (size_t i = 0; i < ARRAY_LEN(scenarios); i++) {
        const struct scenario *s = &scenarios[i];

        if (s->alias && strcasecmp(o->scenario, s->alias) == 0)
            return s;
        if (strcmp(o->scenario, s->name) == 0 && (!s->set || strcmp(o->set, s->set) == 0))
            return s;
    }
    return NULL;
}

static uint32_t scaled(uint32_t n, double scale)
{
    double v = (double)n * scale;

    return n == 0 ? 0 : v < 1 ? 1 : v > UINT32_MAX ? UINT32_MAX : (uint32_t)v;
}

static bool varies_by_client(const char *pattern)
{
    return strstr(pattern, "%i") || strstr(pattern, "%c") || strstr(pattern, "%u");
}

/* NULL, or why the scenario cannot run with these topics and clients. */
static const char *scenario_mistake(const struct plan *p)
{
    const struct options *o = p->o;
    bool                  has_pairs_or_all = p->pattern == PATTERN_PAIRS || p->pattern == PATTERN_ALL;

    if (o->topic_count > 1)
        return "a scenario takes one -t";
    if ((o->topic_count || o->sub_topic || o->slow) && (p->pattern == PATTERN_FILTERS || p->pattern == PATTERN_TOPICS))
        return "the scenarios connections and filters take no -t, --sub-topic or --slow";
    if (o->topic_count && strpbrk(o->topics[0], "+#"))
        return "-t is the publishers' topic and cannot have wildcards; see --sub-topic";
    if (o->topic_count && has_pairs_or_all && !o->sub_topic && p->clients[ROLE_PUB] > 1 &&
        !varies_by_client(o->topics[0]))
        return "this scenario needs a topic for each publisher: put %i, %c or %u into -t";
    if (o->topic_count && p->pattern == PATTERN_NUMBERED && !strstr(o->topics[0], "%m"))
        return "the scenario retained needs %m in -t";
    return NULL;
}

static bool from_scenario(struct plan *p, FILE *err)
{
    const struct options  *o = p->o;
    const struct scenario *s = find_scenario(o);

    if (!s) {
        (void)fprintf(err, "mainspring-bench: no scenario %s\n", o->scenario);
        return false;
    }
    p->name = s->alias ? s->alias : s->name;
    p->pattern = s->pattern;
    for (int role = 0; role < ROLES; role++)
        p->clients[role] = scaled(s->clients[role], o->scale);
    if (o->pubs)
        p->clients[ROLE_PUB] = o->pubs;
    if (o->subs)
        p->clients[ROLE_SUB] = o->subs;
    p->clients[ROLE_IDLE] += o->idle;
    if (scenario_mistake(p)) {
        (void)fprintf(err, "mainspring-bench: %s\n", scenario_mistake(p));
        return false;
    }
    if (p->pattern == PATTERN_PAIRS && p->clients[ROLE_SUB] != p->clients[ROLE_PUB]) {
        (void)fprintf(err, "mainspring-bench: p2p needs as many publishers as subscribers\n");
        return false;
    }
    if (p->pattern == PATTERN_FILTERS)
        p->filters = max_u32(o->filters - o->filters % p->clients[ROLE_PUB], p->clients[ROLE_PUB]);
    p->fanout = s->clients[ROLE_SUB] == 0 ? 0
                : p->pattern == PATTERN_ALL || p->pattern == PATTERN_TREE ? p->clients[ROLE_SUB]
                                                                          : 1;
    p->version = options_given("version") ? (uint8_t)o->version : s->version;
    p->qos = options_given("qos") ? (uint8_t)o->qos : 1;
    p->size = options_given("size") ? o->size : 16;
    p->msg_interval_s = (options_given("interval_of_msg") ? o->msg_interval_ms : s->msg_interval_ms) / 1000;
    if (!options_given("connrate") && !options_given("interval"))
        p->conn_rate = s->conn_rate;
    if (!options_given("duration") && o->limit == 0)
        p->duration_s = 10;
    if (p->window && p->qos == 0 && p->fanout == 0) {
        (void)fprintf(err, "mainspring-bench: a closed loop at QoS 0 needs subscribers\n");
        return false;
    }
    return true;
}

/* ---- target ----------------------------------------------------------------------------------------------------- */

static bool is_loopback(const struct sockaddr *a)
{
    if (a->sa_family == AF_INET)
        return (ntohl(((const struct sockaddr_in *)(const void *)a)->sin_addr.s_addr) >> 24) == 127;
    if (a->sa_family == AF_INET6)
        return IN6_IS_ADDR_LOOPBACK(&((const struct sockaddr_in6 *)(const void *)a)->sin6_addr);
    return false;
}

static bool resolve_target(struct target *t, bool allow_remote, FILE *err)
{
    const struct addrinfo hints = { .ai_socktype = SOCK_STREAM };
    struct addrinfo      *found = NULL;
    int                   rc = getaddrinfo(t->host, NULL, &hints, &found);

    if (rc != 0) {
        (void)fprintf(err, "mainspring-bench: %s: %s\n", t->host, gai_strerror(rc));
        return false;
    }
    memcpy(&t->address, found->ai_addr, found->ai_addrlen);
    t->address_len = found->ai_addrlen;
    freeaddrinfo(found);
    if (!allow_remote && !is_loopback((const struct sockaddr *)&t->address)) {
        (void)fprintf(err, "mainspring-bench: %s is not this host; load on others needs --allow-remote\n", t->host);
        return false;
    }
    return true;
}

static bool resolve(struct plan *p, FILE *err)
{
    const struct options *o = p->o;
    size_t                len;

    p->spread = !o->ifaddr && plan_total(p) > SPREAD_ABOVE;
    for (const char *host = o->host; host; host = host[len] ? host + len + 1 : NULL) {
        struct target *t = &p->targets[p->target_count];

        host += strspn(host, " ");
        len = strcspn(host, ",");
        if (len == 0 || len >= sizeof(t->host) || p->target_count++ == OPTION_NUMBERS_MAX) {
            (void)fprintf(err, "mainspring-bench: -h takes 1 to %u names, with commas between them\n",
                          OPTION_NUMBERS_MAX);
            return false;
        }
        memcpy(t->host, host, len);
        if (!resolve_target(t, o->allow_remote, err))
            return false;
        p->spread &= t->address.ss_family == AF_INET && is_loopback((const struct sockaddr *)&t->address);
    }
    if (p->target_count > 1 && o->ports.count > 1 && p->target_count != o->ports.count) {
        (void)fprintf(err, "mainspring-bench: several hosts need one port, or one for each\n");
        return false;
    }
    return true;
}

static bool read_sources(struct plan *p, FILE *err)
{
    size_t len;

    for (const char *rest = p->o->ifaddr; rest; rest = rest[len] ? rest + len + 1 : NULL) {
        char address[64];

        len = strcspn(rest, ",");
        (void)snprintf(address, sizeof(address), "%.*s", (int)len, rest);
        if (p->source_count == ARRAY_LEN(p->sources) ||
            inet_pton(AF_INET, address, &p->sources[p->source_count++]) != 1) {
            (void)fprintf(err, "mainspring-bench: --ifaddr takes 1 to %zu IPv4 addresses, and cannot take \"%s\"\n",
                          ARRAY_LEN(p->sources), address);
            return false;
        }
    }
    return true;
}

/* ---- identities ------------------------------------------------------------------------------------------------- */

static bool has_enough_rows(struct plan *p, enum role role, FILE *err)
{
    uint64_t needed = (uint64_t)p->o->start_number + p->clients[role];

    if (!credentials_read(&p->identities[role], p->o->credentials, role_words[role], err))
        return false;
    if (p->identities[role].count < needed)
        (void)fprintf(err, "mainspring-bench: %s has %zu rows for the role %s; the run needs %llu\n", p->o->credentials,
                      p->identities[role].count, role_words[role], (unsigned long long)needed);
    return p->identities[role].count >= needed;
}

static bool read_identities(struct plan *p, FILE *err)
{
    const char *earlier_id = NULL;

    for (enum role role = 0; p->o->credentials && role < ROLES; role++) {
        const char *id;

        if (p->clients[role] == 0)
            continue;
        if (!has_enough_rows(p, role, err))
            return false;
        id = plan_credential(p, role, 0, CREDENTIAL_CLIENT_ID);
        if (id && earlier_id && strcmp(id, earlier_id) == 0) {
            (void)fprintf(err, "mainspring-bench: two clients would be %s: give the rows of %s a role\n", id,
                          p->o->credentials);
            return false;
        }
        earlier_id = id;
    }
    return true;
}

/* ---- the plan --------------------------------------------------------------------------------------------------- */

static bool prepare_failover(struct plan *p, FILE *err)
{
    const struct options *o = p->o;

    if (plan_node_count(p) < 2 || p->qos != 1) {
        (void)fprintf(err, "mainspring-bench: --failover needs -q 1, and several nodes in -h or -p\n");
        return false;
    }
    if (p->window || o->limit || o->slow || o->storm_s > 0 || o->final_storm) {
        (void)fprintf(err, "mainspring-bench: --failover excludes --window, -L, --slow, --storm and --final-storm\n");
        return false;
    }
    for (enum role role = 0; role < ROLES; role++) {
        for (uint32_t i = 0; i < p->clients[role]; i++)
            p->failover_clients += plan_fails_over(p, role, i);
    }
    return true;
}

bool plan_make(struct plan *p, const struct options *o, FILE *err)
{
    *p = (struct plan){
        .o = o,
        .name = "conn",
        .pattern = PATTERN_TOPICS,
        .version = (uint8_t)o->version,
        .qos = (uint8_t)o->qos,
        .seed = clock_monotonic_ns(),
        .keepalive_s = o->keepalive_s,
        .window = o->window,
        .inflight = o->inflight ? o->inflight : 65535,
        .conn_rate = options_given("connrate") && o->conn_rate > 0 ? o->conn_rate
                     : o->interval_ms > 0                          ? 1000 / o->interval_ms
                                                                   : 1e9,
        .msg_interval_s = o->msg_interval_ms / 1000,
        .burst = max_u32(o->burst, 1),
        .duration_s = o->duration_s,
        .warmup_s = o->warmup_s,
    };
    if (!variables_check(o, err) || !payload_init(&p->payload, o, err) || !read_sources(p, err))
        return false;
    p->size = p->payload.size;
    p->encodes_each = p->payload.has_placeholders || p->payload.header_count > 0;
    for (unsigned i = 0; i < o->topic_count; i++)
        p->encodes_each |= variables_need_encoding(o->topics[i]);
    if (o->limit > 0 && !options_given("duration"))
        p->duration_s = 600;    /* bounded even when the broker stops answering */
    if (o->prefix)
        (void)snprintf(p->prefix, sizeof(p->prefix), "%s", o->prefix);
    else
        (void)snprintf(p->prefix, sizeof(p->prefix), "bench%d", (int)getpid());
    switch (o->command) {
    case CMD_CONN:
        p->clients[ROLE_IDLE] = o->count;
        break;
    case CMD_PUB:
        p->name = "pub";
        p->clients[ROLE_PUB] = o->count;
        break;
    case CMD_SUB:
        p->name = "sub";
        p->clients[ROLE_SUB] = o->count;
        break;
    case CMD_SCENARIO:
        if (!from_scenario(p, err))
            return false;
        break;
    }
    p->clients[ROLE_SLOW] = o->slow;
    if (o->storm_s > 0 && p->clients[ROLE_IDLE] == 0) {
        (void)fprintf(err, "mainspring-bench: --storm strikes idle clients: add --idle N\n");
        return false;
    }
    if (plan_total(p) == 0) {
        (void)fprintf(err, "mainspring-bench: no clients\n");
        return false;
    }
    if (p->clients[ROLE_PUB] && !p->window && p->msg_interval_s <= 0) {
        (void)fprintf(err, "mainspring-bench: without -I a run needs --window\n");
        return false;
    }
    p->processes = o->processes ? o->processes : (plan_total(p) + PER_PROCESS - 1) / PER_PROCESS;
    return resolve(p, err) && read_identities(p, err) && (!o->failover || prepare_failover(p, err));
}

uint32_t plan_total(const struct plan *p)
{
    return p->clients[ROLE_SUB] + p->clients[ROLE_PUB] + p->clients[ROLE_IDLE] + p->clients[ROLE_SLOW];
}

uint32_t plan_process(const struct plan *p, enum role role, uint32_t index)
{
    if (role == ROLE_SUB && p->pattern == PATTERN_SHARED)
        return 0;
    if (role == ROLE_SUB && p->o->failover)    /* by node, so that handshakes do not delay the clients that stay */
        return (index + 1) % p->processes;
    return index % p->processes;
}

uint32_t plan_node_count(const struct plan *p) { return max_u32(p->o->ports.count, (uint32_t)p->target_count); }

bool plan_fails_over(const struct plan *p, enum role role, uint32_t index)
{
    return p->o->failover && (index + (role == ROLE_SUB) + 1) % plan_node_count(p) == 0;
}

uint16_t plan_port(const struct plan *p, enum role role, uint32_t index)
{
    static const uint16_t usual[2][2] = { { 1883, 8883 }, { 8083, 8084 } };
    const struct numbers *ports = &p->o->ports;

    if (ports->count == 0)
        return usual[p->o->ws][p->o->ssl];
    return (uint16_t)ports->item[(index + (role == ROLE_SUB)) % ports->count];
}

const struct target *plan_target(const struct plan *p, enum role role, uint32_t index)
{
    return &p->targets[(index + (role == ROLE_SUB)) % p->target_count];
}

const char *plan_credential(const struct plan *p, enum role role, uint32_t index, enum credential which)
{
    return p->identities[role].count ? p->identities[role].rows[p->o->start_number + index].fields[which] : NULL;
}

/* ---- names ------------------------------------------------------------------------------------------------------ */

static uint32_t shown_number(const struct plan *p, uint32_t index)
{
    return p->o->start_number + index + 1;
}

void plan_client_id(const struct plan *p, enum role role, uint32_t index, struct buffer *out)
{
    const char *own = plan_credential(p, role, index, CREDENTIAL_CLIENT_ID);

    if (own)
        buffer_printf(out, "%s", own);
    else if (p->o->shortids)
        buffer_printf(out, "%s%u", p->prefix, shown_number(p, index));
    else
        buffer_printf(out, "%s_%s_%u", p->prefix, role_words[role], shown_number(p, index));
}

void plan_expand(const struct plan *p, enum role role, uint32_t index, const char *pattern, struct buffer *out)
{
    for (const char *s = pattern; *s; s++) {
        uint32_t range = 0;
        size_t   random_len = variables_read_random(s, &range);

        if (random_len > 0) { /* the same whenever this client asks, because %u repeats its user name */
            const uint64_t key[] = { role, index, (uint64_t)(s - pattern) };

            buffer_printf(out, "%u", 1 + (uint32_t)(hash_bytes_seeded(key, sizeof(key), p->seed) % range));
            s += random_len - 1;
        } else if (s[0] == '%' && s[1] == 'c') {
            plan_client_id(p, role, index, out);
            s++;
        } else if (s[0] == '%' && s[1] == 'i') {
            buffer_printf(out, "%u", shown_number(p, index));
            s++;
        } else if (s[0] == '%' && s[1] == 'u') {
            if (!p->o->username || !strstr(p->o->username, "%u"))
                (void)plan_username(p, role, index, out);
            s++;
        } else {
            buffer_append(out, s, 1);
        }
    }
}

bool plan_username(const struct plan *p, enum role role, uint32_t index, struct buffer *out)
{
    const char *own = plan_credential(p, role, index, CREDENTIAL_USERNAME);

    if (own)
        buffer_printf(out, "%s", own);
    else if (p->o->username)
        plan_expand(p, role, index, p->o->username, out);
    return own || p->o->username;
}

bool plan_own_file(const struct plan *p, enum role role, uint32_t index, enum credential which, struct buffer *out)
{
    const char *own = plan_credential(p, role, index, which);

    if (own)
        buffer_printf(out, "%s", own);
    else if (p->o->certfile && strchr(p->o->certfile, '%'))
        plan_expand(p, role, index, which == CREDENTIAL_CERTFILE ? p->o->certfile : p->o->keyfile, out);
    else
        return false;
    buffer_append(out, "", 1);
    return true;
}

uint32_t plan_filter_count(const struct plan *p, uint32_t subscriber)
{
    uint32_t subs = p->clients[ROLE_SUB];

    if (p->o->sub_topic)
        return 1;
    switch (p->pattern) {
    case PATTERN_TOPICS: return p->o->topic_count;
    case PATTERN_ALL: return p->clients[ROLE_PUB];
    case PATTERN_FILTERS: return p->filters / subs + (subscriber < p->filters % subs);
    case PATTERN_NUMBERED: return 0;
    case PATTERN_PAIRS:
    case PATTERN_TREE:
    case PATTERN_SHARED: break;
    }
    return 1;
}

/* Filter number n belongs to subscriber n % subs and to the topics of publisher n % pubs. */
static void numbered_filter(const struct plan *p, uint32_t n, struct buffer *out)
{
    uint32_t area = n % p->clients[ROLE_PUB];

    switch (n / p->clients[ROLE_PUB] % CLASSES) {
    case 8: buffer_printf(out, "%s/+/%08u/temp", p->prefix, n); break;
    case 9: buffer_printf(out, "%s/%03u/%08u/#", p->prefix, area, n); break;
    default: buffer_printf(out, "%s/%03u/%08u/temp", p->prefix, area, n); break;
    }
}

/* The filter for a scenario's -t: + stands for each level that differs from message to message. `publisher` is the only
 * one to match, or NULL for all. */
static void filter_of_topic(const struct plan *p, const uint32_t *publisher, struct buffer *out)
{
    char *levels = mem_strdup(p->o->topics[0]);

    for (char *rest = levels, *level; (level = strsep(&rest, "/"));) {
        if (variables_vary_by_message(level) || (!publisher && varies_by_client(level)))
            buffer_printf(out, "+");
        else
            plan_expand(p, ROLE_PUB, publisher ? *publisher : 0, level, out);
        if (rest)
            buffer_printf(out, "/");
    }
    free(levels);
}

static void own_scenario_filter(const struct plan *p, uint32_t subscriber, uint32_t i, struct buffer *out)
{
    if (p->pattern == PATTERN_SHARED && !(p->o->sub_topic && strncmp(p->o->sub_topic, "$share/", 7) == 0))
        buffer_printf(out, "$share/benchmark/");
    if (p->o->sub_topic)
        plan_expand(p, ROLE_SUB, subscriber, p->o->sub_topic, out);
    else
        filter_of_topic(p, p->pattern == PATTERN_PAIRS ? &subscriber : p->pattern == PATTERN_ALL ? &i : NULL, out);
}

uint32_t plan_slow_filter_count(const struct plan *p)
{
    return p->pattern == PATTERN_TOPICS ? p->o->topic_count : 1;
}

void plan_slow_filter(const struct plan *p, uint32_t consumer, uint32_t i, struct buffer *out)
{
    if (p->pattern == PATTERN_TOPICS)
        plan_expand(p, ROLE_SLOW, consumer, p->o->topics[i], out);
    else if (p->o->topic_count)
        filter_of_topic(p, NULL, out);
    else
        buffer_printf(out, "%s/#", p->prefix);
}

void plan_filter(const struct plan *p, uint32_t subscriber, uint32_t i, struct buffer *out)
{
    if (p->pattern != PATTERN_TOPICS && (p->o->topic_count || p->o->sub_topic)) {
        own_scenario_filter(p, subscriber, i, out);
        return;
    }
    switch (p->pattern) {
    case PATTERN_TOPICS: plan_expand(p, ROLE_SUB, subscriber, p->o->topics[i], out); break;
    case PATTERN_PAIRS: buffer_printf(out, "%s/test/%u", p->prefix, subscriber + 1); break;
    case PATTERN_ALL: buffer_printf(out, "%s/test/%u", p->prefix, i + 1); break;
    case PATTERN_TREE: buffer_printf(out, "%s/test/#", p->prefix); break;
    case PATTERN_SHARED: buffer_printf(out, "$share/benchmark/%s/test/#", p->prefix); break;
    case PATTERN_FILTERS: numbered_filter(p, i * p->clients[ROLE_SUB] + subscriber, out); break;
    case PATTERN_NUMBERED: break;
    }
}

/* Cuts %m out of the topic and leaves eight digits in its place. */
static int expand_number(struct buffer *out, size_t start)
{
    struct view v = buffer_view(out);
    const char *at = memmem(v.p + start, v.len - start, "%m", 2);
    size_t      offset;
    char        tail[512];
    size_t      tail_len;

    if (!at)
        return -1;
    offset = (size_t)(at - v.p);
    tail_len = min_size(v.len - offset - 2, sizeof(tail));
    memcpy(tail, at + 2, tail_len);
    out->end -= v.len - offset;
    buffer_append(out, "00000000", NUMBER_DIGITS);
    buffer_append(out, tail, tail_len);
    return (int)(offset - start);
}

int plan_topic(const struct plan *p, uint32_t publisher, struct buffer *out)
{
    size_t start = buffer_len(out);

    switch (p->o->topic_count ? PATTERN_TOPICS : p->pattern) {
    case PATTERN_TOPICS: plan_expand(p, ROLE_PUB, publisher, p->o->topics[publisher % p->o->topic_count], out); break;
    case PATTERN_FILTERS: buffer_printf(out, "%s/%03u/%%m/temp", p->prefix, publisher); break;
    case PATTERN_NUMBERED: buffer_printf(out, "%s/retained/%%m/value", p->prefix); break;
    case PATTERN_PAIRS:
    case PATTERN_ALL:
    case PATTERN_TREE:
    case PATTERN_SHARED: buffer_printf(out, "%s/test/%u", p->prefix, publisher + 1); break;
    }
    return expand_number(out, start);
}

uint32_t plan_topic_number(const struct plan *p, uint32_t publisher, uint64_t sequence)
{
    uint32_t pubs = p->clients[ROLE_PUB];

    if (p->pattern == PATTERN_FILTERS)
        sequence = sequence * NUMBER_STRIDE % (p->filters / pubs);
    if (p->o->cycle)
        return shown_number(p, (uint32_t)((sequence * pubs + publisher) % p->o->cycle)) % 100000000u;
    return (uint32_t)((sequence * pubs + publisher) % 100000000u);
}

uint64_t plan_serial(const struct plan *p, uint32_t publisher, uint64_t sequence)
{
    return sequence * p->clients[ROLE_PUB] + publisher + 1;
}

void plan_message_topic(const struct plan *p, uint32_t publisher, uint64_t sequence, struct buffer *out)
{
    struct buffer pattern = { 0 };

    assert(p->o->topic_count > 0);
    variables_put_message(p->o->topics[publisher % p->o->topic_count], plan_topic_number(p, publisher, sequence),
                          plan_serial(p, publisher, sequence), &pattern);
    plan_expand(p, ROLE_PUB, publisher, buffer_view(&pattern).p, out);
    buffer_fini(&pattern);
}

bool plan_routes(const struct plan *p, uint32_t subscriber, uint32_t publisher)
{
    return p->pattern != PATTERN_PAIRS || subscriber == publisher;
}
