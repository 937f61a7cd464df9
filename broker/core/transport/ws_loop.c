/*
 * ws_loop.c - see ws_loop.h.
 *
 * libuv's loop is run whenever its descriptor is readable, its timer due, or somebody called into lws: it learns of
 * new interest only inside uv_run(), so every call into lws from outside sets worker.ws_dirty.
 */
#include "broker/core/transport/ws_loop.h"

#include <libwebsockets.h>
#include <stdlib.h>
#include <uv.h>

#include "broker/core/transport/ws_parts.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"

#define WS_HELD_RECHECK_US 10000
#define WS_SWEEP_S         30
#define WS_ROUNDS          32    /* of uv_run() in one turn; each reads 2 KiB of a connection */

/* New interest reaches the kernel, new events come out of it, until there is nothing to do at once. */
static void run(struct ws_loop *loop)
{
    struct worker *w = loop->worker;
    int            timeout_ms = 0;

    for (unsigned i = 0; i < WS_ROUNDS; i++) {
        w->ws_dirty = false;
        (void)uv_run(loop->uv, UV_RUN_NOWAIT);
        timeout_ms = uv_backend_timeout(loop->uv);
        if (!w->ws_dirty && timeout_ms != 0)
            break;
    }
    ws_doors_close_retired(loop);
    if (w->ws_dirty)
        timeout_ms = 0;
    if (timeout_ms < 0)
        (void)event_del(&loop->uv_timer);
    else
        (void)event_add(&loop->uv_timer, &(struct timeval){ timeout_ms / 1000, timeout_ms % 1000 * 1000 });
}

static void on_uv(evutil_socket_t fd, short events, void *arg)
{
    struct ws_loop *loop = arg;

    (void)fd;
    (void)events;
    worker_awake(loop->worker);
    run(loop);
}

static void on_held_timer(evutil_socket_t fd, short events, void *arg)
{
    struct ws_loop *loop = arg;

    (void)fd;
    (void)events;
    worker_awake(loop->worker);
    ws_sessions_release_held(loop);
    if (loop->held > 0)
        ws_loop_recheck_held(loop);
}

static void on_sweep(evutil_socket_t fd, short events, void *arg)
{
    struct ws_loop *loop = arg;

    (void)fd;
    (void)events;
    worker_awake(loop->worker);
    ws_sessions_close_idle(loop);
}

void ws_loop_recheck_held(struct ws_loop *loop)
{
    (void)event_add(&loop->held_timer, &(struct timeval){ 0, WS_HELD_RECHECK_US });
}

static struct ws_loop *loop_new(struct worker *w)
{
    struct ws_loop *loop = mem_zalloc(sizeof(*loop));

    loop->worker = w;
    loop->uv = mem_zalloc(sizeof(*loop->uv));
    if (uv_loop_init(loop->uv) != 0) {
        free(loop->uv);
        free(loop);
        return NULL;
    }
    list_init(&loop->doors);
    list_init(&loop->sessions);
    loop->out = mem_alloc(LWS_PRE + WS_WRITE_MAX);
    (void)event_assign(&loop->uv_event, w->base, uv_backend_fd(loop->uv), EV_READ | EV_PERSIST, on_uv, loop);
    (void)event_add(&loop->uv_event, NULL);
    (void)event_assign(&loop->uv_timer, w->base, -1, 0, on_uv, loop);
    (void)event_assign(&loop->held_timer, w->base, -1, 0, on_held_timer, loop);
    (void)event_assign(&loop->sweep_timer, w->base, -1, EV_PERSIST, on_sweep, loop);
    (void)event_add(&loop->sweep_timer, &(struct timeval){ WS_SWEEP_S, 0 });
    return loop;
}

/* The event pipe is the only descriptor that a new context watches. */
static void find_event_pipe(uv_handle_t *handle, void *arg)
{
    struct ws_door *door = arg;

    if (handle->type == UV_POLL && !uv_is_closing(handle) && lws_get_context(handle->data) == door->context)
        door->event_pipe = handle->data;
}

/* ---- public ---- */

struct ws_loop *ws_loop_of(struct worker *w)
{
    if (!w->ws)
        w->ws = loop_new(w);
    return w->ws;
}

void ws_loop_spin(struct ws_loop *loop, unsigned rounds)
{
    for (unsigned i = 0; i < rounds; i++)
        (void)uv_run(loop->uv, UV_RUN_NOWAIT);
}

void ws_loop_find_event_pipe(struct ws_loop *loop, struct ws_door *door)
{
    uv_walk(loop->uv, find_event_pipe, door);
}

void ws_loop_turn(struct worker *w)
{
    if (w->ws)
        run(w->ws);
}

void ws_loop_free(struct worker *w)
{
    struct ws_loop *loop = w->ws;

    if (!loop)
        return;
    ws_doors_close_all(loop);
    ws_sessions_free_all(loop);
    (void)event_del(&loop->uv_event);
    (void)event_del(&loop->uv_timer);
    (void)event_del(&loop->held_timer);
    (void)event_del(&loop->sweep_timer);
    if (uv_loop_close(loop->uv) != 0)
        log_warn(NULL, "websocket_loop_not_closed worker=%u", w->index);
    free(loop->uv);
    free(loop->out);
    free(loop);
    w->ws = NULL;
}
