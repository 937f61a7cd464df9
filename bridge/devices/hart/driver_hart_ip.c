/*
 * driver_hart_ip.c - the driver hart_ip: polls the instruments at a HART-IP endpoint, each on its own schedule.
 *
 * The device is offline while the session is down, or while none of its tags' instruments answers.
 */
#include <stdio.h>
#include <stdlib.h>

#include "bridge/devices/hart/hart_network.h"
#include "bridge/devices/hart/hart_quality.h"
#include "bridge/devices/model/scaled.h"
#include "bridge/devices/reconnect.h"
#include "bridge/devices/scan.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"

#define SUB_DEVICE_PREFIX "sub_device/" /* of an address for browsing */

enum { ALL_VARIABLES = (1 << HART_VARIABLES) - 1, IDENTITY_MAX = 128 };

struct polled_tag {
    struct hart_instrument *instrument;
    enum hart_variable      variable;
    uint64_t                due_ms; /* 0: at once */
    uint64_t                asked_ms;
    bool                    is_in_poll;
    uint8_t                 believed_unit; /* see reading_of(); it outlives a session */
};

struct endpoint {
    struct device                *device;
    const struct device_settings *settings;
    struct hart_network           network;
    struct polled_tag            *tags;
    struct buffer                 scratch;
    char                          unit[HART_UNIT_NAME_SIZE];
    bool                          has_worked, is_online, is_offline; /* in this session; at first it is neither */
    /* A request is served between the polls, one instrument after the other. */
    struct request         *request;
    uint32_t                request_tag;  /* READ: the first whose instrument has not been polled */
    struct hart_instrument *asked;        /* NULL: none yet */
    bool                    has_asked;    /* its poll has begun */
};

/* ---- settings ---- */

static bool refuse(const char **key, const char *name, struct buffer *why, const char *text)
{
    *key = name;
    buffer_printf(why, "%s", text);
    return false;
}

static bool check_device(const struct device_settings *s, const char **key, struct buffer *why)
{
    char psk[HART_KEY_MAX];
    bool is_key = !s->psk || hart_key_decode(s->psk, psk) > 0;

    explicit_bzero(psk, sizeof(psk));
    if (!s->psk != !s->psk_identity)
        return refuse(key, s->psk ? "psk" : "psk_identity", why, "version 2 needs both psk_identity and psk");
    if (!is_key)
        return refuse(key, "psk", why, "must be 32 to 128 hexadecimal digits");
    if (s->psk_identity && strlen(s->psk_identity) > IDENTITY_MAX)
        return refuse(key, "psk_identity", why, "has at most 128 bytes");
    return endpoint_check(s, key, why);
}

static bool check_tag(const struct device_settings *s UNUSED, const struct tag *t, const char **key, struct buffer *why)
{
    if (hart_variable_find(view_of(t->address)) < 0)
        return refuse(key, "address", why, "must be pv, sv, tv, qv, current or status");
    if (t->type && (strcasecmp(t->type, "f32") != 0 || hart_variable_find(view_of(t->address)) == HART_STATUS))
        return refuse(key, "type", why, "is not needed: a HART variable is always f32, and the status is an object");
    return true;
}

static enum hart_variable variable_of(const struct tag *t)
{
    return (enum hart_variable)hart_variable_find(view_of(t->address));
}

/* The first code that cannot be compared with the tag's unit is taken for that unit, and kept in *believed_unit. No other code is. */
static struct reading reading_of(struct endpoint *e, const struct hart_instrument *i, const struct tag *t,
                                 uint8_t *believed_unit)
{
    enum hart_variable v = variable_of(t);
    const char        *expected = t->raw_unit || tag_is_scaled(t) ? t->raw_unit : t->unit;
    struct reading     r = i->poll.failure ? reading_bad(i->poll.failure) : hart_reading(&i->poll.sample, v, &e->scratch);
    uint8_t            code;

    if (r.quality == QUALITY_BAD || v == HART_STATUS)
        return r;
    code = i->poll.sample.numbers[v].unit;
    r.unit = hart_unit_name(code, NULL, e->unit);
    if (r.unit && (*believed_unit == 0 || *believed_unit == code) && !hart_unit_name(code, expected, e->unit)) {
        *believed_unit = code;
        r.unit = NULL;
    }
    return r;
}

/* ---- configured tags ---- */

static bool is_configured(const struct endpoint *e, const struct hart_instrument *i)
{
    for (uint32_t t = 0; t < e->settings->tag_count; t++) {
        if (e->tags[t].instrument == i)
            return true;
    }
    return false;
}

static bool have_all_failed(const struct endpoint *e)
{
    for (uint32_t t = 0; t < e->settings->tag_count; t++) {
        if (!e->tags[t].instrument->has_failed)
            return false;
    }
    return true;
}

static const char *failure_detail(const struct hart_instrument *i)
{
    if (strcmp(i->poll.failure, "unknown_sub_device") == 0)
        return "the gateway does not list the sub-device, or lists its long tag twice; `ctl devices browse` shows the "
               "list";
    return "the HART-IP server has opened a session, and no instrument gives its values";
}

static void report_tags(struct endpoint *e, const struct hart_instrument *i)
{
    bool is_offline = i->has_failed && have_all_failed(e);

    if (is_offline && !e->is_offline)
        device_offline(e->device, i->poll.failure, failure_detail(i));
    else if (!i->has_failed)
        device_online(e->device);
    e->is_offline = is_offline;
    e->is_online = !is_offline && (e->is_online || !i->has_failed);
    for (uint32_t t = 0; t < e->settings->tag_count; t++) {
        struct polled_tag *tag = &e->tags[t];
        struct reading     r;

        if (tag->instrument != i || !tag->is_in_poll)
            continue;
        tag->is_in_poll = false;
        if (i->has_failed) /* the periods that its timeout took are not missed ones */
            tag->due_ms = max_u64(clock_monotonic_ms(),
                                  tag->asked_ms + min_u32(e->settings->tags[t].period_ms, DEVICE_RETRY_MAX_MS));
        if (!e->is_online)
            continue;
        r = reading_of(e, i, &e->settings->tags[t], &tag->believed_unit);
        device_reading(e->device, t, &r);
        if (i->has_failed)
            device_gap(e->device, t);
    }
    (void)device_commit(e->device);
}

static void poll_instrument(struct endpoint *e, struct hart_instrument *i, uint64_t now_ms)
{
    unsigned wanted = 0;

    for (uint32_t t = 0; t < e->settings->tag_count; t++) {
        struct polled_tag *tag = &e->tags[t];
        uint64_t           period_ms = e->settings->tags[t].period_ms, missed;

        if (tag->instrument != i || tag->due_ms > now_ms)
            continue;
        missed = tag->due_ms ? (now_ms - tag->due_ms) / period_ms : 0;
        if (missed > 0)
            device_missed_period(e->device, t);
        tag->due_ms = (tag->due_ms ? tag->due_ms : now_ms) + (missed + 1) * period_ms;
        tag->asked_ms = now_ms;
        tag->is_in_poll = true;
        wanted |= 1u << tag->variable;
    }
    hart_network_poll(&e->network, i, wanted);
}

/* Returns when the next tag of an idle instrument is due. */
static uint64_t poll_due_tags(struct endpoint *e)
{
    uint64_t now_ms = clock_monotonic_ms(), next_ms = UINT64_MAX;

    for (uint32_t t = 0; t < e->settings->tag_count; t++) {
        struct polled_tag *tag = &e->tags[t];

        if (!tag->instrument->is_busy && tag->due_ms <= now_ms)
            poll_instrument(e, tag->instrument, now_ms);
        if (!tag->instrument->is_busy)
            next_ms = min_u64(next_ms, tag->due_ms);
    }
    return next_ms;
}

static struct polled_tag start_tag(struct endpoint *e, const struct tag *t)
{
    return (struct polled_tag){ .instrument = hart_network_instrument(&e->network, t->sub_device), .variable = variable_of(t) };
}

static void change_tags(void *state, struct request *r)
{
    struct endpoint   *e = state;
    struct polled_tag *tags = request_remap(r, e->tags, sizeof(*tags));

    for (uint32_t t = 0; t < r->tag_count; t++) {
        if (r->old_indexes[t] == DEVICE_NEW_TAG)
            tags[t] = start_tag(e, &r->tags[t]);
    }
    free(e->tags);
    e->tags = tags;
    request_finish_change(e->device, r);
}

static void take_poll(struct hart_network *n, struct hart_instrument *i)
{
    struct endpoint *e = CONTAINER_OF(n, struct endpoint, network);

    e->has_worked |= !i->has_failed;
    if (is_configured(e, i))
        report_tags(e, i);
}

/* ---- requests ---- */

static void add_variables(struct endpoint *e, const struct hart_instrument *i)
{
    for (unsigned v = 0; v < HART_VARIABLES; v++) {
        bool               is_number = v != HART_STATUS;
        struct browse_node node = { .name = hart_variable_name(v),
                                    .address = hart_variable_name(v),
                                    .data_type = is_number ? "f32" : "object",
                                    .unit = is_number ? hart_unit_symbol(i->poll.sample.numbers[v].unit) : NULL,
                                    .sub_device = i->sub_device,
                                    .is_variable = true };

        if (!is_number || i->poll.sample.numbers[v].is_present)
            request_add_node(e->request, &node);
    }
}

static void add_sub_devices(struct endpoint *e)
{
    const struct hart_list *list = &e->network.list;

    for (size_t k = 0; k < list->count; k++) {
        const char *long_tag = list->sub_devices[k].long_tag;
        char        address[sizeof(SUB_DEVICE_PREFIX) + sizeof(list->sub_devices[k].long_tag)];

        if (list->sub_devices[k].revision == 0)
            continue;
        if (long_tag[0] && hart_list_find(list, long_tag))
            (void)snprintf(address, sizeof(address), SUB_DEVICE_PREFIX "%s", long_tag);
        else
            (void)snprintf(address, sizeof(address), SUB_DEVICE_PREFIX "%zu", k + 1);
        request_add_node(e->request, &(struct browse_node){ .name = address + strlen(SUB_DEVICE_PREFIX),
                                                            .address = address,
                                                            .has_children = true });
    }
}

static void forget_asked(struct endpoint *e)
{
    if (e->asked && !is_configured(e, e->asked))
        hart_network_remove(&e->network, e->asked);
    e->asked = NULL;
    e->has_asked = false;
}

static void finish_request(struct endpoint *e, enum command_result result, const char *detail)
{
    request_finish(e->request, result, detail);
    e->request = NULL;
    e->request_tag = 0;
    forget_asked(e);
}

/* Called until it returns true: e->asked then has a poll that began after the first call. */
static bool ask_instrument(struct endpoint *e, const char *sub_device)
{
    if (!e->asked)
        e->asked = hart_network_instrument(&e->network, sub_device);
    if (!e->has_asked && !e->asked->is_busy) {
        e->has_asked = true;
        hart_network_poll(&e->network, e->asked, ALL_VARIABLES);
    }
    return e->has_asked && !e->asked->is_busy;
}

static void continue_read(struct endpoint *e)
{
    struct request *r = e->request;

    while (e->request_tag < r->tag_count) {
        const char *sub_device = r->tags[e->request_tag].sub_device;

        if (!ask_instrument(e, sub_device))
            return;
        for (;
             e->request_tag < r->tag_count && view_eq(view_of(r->tags[e->request_tag].sub_device), view_of(sub_device));
             e->request_tag++) {
            struct reading reading = reading_of(e, e->asked, &r->tags[e->request_tag], &(uint8_t){ 0 });

            request_add_reading(r, e->request_tag, &reading);
        }
        forget_asked(e);
    }
    finish_request(e, COMMAND_OK, NULL);
}

static void continue_browse(struct endpoint *e)
{
    struct view address = view_of(e->request->address);
    bool        is_root = address.len == 0;

    if (!is_root && !scan_word(&address, SUB_DEVICE_PREFIX)) {
        finish_request(e, hart_variable_find(address) < 0 ? COMMAND_INVALID : COMMAND_OK,
                       "only the root and " SUB_DEVICE_PREFIX "NAME have children");
        return;
    }
    if (!e->asked)
        hart_network_refresh_list(&e->network);
    e->asked = hart_network_instrument(&e->network, is_root ? e->settings->sub_device : address.p);
    if (e->network.is_listing || !ask_instrument(e, NULL))
        return;
    if (!e->asked->has_failed)
        add_variables(e, e->asked);
    if (is_root && (!e->settings->sub_device || e->asked->has_failed))
        add_sub_devices(e);
    if (is_root && e->asked->has_failed && e->network.list.count == 0)
        finish_request(e, COMMAND_OFFLINE, e->asked->poll.failure);
    else
        finish_request(e, COMMAND_OK, NULL);
}

static void serve_requests(struct endpoint *e)
{
    while (e->request || (e->request = device_next_request(e->device)) != NULL) {
        if (e->request->kind == REQUEST_CHANGE) {
            change_tags(e, e->request);
            e->request = NULL;
        } else if (e->request->kind == REQUEST_READ) {
            continue_read(e);
        } else {
            continue_browse(e);
        }
        if (e->request)
            return;
    }
}

/* ---- the session ---- */

static enum connection_end serve_session(void *state, struct device_failure *f)
{
    struct endpoint *e = state;
    bool             is_open = hart_session_open(&e->network.session, e->device, f);

    e->has_worked = e->is_online = e->is_offline = false;
    for (uint32_t t = 0; t < e->settings->tag_count; t++) {
        uint8_t believed_unit = e->tags[t].believed_unit;

        e->tags[t] = start_tag(e, &e->settings->tags[t]);
        e->tags[t].believed_unit = believed_unit;
    }
    if (is_open)
        device_fact(e->device, "hart_ip_version", json_integer(e->network.session.version));
    while (is_open && !device_is_stopping(e->device)) {
        serve_requests(e);
        if (e->settings->tag_count == 0)
            device_online(e->device);
        is_open = hart_session_step(&e->network.session, poll_due_tags(e), f);
    }
    hart_session_close(&e->network.session);
    hart_network_reset(&e->network);
    if (e->request)
        finish_request(e, COMMAND_OFFLINE, f->detail);
    return e->has_worked ? CONNECTION_WORKED : CONNECTION_FAILED;
}

static void run(struct device *d)
{
    const struct device_settings *s = device_settings(d);
    struct endpoint               e = { .device = d,
                                        .settings = s,
                                        .network = { .poll_address = (uint8_t)s->poll_address, .polled = take_poll },
                                        .tags = mem_zalloc((s->tag_count + 1) * sizeof(*e.tags)) };

    buffer_init(&e.scratch);
    reconnect_run(d, &(struct reconnect_ops){ .serve = serve_session, .change_tags = change_tags }, &e);
    hart_network_fini(&e.network);
    buffer_fini(&e.scratch);
    free(e.tags);
}

static enum tag_type type_of(const struct tag *t)
{
    return variable_of(t) == HART_STATUS ? TAG_COMPOUND : TAG_F32;
}

const struct driver driver_hart_ip = { .name = "hart_ip",
                                       .can_browse = true,
                                       .check_device = check_device,
                                       .check_tag = check_tag,
                                       .type_of = type_of,
                                       .run = run };
