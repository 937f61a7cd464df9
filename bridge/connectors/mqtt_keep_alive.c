/* mqtt_keep_alive.c - PINGREQ, and the signs of life of a slow line. Declared in mqtt_link.h. */
#include "bridge/connectors/mqtt_connection.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/client/line_progress.h"
#include "broker/lib/client/server.h"

enum { BACKLOG_TIMEOUT_MS = 30000 };

static uint64_t last_sign_of_life_ms(struct mqtt_connection *c)
{
    mqtt_connection_note_progress(c);
    return max_u64(c->heard_ms, c->progress.moved_ms);
}

static enum status send_ping(const struct mqtt_link *l)
{
    struct mqtt_connection *c = l->connection;

    encode_pingreq(&c->out);
    c->progress.pings_sent++;
    c->pinged_ms = c->pinged_ms ? c->pinged_ms : clock_monotonic_ms();
    return mqtt_connection_write(l, &c->out);
}

/* Behind a deep buffer, TCP's retransmissions leave pauses that are longer than a short Keep Alive. */
static uint64_t ping_deadline_ms(struct mqtt_connection *c)
{
    uint64_t since_ms = max_u64(c->pinged_ms, last_sign_of_life_ms(c));

    return since_ms + max_u64(c->limits.keep_alive_ms / 2, c->backlog >= LINE_BACKLOG_MIN ? BACKLOG_TIMEOUT_MS : 0);
}

enum status mqtt_link_keep_alive(struct mqtt_link *l)
{
    struct mqtt_connection *c = mqtt_connection_lock(l);
    uint64_t                half_ms = c->limits.keep_alive_ms / 2, now_ms = clock_monotonic_ms();
    enum status             st = c->pinged_ms ? mqtt_connection_pump(l) : c->failure;

    if (st != ST_OK || half_ms == 0)
        return mqtt_connection_unlock(c, st);
    /* PINGREQ and PINGRESP may each be queued behind messages. */
    if (c->pinged_ms && !mqtt_connection_is_throttled(c) && now_ms > ping_deadline_ms(c))
        st = mqtt_connection_fail(c, ST_IO, "the other broker does not answer PINGREQ");
    else if (now_ms > c->spoken_ms + half_ms || (!c->pinged_ms && now_ms > c->heard_ms + half_ms))
        st = send_ping(l);
    return mqtt_connection_unlock(c, st);
}

struct mqtt_progress mqtt_link_progress(struct mqtt_link *l)
{
    struct mqtt_connection *c = mqtt_connection_lock(l);
    struct mqtt_progress    progress;

    mqtt_connection_note_progress(c);
    progress = c->progress;
    progress.heard_ms = c->heard_ms;
    (void)mqtt_connection_unlock(c, ST_OK);
    return progress;
}

enum status mqtt_link_send_ping(struct mqtt_link *l)
{
    struct mqtt_connection *c = mqtt_connection_lock(l);

    return mqtt_connection_unlock(c, send_ping(l));
}

enum status mqtt_link_ping(struct mqtt_link *l)
{
    struct mqtt_connection *c = mqtt_connection_lock(l);
    enum status             st = send_ping(l);
    uint64_t                began_ms = clock_monotonic_ms(), ping = c->progress.pings_sent;
    bool                    in_time = true;

    while (st == ST_OK && c->progress.pings_answered < ping && in_time) {
        (void)mqtt_connection_unlock(c, st);
        in_time = mqtt_connection_wait(&l, 1, false, began_ms + l->timeout_ms);
        (void)mqtt_connection_lock(l);
        st = mqtt_connection_pump(l);
    }
    if (c->progress.pings_answered >= ping)
        st = ST_OK;
    else if (st == ST_OK && server_is_given_up())
        st = ST_AGAIN;
    else if (st == ST_OK && last_sign_of_life_ms(c) <= began_ms)
        st = mqtt_connection_fail(c, ST_AGAIN, NULL);
    return mqtt_connection_unlock(c, st);
}
