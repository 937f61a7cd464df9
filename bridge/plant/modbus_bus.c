/* modbus_bus.c - see modbus_bus.h. */
#include "bridge/plant/modbus_bus.h"

#include <errno.h>
#include <modbus.h>
#include <stdlib.h>

#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/client/server.h"

enum { RETRY_MS = 1000 };

struct point {
    const struct device *device;
    const struct tag    *tag;
    uint64_t             due_ms;
    uint64_t             published_ms;    /* 0: `last` was not delivered */
    struct reading       last;
};

struct bus {
    modbus_t       *context;    /* NULL: not connected */
    struct point   *points;
    size_t          count;
    bus_publish_fn *publish;
    void           *arg;
};

bool devices_share_bus(const struct device *a, const struct device *b)
{
    return view_eq(view_of(a->serial), view_of(b->serial)) && view_eq(view_of(a->host), view_of(b->host)) &&
           a->port == b->port;
}

static void report(const struct bus *b, struct point *p, struct reading r)
{
    struct buffer payload;
    uint64_t      now_ms = clock_monotonic_ms();

    if (p->published_ms && now_ms < p->published_ms + p->tag->heartbeat_ms && !tag_has_changed(p->tag, &p->last, &r))
        return;
    buffer_init(&payload);
    tag_write_json(p->tag, &r, &payload);
    p->published_ms = b->publish(b->arg, p->tag->topic, buffer_view(&payload)) ? now_ms : 0;
    p->last = r;
    buffer_fini(&payload);
}

static void disconnect(struct bus *b)
{
    if (b->context) {
        modbus_close(b->context);
        modbus_free(b->context);
    }
    b->context = NULL;
}

/* False: see errno. */
static bool address_device(struct bus *b, const struct device *d)
{
    bool is_new = !b->context;
    char port[8];

    (void)snprintf(port, sizeof(port), "%u", d->port);
    if (is_new)
        b->context = d->host ? modbus_new_tcp_pi(d->host, port)
                             : modbus_new_rtu(d->serial, d->baud, d->parity, d->data_bits, d->stop_bits);
    return b->context && modbus_set_slave(b->context, d->unit_id) == 0 &&
           modbus_set_response_timeout(b->context, (uint32_t)(d->timeout_ms / 1000),
                                       (uint32_t)(d->timeout_ms % 1000) * 1000) == 0 &&
           (!is_new || modbus_connect(b->context) == 0) && (d->host || modbus_flush(b->context) >= 0);
}

static bool read_registers(const struct bus *b, const struct tag *t, uint16_t *registers)
{
    int     count = (int)tag_register_count(t);
    uint8_t bit = 0;
    bool    ok;

    if (t->table == TAG_HOLDING || t->table == TAG_INPUT)
        return (t->table == TAG_HOLDING ? modbus_read_registers : modbus_read_input_registers)(
                   b->context, t->address, count, registers) == count;
    ok = (t->table == TAG_COIL ? modbus_read_bits : modbus_read_input_bits)(b->context, t->address, 1, &bit) == 1;
    registers[0] = bit;
    return ok;
}

/* All its tags at once: a tag with a long period must not stay good, and each would cost a timeout of its own. */
static void lose_device(struct bus *b, const struct point *failed, int error)
{
    if (!view_eq(view_of(failed->last.reason), VIEW("no_answer")))
        (void)fprintf(stderr, "mainspring-modbus: device %s does not answer: %s\n", failed->device->name,
                      modbus_strerror(error));
    disconnect(b);    /* a late answer must not be taken for that of the next request */
    for (struct point *p = b->points; p < b->points + b->count; p++) {
        if (p->device != failed->device)
            continue;
        report(b, p, reading_failed("no_answer", clock_unix_ms()));
        p->due_ms = clock_monotonic_ms() + RETRY_MS;
    }
}

static void poll_point(struct bus *b, struct point *p)
{
    uint16_t registers[TAG_REGISTERS_MAX] = { 0 };

    p->due_ms = max_u64(p->due_ms + p->tag->period_ms, clock_monotonic_ms());
    if (address_device(b, p->device) && read_registers(b, p->tag, registers))
        report(b, p, tag_decode(p->tag, registers, clock_unix_ms()));
    else if (errno >= EMBXILFUN && errno < EMBXGPATH)    /* the device itself answered, with an exception */
        report(b, p, reading_failed(errno == EMBXILADD ? "illegal_address" : "device_exception", clock_unix_ms()));
    else
        lose_device(b, p, errno);
}

void bus_run(const struct plant_conf *conf, size_t first, bus_publish_fn *publish, void *arg,
             const atomic_bool *stopping)
{
    struct bus b = { .publish = publish, .arg = arg };

    for (const struct device *d = conf->devices + first; d < conf->devices + conf->device_count; d++) {
        for (size_t i = 0; i < d->tag_count && devices_share_bus(d, &conf->devices[first]); i++) {
            b.points = mem_realloc(b.points, (b.count + 1) * sizeof(*b.points));
            b.points[b.count++] = (struct point){ .device = d, .tag = &d->tags[i], .due_ms = clock_monotonic_ms() };
        }
    }
    while (b.count > 0 && !atomic_load(stopping)) {
        struct point *next = b.points;

        for (size_t i = 1; i < b.count; i++)
            next = b.points[i].due_ms < next->due_ms ? &b.points[i] : next;
        if (clock_monotonic_ms() >= next->due_ms)
            poll_point(&b, next);
        else
            (void)!server_wait_any(NULL, 0, min_u64(next->due_ms, clock_monotonic_ms() + 200));
    }
    for (size_t i = 0; i < b.count; i++)
        report(&b, &b.points[i], reading_failed("poller_stopped", clock_unix_ms()));
    disconnect(&b);
    free(b.points);
}
