/* client_publish.c - what a client publishes: by its schedule, or as its window allows. */
#include <stdlib.h>

#include "broker/lib/base/mem.h"
#include "broker/lib/mqtt/packet.h"
#include "broker/lib/mqtt/reason_code.h"
#include "loadtest/client/client_parts.h"

#define DUP_FLAG 0x08

static void put_u32(char *p, uint32_t v)
{
    v = __builtin_bswap32(v);
    memcpy(p, &v, 4);
}

static void put_u64(char *p, uint64_t v)
{
    v = __builtin_bswap64(v);
    memcpy(p, &v, 8);
}

static void put_digits(char *p, uint32_t number)
{
    for (int i = 7; i >= 0; i--, number /= 10)
        p[i] = (char)('0' + number % 10);
}

static bool retains(const struct plan *p)
{
    return p->o->retain || p->pattern == PATTERN_NUMBERED;
}

void client_make_publisher(struct client *c, uint32_t receive_maximum)
{
    const struct plan *p = c->worker->plan;
    struct publisher  *pub = mem_zalloc(sizeof(*pub));
    struct buffer      topic = { 0 };
    struct buffer      frame = { 0 };
    char              *payload = mem_zalloc(max_u32(p->size, 1));
    int                number_at = plan_topic(p, c->index, &topic);
    struct publish     publish = { .qos = p->qos, .retain = retains(p), .packet_id = 1 };
    uint32_t           pubs = p->clients[ROLE_PUB];
    size_t             topic_at;

    memset(payload, 'x', p->size);
    if (p->o->payload && p->size > 0 && !p->payload.has_placeholders)
        memcpy(payload, buffer_view(&p->payload.text).p, p->size);
    publish.topic = buffer_view(&topic);
    publish.payload = (struct view){ payload, p->size };
    encode_publish(&frame, p->version, &publish, VIEW_NONE);

    pub->frame_len = (uint32_t)buffer_len(&frame);
    pub->frame = mem_alloc(pub->frame_len);
    memcpy(pub->frame, buffer_view(&frame).p, pub->frame_len);
    pub->payload_at = pub->frame_len - p->size;
    topic_at = pub->payload_at - (p->version == MQTT_5_0) - (p->qos ? 2 : 0) - publish.topic.len;
    pub->packet_id_at = p->qos ? (uint32_t)(topic_at + publish.topic.len) : 0;
    pub->number_at = number_at < 0 ? 0 : (uint32_t)(topic_at + (size_t)number_at);
    pub->limit = p->o->limit ? p->o->limit / pubs + (c->index < p->o->limit % pubs) : UINT64_MAX;
    pub->inflight_max = min_u32(receive_maximum, p->inflight);
    if (p->window)
        pub->inflight_max = min_u32(pub->inflight_max, p->window);
    if (p->window && p->qos)
        pub->sent_ns = mem_zalloc(pub->inflight_max * sizeof(*pub->sent_ns));
    c->pub = pub;
    buffer_fini(&topic);
    buffer_fini(&frame);
    free(payload);
}

/* Numbers and times a payload of -s bytes. */
static void stamp_payload(const struct client *c, char *payload, uint64_t time_ns)
{
    if (c->worker->plan->size < PAYLOAD_HEADER || c->worker->plan->o->payload)
        return;
    put_u32(payload, c->index);
    put_u32(payload + 4, (uint32_t)c->pub->sequence);
    put_u64(payload + 8, PAYLOAD_MARK << 56 | (time_ns & 0x00FFFFFFFFFFFFFFull));
}

static void copy_frame(struct client *c, uint16_t packet_id, uint64_t time_ns)
{
    const struct publisher *pub = c->pub;
    char                   *p = buffer_reserve(&c->transport.out, pub->frame_len);

    memcpy(p, pub->frame, pub->frame_len);
    if (pub->packet_id_at) {
        p[pub->packet_id_at] = (char)(packet_id >> 8);
        p[pub->packet_id_at + 1] = (char)packet_id;
    }
    if (pub->number_at)
        put_digits(p + pub->number_at, plan_topic_number(c->worker->plan, c->index, pub->sequence));
    stamp_payload(c, p + pub->payload_at, time_ns);
    buffer_commit(&c->transport.out, pub->frame_len);
}

static void encode_frame(struct client *c, uint16_t packet_id, uint64_t time_ns)
{
    const struct plan *p = c->worker->plan;
    struct publisher  *pub = c->pub;
    struct buffer      topic = { 0 }, payload = { 0 };
    struct publish     publish = { .qos = p->qos, .retain = retains(p), .packet_id = packet_id };

    publish.dup = pub->frame[0] & DUP_FLAG;
    plan_message_topic(p, c->index, pub->sequence, &topic);
    payload_put_headers(&p->payload, pub->sequence, &payload);
    if (p->payload.has_placeholders) {
        payload_put_text(&p->payload, plan_serial(p, c->index, pub->sequence), &payload);
    } else {
        stamp_payload(c, pub->frame + pub->payload_at, time_ns);
        buffer_append(&payload, pub->frame + pub->payload_at, p->size);
    }
    publish.topic = buffer_view(&topic);
    publish.payload = buffer_view(&payload);
    encode_publish(&c->transport.out, p->version, &publish, VIEW_NONE);
    buffer_fini(&topic);
    buffer_fini(&payload);
}

static void append_next_message(struct client *c, uint64_t time_ns)
{
    const struct worker *w = c->worker;
    struct publisher    *pub = c->pub;
    uint16_t             packet_id = (uint16_t)(pub->sequence % 65535 + 1);

    if (w->plan->encodes_each)
        encode_frame(c, packet_id, time_ns);
    else
        copy_frame(c, packet_id, time_ns);
    if (w->plan->qos > 0)
        pub->inflight++;
    if (pub->sent_ns)
        pub->sent_ns[pub->sequence % pub->inflight_max] = time_ns;
    pub->sequence++;
}

static void send_one(struct client *c, uint64_t time_ns)
{
    append_next_message(c, time_ns);
    COUNT(c, sent);
    if (c->worker->plan->qos == 0)
        COUNT(c, acked);
}

void client_resume_publisher(struct client *c)
{
    struct publisher *pub = c->pub;
    uint64_t          end = pub->sequence;

    assert(c->worker->plan->qos == 1);
    pub->sequence -= pub->inflight;
    pub->inflight = 0;
    pub->frame[0] |= DUP_FLAG;
    while (pub->sequence < end)
        append_next_message(c, worker_due_ns(c->worker, c, pub->sequence));
    pub->frame[0] &= ~DUP_FLAG;
    mark_dirty(c);
    want_refill(c);
}

/* A publisher with a full window needs no probe: the run waits for those messages. */
void client_publish_probe(struct client *c)
{
    if (c->state == CLIENT_UP && c->pub->inflight < c->pub->inflight_max) {
        send_one(c, 0);
        mark_dirty(c);
    }
    COUNT(c, probes);
}

/* Closed loop: how many messages every subscriber has had. */
static uint64_t delivered(const struct client *c)
{
    const struct plan *p = c->worker->plan;

    if (p->fanout == 0)
        return c->pub->sequence - c->pub->inflight;
    return atomic_load_explicit(&c->worker->shared->publishers[c->index].delivered, memory_order_relaxed) / p->fanout;
}

static void fill_window(struct client *c)
{
    struct worker    *w = c->worker;
    struct publisher *pub = c->pub;
    uint64_t          until = min_u64(delivered(c) + w->plan->window, pub->limit);

    if (pub->sequence >= until || pub->inflight >= pub->inflight_max)
        return;
    while (pub->sequence < until && pub->inflight < pub->inflight_max)
        send_one(c, w->now_ns);
    mark_dirty(c);
}

static void catch_up(struct client *c)
{
    struct worker    *w = c->worker;
    struct publisher *pub = c->pub;
    uint64_t          until = min_u64(worker_due_count(w, c), pub->limit);

    if (pub->sequence >= until || pub->inflight >= pub->inflight_max)
        return;
    while (pub->sequence < until && pub->inflight < pub->inflight_max) {
        uint64_t due_ns = worker_due_ns(w, c, pub->sequence);

        if (due_ns >= w->measure_ns)
            histogram_record(&w->stats->late, w->now_ns - due_ns);
        send_one(c, due_ns);
    }
    mark_dirty(c);
}

void client_publish(struct client *c)
{
    struct worker *w = c->worker;

    if (c->state != CLIENT_UP || w->phase != PHASE_RUN || w->now_ns >= w->stop_ns)
        return;
    if (w->plan->window)
        fill_window(c);
    else
        catch_up(c);
}

/* The sequence number follows from the packet id: fewer than 65,535 are under way. They are acknowledged in their order
 * [MQTT-4.6.0-2], so those of a closed loop fit into its ring. */
static void record_ack(struct client *c, uint16_t packet_id)
{
    struct worker          *w = c->worker;
    const struct publisher *pub = c->pub;
    uint64_t                latest = pub->sequence - 1;
    uint64_t                behind = (latest % 65535 + 1 + 65535 - packet_id) % 65535;
    uint64_t                from_ns;

    if (behind > latest)
        return;
    from_ns = pub->sent_ns ? pub->sent_ns[(latest - behind) % pub->inflight_max] : worker_due_ns(w, c, latest - behind);
    if (from_ns >= w->measure_ns && w->now_ns > from_ns)
        histogram_record(&w->stats->ack, w->now_ns - from_ns);
}

bool client_on_ack(struct client *c, uint8_t type, struct view body)
{
    struct worker *w = c->worker;
    uint8_t        reason = body.len > 2 ? (uint8_t)body.p[2] : 0;    /* MQTT 5 only */
    uint16_t       id;

    if (body.len < 2)
        return false;
    id = (uint16_t)((uint8_t)body.p[0] << 8 | (uint8_t)body.p[1]);
    if (type == PACKET_PUBREL) {
        if (!client_is_subscriber(c))
            return false;
        encode_ack(&c->transport.out, PACKET_PUBCOMP, w->plan->version, id, 0, VIEW_NONE);
        mark_dirty(c);
        return true;
    }
    if (c->role != ROLE_PUB || c->pub->inflight == 0 || (w->plan->qos == 1) != (type == PACKET_PUBACK))
        return false;
    if (type == PACKET_PUBREC && reason < 0x80) {
        encode_ack(&c->transport.out, PACKET_PUBREL, w->plan->version, id, 0, VIEW_NONE);
        mark_dirty(c);
        return true;
    }
    c->pub->inflight--;
    if (reason >= 0x80) {
        COUNT(c, refused);
        failures_note(&w->stats->failures, 1, "publish refused: %s", reason_name(reason));
    }
    COUNT(c, acked);
    record_ack(c, id);
    want_refill(c);
    return true;
}
