/* http_caller.c - see http_caller.h. */
#include "bridge/connectors/http_caller.h"

#include <poll.h>
#include <stdio.h>

#include "broker/lib/base/clock.h"
#include "broker/lib/client/server_watch.h"

enum { STEP_MS = 200, TIMEOUT_MAX_MS = 3600 * 1000 };

bool http_caller_open(struct http_caller *c, unsigned connections, unsigned waiting, const atomic_bool *stopping)
{
    c->stopping = stopping;
    c->client = http_client_new("bridge-http", connections, waiting, false);
    return mailbox_init(&c->mailbox) && c->client;
}

void http_caller_close(struct http_caller *c)
{
    http_client_free(c->client);    /* its thread has ended: nobody is left who could wake us */
    mailbox_fini(&c->mailbox);
}

bool http_caller_send(struct http_caller *c, struct http_request *r)
{
    struct server_watch *watch = server_watch_current();

    r->home = &c->mailbox;
    r->ack_timeout_ms = c->ack_timeout_ms;
    r->proxy = r->proxy ? r->proxy : c->proxy;
    if (watch && !r->given_up)
        r->given_up = &watch->has_given_up;
    return c->client && http_client_send(c->client, r);
}

void http_caller_await(struct http_caller *c)
{
    struct pollfd fd = { .fd = c->mailbox.event_fd, .events = POLLIN };
    uint64_t      began_ms = clock_monotonic_ms();

    if (atomic_load(c->stopping)) {
        http_client_free(c->client);
        c->client = NULL;
    }
    if (mailbox_may_sleep(&c->mailbox)) {
        (void)poll(&fd, 1, STEP_MS);
        mailbox_woken(&c->mailbox);
        mailbox_clear_event(&c->mailbox);
    }
    server_note_wait(began_ms, mailbox_drain(&c->mailbox, c) > 0 || http_client_moved_ms(c->client) >= began_ms);
}

void http_caller_collect(struct http_caller *c)
{
    (void)mailbox_drain(&c->mailbox, c);
}

static void open_answered(struct letter *l, void *owner)
{
    (void)owner;
    l->open = NULL;    /* that is the sign */
}

void http_caller_ask(struct http_caller *c, struct http_request *r)
{
    r->letter.open = open_answered;
    if (!http_caller_send(c, r)) {
        buffer_init(&r->answer);
        if (r->st != ST_BUSY)
            (void)snprintf(r->error, sizeof(r->error), "the node stops");
        r->st = ST_CLOSED;
        return;
    }
    while (r->letter.open)
        http_caller_await(c);
}

uint32_t http_answer_timeout(uint64_t timeout_ms)
{
    return (uint32_t)min_u64(server_answer_timeout(timeout_ms), TIMEOUT_MAX_MS);
}
