#pragma once
/*
 * server_health.h - whether the server of an authenticator or authorization source answers, and its alarm backend/NAME.
 *
 * A server is down when it cannot be reached, or when three requests in a row have failed. While no client causes
 * requests, a probe tries to connect to it. Private to auth/.
 *
 * Threads    init, fini: while nobody else uses it. The rest: any.
 */
#include "broker/lib/base/base.h"

/* What ends an alarm that an earlier user of the server has raised. */
enum inherited_alarm { INHERITED_NONE, INHERITED_UNTIL_CONNECTED, INHERITED_UNTIL_ANSWERED };

struct server_health {
    struct server_health *next;
    char         *name;
    atomic_uint   inherited; /* enum inherited_alarm */
    atomic_bool   is_unreachable;
    atomic_uint   failures; /* in a row */
    atomic_bool   is_down;
    atomic_bool   is_probing;
    atomic_ullong probe_ms; /* monotonic: when the next probe is due */
};

/* `name` is copied: "redis db:6379". */
void server_health_init(struct server_health *h, const char *name);
/* Ends its alarm, or leaves it to another user of the same server, as after a reload. All zero is fine. */
void server_health_fini(struct server_health *h);

/* A request was answered. */
void server_health_succeeded(struct server_health *h);
/* A request timed out or got a server error. */
void server_health_failed(struct server_health *h, const char *error);
/* An attempt to connect has ended; `error` is NULL if it succeeded. */
void server_health_connected(struct server_health *h, const char *error);

static inline bool server_health_is_down(const struct server_health *h)
{
    return atomic_load(&h->is_down);
}

/* Once a second. True: the caller starts a probe, and calls server_health_probe_ended() after it. */
MUST_USE bool server_health_tick(struct server_health *h);
void          server_health_probe_ended(struct server_health *h);
