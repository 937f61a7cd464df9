/* service.c - the life of the devices: start, reload, the timer and the end. */
#include "bridge/devices/service/service.h"

#include <semaphore.h>
#include <stdlib.h>

#include "bridge/devices/model/forwarding.h"
#include "bridge/devices/model/section.h"
#include "bridge/devices/service/commands.h"
#include "bridge/devices/service/gateway.h"
#include "bridge/devices/service/inbox.h"
#include "bridge/devices/service/intake.h"
#include "bridge/devices/service/notes.h"
#include "bridge/devices/service/ownership.h"
#include "bridge/devices/service/process.h"
#include "bridge/devices/service/records.h"
#include "bridge/devices/service/summary.h"
#include "bridge/devices/service/triggers.h"
#include "bridge/devices/thingspro/thingspro.h"
#include "broker/core/broker.h"
#include "broker/core/limits/burst_room.h"
#include "broker/core/receipts/hold.h"
#include "broker/core/receipts/parts_stream.h"
#include "broker/core/receipts/sync_pace.h"
#include "broker/core/routing/publish.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/os/timed_wait.h"
#include "broker/lib/base/text_file.h"
#include "broker/store/node_state.h"

enum { TICK_MS = 100, TICKS_PER_SECOND = 1000 / TICK_MS, CLOSE_TICKS = 3 * TICKS_PER_SECOND, HEADER_ROOM = 2 * KIB };

/* For bursts whose size the settings do not tell: a site's pass over its tags, or the backlog that a device delivers at once. */
enum { UNKNOWN_BURST_MESSAGES = 30000 };

#define SENDER "$devices"

/* The section as main has read it, on its way to the worker. */
struct change {
    struct device_list list;
    struct digests    *digests;
};

struct service service;

static struct {
    struct change      *first;    /* until the worker starts */
    bool                is_in_use; /* there have been devices; of main */
    struct event       *timer;
    unsigned            ticks, closing_ticks;
    uint32_t            last_id;
    struct model_output output;
    sem_t               closed;
    bool                is_awaited; /* main waits for `closed` */
    bool                is_storing_last_states;
    bool                has_unstored; /* a message has reached connected subscribers only, because the disk is full */
} life;

struct worker *service_worker(void)
{
    return service.broker->workers[service.broker->worker_count - 1];
}

bool service_is_clustered(void)
{
    return service.broker->state->membership != NULL;
}

struct live_device *service_find(const char *name)
{
    for (size_t i = 0; i < service.count; i++) {
        if (service.devices[i] && strcmp(service.devices[i]->settings->name, name) == 0)
            return service.devices[i];
    }
    return NULL;
}

static bool has_id(const struct table_item *item, const void *id)
{
    return CONTAINER_OF((uintptr_t)item, struct live_device, item)->id == *(const uint32_t *)id;
}

struct live_device *service_find_by_id(uint32_t id)
{
    struct table_item *item = table_find(&service.by_id, id, has_id, &id);

    return item ? CONTAINER_OF(item, struct live_device, item) : NULL;
}

bool live_device_find_tag(struct live_device *d, struct view name, uint32_t *index)
{
    const json_t *found;

    if (!d->tag_indexes) {
        d->tag_indexes = json_object();
        for (uint32_t i = 0; i < d->settings->tag_count; i++)
            (void)json_object_set_new(d->tag_indexes, d->settings->tags[i].name, json_integer(i));
    }
    found = name.len ? json_object_getn(d->tag_indexes, name.p, name.len) : NULL;
    if (found)
        *index = (uint32_t)json_integer_value(found);
    return found != NULL;
}

/* ---- the models' output ---- */

static bool publish_message(const struct device_message *m, struct view props)
{
    struct worker         *w = service_worker();
    struct publish_request r = { .parts = { .topic = m->topic,
                                            .payload = m->payload,
                                            .props = props,
                                            .sender = VIEW(SENDER),
                                            .qos = m->qos,
                                            .flags = m->retain ? MESSAGE_RETAIN : 0,
                                            .now_ms = w->now_ms },
                                 .origin = ORIGIN_DEVICE,
                                 .is_record = !m->cannot_wait,
                                 .is_part = m->is_part };
    bool                   is_accepted = parts_stream_publish(w, &r, m->is_awaited).reason < RC_UNSPECIFIED_ERROR;

    life.has_unstored |= r.is_unstored;
    arena_reset(&w->arena);
    return is_accepted;
}

/* An answer has parts that a client has chosen, so it does not pass here. */
static bool publish_as_trigger(const struct device_message *m)
{
    bool is_accepted;

    triggers_begin_message(m);
    is_accepted = publish_message(m, VIEW_NONE);
    triggers_end_message();
    return is_accepted;
}

bool service_publish(const struct device_message *m, struct view props)
{
    return m->is_part ? publish_as_trigger(m) : publish_message(m, props);
}

void service_note_loss(uint32_t id)
{
    const struct live_device *d = service_find_by_id(id);

    if (d)
        model_note_loss(d->model);
}

void service_repeat_unstored(void)
{
    if (!life.has_unstored || publish_disk_is_full(service_worker()))
        return;
    life.has_unstored = false;
    for (size_t i = 0; i < service.count; i++) {
        if (service_reads(service.devices[i]))
            model_note_loss(service.devices[i]->model);
    }
}

void service_note_commit(uint32_t id, bool stored)
{
    struct live_device *d = service_is_clustered() ? service_find_by_id(id) : NULL;

    if (d)
        d->unstored--;
    if (!stored)
        service_note_loss(id);
}

static void on_stored(void *id, bool stored)
{
    service_note_commit((uint32_t)(uintptr_t)id, stored);
}

static void close_hold(struct live_device *d)
{
    struct hold *h = hold_close(service_worker());

    if (!h)
        return;
    d->unstored++;
    hold_then(h, on_stored, (void *)(uintptr_t)d->id);
}

void service_set_offline(struct live_device *d, const char *reason, const char *detail)
{
    hold_open(service_worker());
    model_set_offline(d->model, reason, detail);
    close_hold(d);
}

/* Nobody waits for a reading, unless a client's message has caused it. */
static bool publish(UNUSED void *arg, const struct device_message *m)
{
    bool           may_wait = m->is_reading && sync_pace_current == SYNC_NOW;
    enum sync_pace pace = sync_pace_set(may_wait ? SYNC_DELAYED : sync_pace_current);
    bool           is_accepted = publish_as_trigger(m);

    (void)sync_pace_set(pace);
    return is_accepted;
}

static void log_state(UNUSED void *arg, const struct model *m)
{
    if (m->state == DEVICE_ONLINE)
        log_info(NULL, "device_online device=%s", m->settings->name);
    else if (!m->settings->enable)
        log_info(NULL, "device_disabled device=%s", m->settings->name);
    else if (strcmp(m->reason, "stopped") != 0 && strcmp(m->reason, "removed") != 0)
        log_limited(LOG_WARN, NULL, "device_offline device=%s reason=%s detail=\"%s\"", m->settings->name, m->reason,
                    m->detail);
}

/* ---- every second ---- */

static void release_main(void)
{
    if (life.is_awaited)
        (void)sem_post(&life.closed);
    life.is_awaited = false;
}

static void stop_timer(void)
{
    if (life.timer)
        event_free(life.timer);
    life.timer = NULL;
}

/* A retry, or a window that has ended, may be the only message that shows a gap. */
static void tick_device(struct worker *w, struct live_device *d, bool is_second)
{
    if (!service_reads(d))
        return;
    if (is_second)
        notes_store(d);
    hold_open(w);
    if (is_second && d->gateway)
        gateway_tick(d);
    model_tick(d->model, w->now_ms);
    close_hold(d);
}

/* Ticks are counted, so that neither a stall of this process nor a step of a test's clock looks like a silent driver. */
static void on_tick(UNUSED evutil_socket_t fd, UNUSED short what, void *worker)
{
    struct worker *w = worker;
    bool           is_second = life.ticks++ % TICKS_PER_SECOND == 0, may_publish, is_at_rest;

    worker_awake(w);
    ownership_tick();
    processes_tick(is_second);
    service_repeat_unstored();
    may_publish = !service.is_closing && ownership_is_current();
    for (size_t i = 0; i < service.count && may_publish; i++)
        tick_device(w, service.devices[i], is_second);
    life_bits_tick();
    if (is_second && !service.is_closing) {
        commands_tick();
        summary_update(w->now_ms);
    }
    is_at_rest = processes_are_gone() && ownership_is_idle();
    if (life.is_awaited &&
        ((is_at_rest && commands_are_done() && !life.is_storing_last_states) || ++life.closing_ticks >= CLOSE_TICKS))
        release_main();
    if (service.count == 0 && is_at_rest && !life.is_awaited && !service_is_clustered())
        stop_timer();
}

static void start_timer(struct worker *w)
{
    if (life.timer)
        return;
    life.timer = event_new(w->base, -1, EV_PERSIST, on_tick, w);
    (void)event_add(life.timer, &(struct timeval){ .tv_usec = TICK_MS * 1000L });
}

/* ---- changes ---- */

static void add_model(struct live_device *d)
{
    d->id = ++life.last_id;
    d->model = model_new(d->settings, &life.output);
    d->model->id = d->id;
    d->gateway = d->settings->driver == &driver_thingspro && d->settings->enable ? gateway_new(d->settings) : NULL;
    table_add(&service.by_id, &d->item, d->id);
}

static void free_model(struct live_device *d)
{
    table_remove(&service.by_id, &d->item);
    records_stop(d);
    d->alarms.bad_tags = 0;
    d->alarms.missed_periods = d->alarms.missed_ms = 0;
    gateway_free(d->gateway);
    model_free(d->model);
}

void service_start_reading(struct live_device *d)
{
    triggers_load();
    if (!d->settings->enable)
        service_set_offline(d, "disabled", "its setting `enable` is false");
    else if (!candidacy_is_allowed(d->settings))
        service_set_offline(
            d, "no_node",
            "no running node with this device is listed in its `nodes`; compare them with `ctl cluster status`");
    else if (d->gateway) /* it may have published as a standby, before the last owner's heartbeat */
        model_repeat(d->model);
    else
        process_add_device(d);
    if (d->process)
        records_start(d);
}

void service_stop_reading(struct live_device *d)
{
    records_stop(d);
    if (d->process)
        process_remove_device(d);
}

void service_stand_by(struct live_device *d)
{
    free_model(d);
    add_model(d);
    d->candidacy.received_ms = 0;
}

static struct live_device *add_device(struct device_settings *settings, struct digests digests)
{
    struct live_device *d = mem_zalloc(sizeof(*d));

    d->role = ROLE_STANDBY;
    d->role_ms = clock_boottime_ms();
    d->digests = digests;
    d->settings = settings;
    add_model(d);
    return d;
}

static void free_device(struct live_device *d)
{
    device_alarms_clear(d);
    free_model(d);
    json_decref(d->tag_indexes);
    device_settings_free(d->settings);
    free(d->forwarding_problem);
    free(d);
}

static void retire_device(struct live_device *d, struct live_device *const *next, size_t next_count)
{
    const struct device_settings *successor = NULL;
    bool                          may_publish = ownership_is_held(d);

    for (size_t i = 0; i < next_count; i++) {
        if (strcmp(next[i]->settings->topic, d->settings->topic) == 0)
            successor = next[i]->settings;
    }
    if (may_publish && successor)
        model_hand_over(d->model, successor);
    else if (may_publish)
        model_set_offline(d->model, "removed", "it is no longer in the settings");
    service_stop_reading(d);
    log_info(NULL, "device_stopped device=%s", d->settings->name);
    free_device(d);
}

/* A change of tags publishes, which only the owner may do. */
static bool can_follow(const struct live_device *d, struct digests digests)
{
    return service_reads(d) ? d->digests.identity == digests.identity : d->digests.all == digests.all;
}

/* Takes the running device of an entry out of the service's list, if it is to go on. */
static struct live_device *take_running(const struct device_entry *entry, struct digests digests)
{
    for (size_t i = 0; i < service.count; i++) {
        struct live_device *d = service.devices[i];

        if (d && strcmp(d->settings->name, entry->name) == 0 && (!entry->settings || can_follow(d, digests))) {
            service.devices[i] = NULL;
            d->is_outdated = !entry->settings;
            return d;
        }
    }
    return NULL;
}

static uint32_t find_unchanged_tag(struct live_device *d, const struct tag *t)
{
    struct buffer before = { 0 }, after = { 0 };
    uint32_t      index;

    if (!live_device_find_tag(d, view_of(t->name), &index))
        return DEVICE_NEW_TAG;
    wire_put_tag_identity(&before, &d->settings->tags[index]);
    wire_put_tag_identity(&after, t);
    if (!view_eq(buffer_view(&before), buffer_view(&after)))
        index = DEVICE_NEW_TAG;
    buffer_fini(&before);
    buffer_fini(&after);
    return index;
}

/* The device keeps its connection, and its unchanged tags go on. Takes over `next`. */
static void change_tags(struct live_device *d, struct device_settings *next, struct digests digests)
{
    uint32_t *old_indexes = mem_alloc((next->tag_count + 1) * sizeof(*old_indexes));
    bool      have_moved = next->tag_count != d->settings->tag_count;

    for (uint32_t i = 0; i < next->tag_count; i++) {
        old_indexes[i] = find_unchanged_tag(d, &next->tags[i]);
        have_moved |= old_indexes[i] != i;
    }
    records_stop(d);
    model_change_tags(d->model, next, old_indexes, have_moved && d->process);
    if (d->gateway)
        gateway_change_tags(d->gateway, next, old_indexes);
    json_decref(d->tag_indexes);
    d->tag_indexes = NULL;
    device_settings_free(d->settings);
    d->settings = next;
    d->digests = digests;
    if (have_moved && d->process)
        process_change_tags(d, old_indexes);
    if (d->process)
        records_start(d);
    free(old_indexes);
}

static void free_change(struct change *c)
{
    if (!c)
        return;
    device_list_fini(&c->list);
    free(c->digests);
    free(c);
}

/* A pass has a device's state and a reading of each tag. A reload or an outage gives two passes, and the first may still wait. */
static void reserve_room_for_passes(struct live_device *const *devices, size_t count)
{
    uint64_t messages = 0;

    for (size_t i = 0; i < count; i++) {
        const struct device_settings *s = devices[i]->settings;

        messages += 1 + (s->batch ? 1 : s->tag_count);
        if (!s->batch && (s->driver->delivers_late || s->driver->needs_confirmations))
            burst_room_reserve(SENDER, UNKNOWN_BURST_MESSAGES);
    }
    burst_room_reserve(SENDER, (uint32_t)min_u64(3 * messages, UINT32_MAX));
}

static void replace_devices(struct change *c)
{
    struct live_device **next = mem_alloc((c->list.count + 1) * sizeof(struct live_device *));
    size_t               count = 0;

    json_decref(service.problems);
    service.problems = json_object();
    for (size_t i = 0; i < c->list.count; i++) {
        struct device_entry *entry = &c->list.items[i];

        if (entry->problem)
            (void)json_object_set_new(service.problems, entry->name, json_string(entry->problem));
        next[count] = take_running(entry, c->digests[i]);
        if (entry->settings && (!next[count] || next[count]->digests.all != c->digests[i].all)) {
            if (next[count])
                change_tags(next[count], entry->settings, c->digests[i]);
            else
                next[count] = add_device(entry->settings, c->digests[i]);
            entry->settings = NULL; /* now the device's */
        }
        count += next[count] != NULL;
    }
    reserve_room_for_passes(next, count);
    for (size_t i = 0; i < service.count; i++) {
        if (service.devices[i])
            retire_device(service.devices[i], next, count);
    }
    free((void *)service.devices);
    service.devices = next;
    service.count = count;
}

static void on_change_stored(UNUSED void *arg, UNUSED bool stored)
{
    service.unstored_changes--;
}

static void apply_change(struct worker *w, void *change)
{
    struct hold *h;

    if (service.is_closing) {
        free_change(change);
        return;
    }
    life.output.max_payload_bytes =
        (size_t)max_u64(w->conf->mqtt.max_packet_size, 2 * (uint64_t)HEADER_ROOM) - HEADER_ROOM;
    life.output.reading_sent = w->conf->sparkplug.edge_node ? service.observer.reading_sent : NULL;
    life.output.pass_ended = w->conf->sparkplug.edge_node ? service.observer.pass_ended : NULL;
    hold_open(w);
    replace_devices(change);
    h = hold_close(w);
    service.unstored_changes += h != NULL;
    if (h)
        hold_then(h, on_change_stored, NULL);
    free_change(change);
    for (size_t i = 0; i < service.count; i++) {
        struct live_device *d = service.devices[i];

        free(d->forwarding_problem);
        d->forwarding_problem = forwarding_find_problem(w->conf, d->settings);
        if (d->role == ROLE_STANDBY && !service_is_clustered()) {
            d->role = ROLE_OWNER;
            service_start_reading(d);
        }
    }
    processes_settle();
    intake_follow_devices();
    summary_update(w->now_ms);
    start_timer(w);
}

/* ---- on main ---- */

static bool has_section(const struct conf *conf)
{
    return conf->devices && (conf->devices->count > 0 || conf_value_is_scalar(conf->devices));
}

void devices_find_invalid(const struct conf *conf, struct conf_report *report)
{
    struct device_list list;

    if (!has_section(conf))
        return;
    section_read(conf, node_state_expects_peers(conf->data_dir, conf), report, &list);
    device_list_fini(&list);
}

/* A renewed certificate is a change too. */
static struct digests digests_of(const struct device_settings *s)
{
    const char   *files[] = { s->certfile, s->keyfile, s->server_certfile, s->cacertfile };
    struct buffer encoded = { 0 };
    struct digests digests = { 0 };

    for (size_t i = 0; i < ARRAY_LEN(files); i++)
        digests.identity = files[i] ? text_file_stamp(files[i], digests.identity) : digests.identity;
    wire_put_device_identity(&encoded, s);
    digests.identity = hash_bytes_seeded(encoded.data, buffer_len(&encoded), digests.identity);
    wire_put_settings(&encoded, s);
    digests.all = hash_bytes_seeded(encoded.data, buffer_len(&encoded), 0);
    buffer_fini(&encoded);
    return digests;
}

/* NULL: there is nothing to tell the worker. Invalid settings raise their alarms elsewhere. */
static struct change *read_change(const struct conf *conf)
{
    struct conf_report report;
    struct change     *c;

    if (!life.is_in_use && !has_section(conf))
        return NULL;
    life.is_in_use = true;
    c = mem_zalloc(sizeof(*c));
    conf_report_init(&report);
    section_read(conf, service_is_clustered(), &report, &c->list);
    for (const struct conf_issue *n = report.items; n < report.items + report.count; n++)
        log_at(n->severity == CONF_INVALID ? LOG_ERROR : LOG_WARN, NULL,
               "device_setting_wrong file=%s line=%u key=%s reason=\"%s\"", n->file, n->line, n->key, n->message);
    conf_report_fini(&report);
    c->digests = mem_zalloc((c->list.count + 1) * sizeof(*c->digests));
    for (size_t i = 0; i < c->list.count; i++) {
        if (c->list.items[i].settings)
            c->digests[i] = digests_of(c->list.items[i].settings);
    }
    return c;
}

/* Readings keep their sender on a federation link. */
static void reserve_room_for_sites(const struct conf *conf)
{
    if (conf->federation.accept.up.count > 0 || conf->federation.fleet.server[0] || conf->federation.fleet.primary[0])
        burst_room_reserve(SENDER, UNKNOWN_BURST_MESSAGES);
}

static void on_store_ready(struct broker *b)
{
    reserve_room_for_sites(b->conf);
    life.first = read_change(b->conf);
    inbox_watch(b);
}

static void on_conf_changed(UNUSED struct broker *b, UNUSED const struct conf *before, const struct conf *after)
{
    struct change *c = read_change(after);

    reserve_room_for_sites(after);
    if (c)
        worker_call(service_worker(), apply_change, c);
}

/* ---- start and end ---- */

/* A node without devices also takes commands for the others, and sweeps their tables while it leads them. */
static void follow_other_nodes(struct worker *w)
{
    if (w == service_worker() && service_is_clustered() && !service.is_closing && intake_exchange_routes())
        start_timer(w);
}

static void on_worker_started(struct worker *w)
{
    if (w == service_worker() && life.first) {
        apply_change(w, life.first);
        life.first = NULL;
    }
    follow_other_nodes(w);
}

static void on_last_states_stored(UNUSED void *arg, UNUSED bool stored)
{
    life.is_storing_last_states = false;
}

static void begin_close(struct worker *w, UNUSED void *arg)
{
    struct hold *h;

    life.is_awaited = true;
    service.is_closing = true;
    if (service.is_stopped || !life.timer) {
        release_main();
        return;
    }
    if (service_is_clustered()) /* ownership_tick() hands the devices over */
        return;
    processes_close();
    hold_open(w);
    for (size_t i = 0; i < service.count; i++)
        model_set_offline(service.devices[i]->model, "stopped", "the broker has stopped");
    h = hold_close(w);
    life.is_storing_last_states = h != NULL;
    if (h)
        hold_then(h, on_last_states_stored, NULL);
}

void devices_close(void)
{
    struct timespec until = clock_deadline(CLOCK_MONOTONIC, 2 * (uint64_t)CLOSE_TICKS * TICK_MS);

    if (!life.is_in_use && !service_is_clustered())
        return;
    (void)sem_init(&life.closed, 0, 0);
    worker_call(service_worker(), begin_close, NULL);
    (void)wait_for_semaphore(&life.closed, &until);
}

static void on_worker_stopped(struct worker *w)
{
    if (w != service_worker())
        return;
    service.is_closing = service.is_stopped = true;
    processes_stop();
    inbox_stop();
    ownership_stop();
    stop_timer();
    release_main();
    while (service.count > 0)
        free_device(service.devices[--service.count]);
    triggers_stop();
    free((void *)service.devices);
    service.devices = NULL;
    json_decref(service.problems);
    service.problems = NULL;
    intake_follow_devices();
    summary_clear();
}

static void on_workers_ended(UNUSED struct broker *b)
{
    commands_stop();
    free_change(life.first);
    life.first = NULL;
}

void devices_start(struct broker *b, devices_audit_fn *audit)
{
    service.broker = b;
    service.audit = audit;
    life.output = (struct model_output){ .publish = publish, .state_changed = log_state, .handshake_read = records_note_reading };
    intake_add_hook();
    hook_add_store_ready(on_store_ready);
    hook_add_conf_changed(on_conf_changed);
    hook_add_worker_started(on_worker_started);
    hook_add_worker_tick(follow_other_nodes);
    hook_add_worker_stopped(on_worker_stopped);
    hook_add_workers_ended(on_workers_ended);
}
