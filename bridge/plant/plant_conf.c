/* plant_conf.c - see plant_conf.h. */
#include "bridge/plant/plant_conf.h"

#include <math.h>
#include <stdlib.h>
#include <strings.h>

#include "broker/lib/client/server.h"
#include "broker/lib/mqtt/topic.h"

static void wrong(struct hocon *h, const struct conf_value *v, const char *key, const char *why)
{
    conf_report_add(h->report, CONF_ERROR, v->file, v->line, key, "%s", why);
}

/* The position of a word in a list with spaces; -1: it is not there. */
static int position_in(const char *words, const char *word)
{
    for (int i = 0; *words; i++) {
        size_t len = strcspn(words, " ");

        if (strlen(word) == len && strncasecmp(words, word, len) == 0)
            return i;
        words += len + (words[len] == ' ');
    }
    return -1;
}

/* `known` NULL: any key may be there. */
static const struct conf_value *section(struct hocon *h, const struct conf_value *v, const char *name,
                                        const char *known)
{
    if (v && v->type != CONF_V_OBJECT)
        wrong(h, v, name, "must be a section in { }");
    if (!v || v->type != CONF_V_OBJECT)
        return NULL;
    for (size_t i = 0; known && i < v->count; i++) {
        if (position_in(known, v->keys[i]) < 0 || strpbrk(v->keys[i], "ABCDEFGHIJKLMNOPQRSTUVWXYZ"))
            conf_report_add(h->report, CONF_ERROR, v->items[i]->file, v->items[i]->line, v->keys[i],
                            "unknown key; the keys are: %s", known);
    }
    return v;
}

static const char *text_at(struct hocon *h, const struct conf_value *object, const char *key, const char *otherwise)
{
    const struct conf_value *v = conf_value_at(object, key);

    if (v && !conf_value_is_scalar(v))
        wrong(h, v, key, "must be a single value");
    return v && conf_value_is_scalar(v) ? v->text : otherwise;
}

/* NAN for `otherwise`: the key is required. */
static double number_at(struct hocon *h, const struct conf_value *object, const char *key, double otherwise)
{
    const char *text = text_at(h, object, key, NULL);
    char       *end = NULL;
    double      n = text ? strtod(text, &end) : otherwise;

    if (isfinite(n) && (!text || (end != text && !*end)))
        return n;
    wrong(h, text ? conf_value_at(object, key) : object, key,
          text ? "must be a number, with a point for decimals" : "is required");
    return 0;
}

static int integer_at(struct hocon *h, const struct conf_value *object, const char *key, double otherwise, int least,
                      int most)
{
    double                   n = number_at(h, object, key, otherwise);
    const struct conf_value *v = conf_value_at(object, key);

    if (n >= least && n <= most && n == floor(n))
        return (int)n;
    conf_report_add(h->report, CONF_ERROR, (v ? v : object)->file, (v ? v : object)->line, key,
                    "must be a whole number from %d to %d", least, most);
    return least;
}

static uint64_t duration_at(struct hocon *h, const struct conf_value *object, const char *key, uint64_t otherwise)
{
    static const double factors[] = { 1, 1000, 60000, 3600000 };
    const char         *text = text_at(h, object, key, NULL);
    char               *unit = NULL;
    double              n = text ? strtod(text, &unit) : 0;
    int                 k = text ? position_in("ms s m h", unit) : -1;

    if (k >= 0 && n * factors[k] >= 10 && n * factors[k] <= 86400000)
        return (uint64_t)(n * factors[k]);
    if (text)
        wrong(h, conf_value_at(object, key), key, "must be a duration from 10ms to 24h, with its unit");
    return otherwise;
}

/* The first word is the default. */
static int choice_at(struct hocon *h, const struct conf_value *object, const char *key, const char *words)
{
    const struct conf_value *v = conf_value_at(object, key);
    int                      k = v ? position_in(words, text_at(h, object, key, "")) : 0;

    if (v && k < 0)
        conf_report_add(h->report, CONF_ERROR, v->file, v->line, key, "must be one of: %s", words);
    return k < 0 ? 0 : k;
}

static const char *host_at(struct hocon *h, const struct conf_value *object, const char *key, const char *otherwise,
                           uint16_t *port)
{
    const char *text = text_at(h, object, key, otherwise), *kept;
    char       *host = NULL;

    if (text && !server_split_address(text, *port, &host, port))
        wrong(h, conf_value_at(object, key), key, "must be \"HOST:PORT\"");
    kept = host ? conf_arena_text(&h->arena, view_of(host)) : NULL;
    free(host);
    return kept;
}

static const char *topic_below(struct hocon *h, const char *prefix, const char *name)
{
    size_t size = strlen(prefix) + strlen(name) + 2;
    char  *topic = conf_arena_alloc(&h->arena, size);

    (void)snprintf(topic, size, "%s/%s", prefix, name);
    return topic;
}

static void read_loop(struct hocon *h, const struct conf_value *v, struct tag_loop *loop)
{
    *loop = (struct tag_loop){ .present = true,
                               .raw_4ma = number_at(h, v, "raw_4ma", NAN),
                               .raw_20ma = number_at(h, v, "raw_20ma", NAN),
                               .low = number_at(h, v, "low", 4),
                               .high = number_at(h, v, "high", 20) };
    if (loop->raw_4ma == loop->raw_20ma)
        wrong(h, v, "loop", "raw_4ma and raw_20ma must differ");
}

static void read_tag(struct hocon *h, const struct conf_value *v, const char *topic, struct tag *t)
{
    const struct conf_value *loop = section(h, conf_value_at(v, "loop"), "loop", "raw_4ma raw_20ma low high");

    t->topic = text_at(h, v, "topic", topic);
    t->unit = text_at(h, v, "unit", NULL);
    t->table = (enum tag_table)choice_at(h, v, "table", "holding input coil discrete");
    t->type = t->table >= TAG_COIL ? TAG_BOOL : (enum tag_type)choice_at(h, v, "type", "u16 i16 u32 i32 f32 f64 bool");
    t->order = (enum tag_order)choice_at(h, v, "byte_order", "ABCD CDAB BADC DCBA");
    t->address = (uint16_t)integer_at(h, v, "address", NAN, 0, UINT16_MAX + 1 - (int)tag_register_count(t));
    t->scale = number_at(h, v, "scale", 1);
    t->offset = number_at(h, v, "offset", 0);
    t->deadband = number_at(h, v, "deadband", 0);
    t->period_ms = duration_at(h, v, "period", 1000);
    t->heartbeat_ms = duration_at(h, v, "heartbeat", 60000);
    if (t->table >= TAG_COIL)
        (void)choice_at(h, v, "type", "bool");
    if (loop)
        read_loop(h, loop, &t->loop);
    if (!topic_name_valid(view_of(t->topic)))
        wrong(h, v, "topic", "a topic, or a name that becomes part of one, must not have + or #");
}

static void read_device(struct hocon *h, const struct conf_value *v, const char *prefix, struct device *d)
{
    const struct conf_value *rtu = section(h, conf_value_at(v, "rtu"), "rtu", "device baud parity data_bits stop_bits");
    const struct conf_value *tags = section(h, conf_value_at(v, "tags"), "tags", NULL);

    d->port = 502;
    d->host = host_at(h, v, "tcp", NULL, &d->port);
    d->serial = text_at(h, rtu, "device", NULL);
    if (rtu) {
        d->baud = integer_at(h, rtu, "baud", 19200, 110, 4000000);
        d->parity = "ENO"[choice_at(h, rtu, "parity", "even none odd")];
        d->data_bits = integer_at(h, rtu, "data_bits", 8, 7, 8);
        d->stop_bits = integer_at(h, rtu, "stop_bits", 1, 1, 2);
    }
    d->unit_id = integer_at(h, v, "unit_id", 1, rtu ? 1 : 0, rtu ? 247 : 255);
    if (d->unit_id > 247 && d->unit_id < 255)
        wrong(h, v, "unit_id", "248 to 254 are reserved");
    d->timeout_ms = duration_at(h, v, "timeout", 1000);
    if (!d->host == !d->serial || !tags || tags->count == 0) {
        wrong(h, v, d->name, "a device needs tags, and either tcp or rtu.device");
        return;
    }
    d->tag_count = tags->count;
    d->tags = conf_arena_alloc(&h->arena, tags->count * sizeof(*d->tags));
    for (size_t i = 0; i < tags->count; i++) {
        if (section(h, tags->items[i], tags->keys[i],
                    "table address type byte_order scale offset unit period heartbeat deadband loop topic"))
            read_tag(h, tags->items[i], topic_below(h, topic_below(h, prefix, d->name), tags->keys[i]), &d->tags[i]);
    }
}

bool plant_conf_read(struct hocon *h, const char *path, struct plant_conf *out)
{
    const struct conf_value *root =
        hocon_add_file(h, path, true) == ST_OK ? section(h, hocon_resolve(h), "", "broker devices") : NULL;
    const struct conf_value *broker =
        section(h, conf_value_at(root, "broker"), "broker", "server clientid username password qos topic_prefix");
    const struct conf_value *devices = section(h, conf_value_at(root, "devices"), "devices", NULL);
    const char              *prefix = text_at(h, broker, "topic_prefix", "modbus");

    if (root && (!devices || devices->count == 0))
        conf_report_add(h->report, CONF_ERROR, path, 0, "devices", "there is no device");
    if (!devices)
        return false;
    *out = (struct plant_conf){ .port = 1883,
                                .client_id = text_at(h, broker, "clientid", "mainspring-modbus"),
                                .username = text_at(h, broker, "username", NULL),
                                .password = text_at(h, broker, "password", NULL),
                                .status_topic = topic_below(h, prefix, "status"),
                                .qos = (uint8_t)integer_at(h, broker ? broker : root, "qos", 1, 0, 2),
                                .devices = conf_arena_alloc(&h->arena, devices->count * sizeof(struct device)),
                                .device_count = devices->count };
    out->host = host_at(h, broker, "server", "127.0.0.1", &out->port);
    for (size_t i = 0; i < devices->count; i++) {
        out->devices[i].name = devices->keys[i];
        if (section(h, devices->items[i], devices->keys[i], "tcp rtu unit_id timeout tags"))
            read_device(h, devices->items[i], prefix, &out->devices[i]);
    }
    return h->report->errors == 0;
}
