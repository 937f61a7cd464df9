/* http_client.c - one thread, one multi handle; what is beyond the connections waits in a list of our own. */
#include "broker/lib/client/http_client.h"

#include <curl/curl.h>
#include <jansson.h>
#include <limits.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>

#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/os/thread.h"
#include "broker/lib/base/os/thread_cache.h"
#include "broker/lib/base/priority.h"
#include "broker/lib/base/text_file.h"
#include "broker/lib/client/offline.h"
#include "broker/lib/client/tcp.h"
#include "broker/lib/client/tls_as_pem.h"
#include "broker/lib/client/tls_limits.h"
#include "broker/lib/client/tls_name.h"

enum {
    LATE_PER_MS =
        8, /* answers to those who waited in vain: all at once they would keep their worker from its clients */
    LOOK_AGAIN_MS = 100, /* whether one of those who wait was given up */
    PROGRESS_BYTES = 4 * KIB,
    UNSENT_MAX = 32 * KIB, /* so that what libcurl has written follows what the line has carried */
    DNS_CACHE_S = 5,     /* after a failover a host has another address */
};

struct http_client {
    CURLM               *multi;
    pthread_t            thread;              /* if it gives way; the others borrow one while they have requests */
    char                 name[16];
    unsigned             connections, waiting_max;
    bool                 gives_way;
    atomic_uint          unanswered;
    atomic_ullong        moved_ms;
    /* the thread's */
    struct http_request *waiting, **end;
    uint64_t             looked_ms;           /* through all of them */
    struct http_request *running;
    unsigned             running_count;
    bool                 suspects_failover;   /* after the last answer */
    /* between threads */
    pthread_mutex_t      lock;
    struct http_request *sent, **sent_end;    /* under lock */
    bool                 ending;              /* under lock */
    bool                 has_thread;          /* under lock */
    pthread_cond_t       thread_left;
};

/* ---- one request ---- */

static size_t on_body(char *bytes, size_t one, size_t n, void *arg)
{
    struct http_request *r = arg;

    (void)one;
    if (buffer_len(&r->answer) + n > r->answer_max)
        return 0;    /* ends the transfer */
    buffer_append(&r->answer, bytes, n);
    return n;
}

static size_t on_header(char *bytes, size_t one, size_t n, void *arg)
{
    struct http_request *r = arg;

    (void)one;
    if (view_starts_with((struct view){ bytes, n }, VIEW("HTTP/")))    /* what came before was not the final answer */
        buffer_clear(&r->_answer_headers);
    if (buffer_len(&r->_answer_headers) + n > 256 * KIB)
        return 0;
    buffer_append(&r->_answer_headers, bytes, n);
    return n;
}

static int on_socket(void *arg, curl_socket_t fd, curlsocktype purpose)
{
    const struct http_request *r = arg;

    (void)purpose;
    tcp_keep_alive(fd);
    if (r->ack_timeout_ms > 0) {
        (void)setsockopt(fd, IPPROTO_TCP, TCP_USER_TIMEOUT, &r->ack_timeout_ms, sizeof(r->ack_timeout_ms));
        (void)setsockopt(fd, IPPROTO_TCP, TCP_NOTSENT_LOWAT, &(int){ UNSENT_MAX }, sizeof(int));
    }
    return CURL_SOCKOPT_OK;
}

/* False: this libcurl has no proxy support, and the request must not go around the proxy. */
static bool set_proxy(CURL *easy, struct http_request *r)
{
    struct url    target;
    struct proxy  chosen = proxy_choose(r->proxy, url_parse(view_of(r->url), &target) ? target.host : "");
    struct proxy *p;
    char          url[sizeof(p->host) + 24];

    if (!proxy_is_set(&chosen)) {
        (void)curl_easy_setopt(easy, CURLOPT_PROXY, "");    /* not what happens to stand in our environment */
        return true;
    }
    p = r->_proxy = mem_alloc(sizeof(*p));
    *p = chosen;
    (void)snprintf(url, sizeof(url), strchr(p->host, ':') ? "%s://[%s]:%u" : "%s://%s:%u",
                   p->kind == PROXY_HTTP ? "http" : "socks5h", p->host, p->port);
    (void)curl_easy_setopt(easy, CURLOPT_NOPROXY, "");
    (void)curl_easy_setopt(easy, CURLOPT_HTTPPROXYTUNNEL, (long)(p->kind == PROXY_HTTP && !p->forwards_http));
    if (p->username[0]) {
        (void)curl_easy_setopt(easy, CURLOPT_PROXYUSERNAME, p->username);
        (void)curl_easy_setopt(easy, CURLOPT_PROXYPASSWORD, p->password);
    }
    return curl_easy_setopt(easy, CURLOPT_PROXY, url) == CURLE_OK;
}

static CURLcode on_tls_context(CURL *easy, void *ctx, void *arg)
{
    const struct http_tls *tls = arg;

    (void)easy;
    if (tls_name_is_set(tls) && !tls_name_apply(ctx, tls))
        return CURLE_SSL_CONNECT_ERROR;
    return tls_limits_apply(ctx, &tls->limits) ? CURLE_OK : CURLE_SSL_CIPHER;
}

/* False: this libcurl does not use OpenSSL, so it cannot follow the settings. */
static bool set_tls(CURL *easy, const struct http_tls *t)
{
    struct http_tls pem = t ? tls_as_pem(t) : (struct http_tls){ 0 };

    if (!t)
        return true;
    (void)curl_easy_setopt(easy, CURLOPT_SSL_VERIFYPEER, (long)t->verify);
    (void)curl_easy_setopt(easy, CURLOPT_SSL_VERIFYHOST, t->verify ? 2L : 0L);
    if ((tls_name_is_set(t) || tls_limits_are_set(&t->limits)) &&
        (curl_easy_setopt(easy, CURLOPT_SSL_CTX_FUNCTION, on_tls_context) != CURLE_OK ||
         curl_easy_setopt(easy, CURLOPT_SSL_CTX_DATA, t) != CURLE_OK))
        return false;
    if (tls_name_is_set(t))
        (void)curl_easy_setopt(easy, CURLOPT_SSL_VERIFYHOST, 0L);    /* OpenSSL checks the name with the chain */
    if (pem.ca_file && *pem.ca_file)
        (void)curl_easy_setopt(easy, CURLOPT_CAINFO, pem.ca_file);
    if (pem.cert_file && *pem.cert_file)
        (void)curl_easy_setopt(easy, CURLOPT_SSLCERT, pem.cert_file);
    if (pem.key_file && *pem.key_file)
        (void)curl_easy_setopt(easy, CURLOPT_SSLKEY, pem.key_file);
    /* Also an empty one: without it, OpenSSL prompts on the terminal. */
    (void)curl_easy_setopt(easy, CURLOPT_KEYPASSWD, t->key_password ? t->key_password : "");
    return true;
}

/* A value from a client that ends the header would begin another one. */
static bool headers_are_lines(const struct http_request *r)
{
    for (size_t i = 0; i < r->header_count; i++) {
        if (strpbrk(r->headers[i], "\r\n"))
            return false;
    }
    return true;
}

static bool set_headers(struct http_request *r)
{
    struct curl_slist *list = curl_slist_append(NULL, "Expect:");    /* no waiting for 100 Continue */

    for (size_t i = 0; i < r->header_count && list; i++)
        list = curl_slist_append(list, r->headers[i]);
    r->_headers = list;
    return list && curl_easy_setopt(r->_easy, CURLOPT_HTTPHEADER, list) == CURLE_OK;
}

static void follow_redirects(CURL *easy, const char *url)
{
    (void)curl_easy_setopt(easy, CURLOPT_FOLLOWLOCATION, 1L);
    (void)curl_easy_setopt(easy, CURLOPT_MAXREDIRS, 5L);
    (void)curl_easy_setopt(easy, CURLOPT_POSTREDIR, (long)CURL_REDIR_POST_ALL);
    (void)curl_easy_setopt(easy, CURLOPT_REDIR_PROTOCOLS_STR,
                           curl_strnequal(url, "https:", 6) ? "https" : "http,https");
}

static bool prepare(struct http_request *r, uint64_t left_ms)
{
    CURL *easy = curl_easy_init();

    r->_easy = easy;
    if (!easy || !set_headers(r) || !set_proxy(easy, r) || curl_easy_setopt(easy, CURLOPT_URL, r->url) != CURLE_OK ||
        curl_easy_setopt(easy, CURLOPT_PROTOCOLS_STR, "http,https") != CURLE_OK)
        return false;
    (void)curl_easy_setopt(easy, CURLOPT_PRIVATE, r);
    (void)curl_easy_setopt(easy, CURLOPT_NOSIGNAL, 1L);
    (void)curl_easy_setopt(easy, CURLOPT_DNS_CACHE_TIMEOUT, (long)DNS_CACHE_S);
    (void)curl_easy_setopt(easy, CURLOPT_SOCKOPTFUNCTION, on_socket);
    (void)curl_easy_setopt(easy, CURLOPT_SOCKOPTDATA, r);
    (void)curl_easy_setopt(easy, CURLOPT_TIMEOUT_MS, (long)min_u64(left_ms, LONG_MAX));
    (void)curl_easy_setopt(easy, CURLOPT_CONNECTTIMEOUT_MS, (long)min_u64(r->connect_timeout_ms, LONG_MAX));
    (void)curl_easy_setopt(easy, CURLOPT_WRITEFUNCTION, on_body);
    (void)curl_easy_setopt(easy, CURLOPT_WRITEDATA, r);
    if (r->keeps_headers || r->_proxy) {
        (void)curl_easy_setopt(easy, CURLOPT_HEADERFUNCTION, on_header);
        (void)curl_easy_setopt(easy, CURLOPT_HEADERDATA, r);
    }
    if (strcmp(r->method, "HEAD") == 0)
        (void)curl_easy_setopt(easy, CURLOPT_NOBODY, 1L);
    else
        (void)curl_easy_setopt(easy, CURLOPT_CUSTOMREQUEST, r->method);
    if (r->body.len || (strcmp(r->method, "GET") != 0 && strcmp(r->method, "HEAD") != 0)) {
        (void)curl_easy_setopt(easy, CURLOPT_POSTFIELDSIZE, (long)r->body.len);
        (void)curl_easy_setopt(easy, CURLOPT_POSTFIELDS, r->body.len ? r->body.p : "");
    }
    if (r->only_connects)
        (void)curl_easy_setopt(easy, CURLOPT_CONNECT_ONLY, 1L);
    if (r->follows_redirects)
        follow_redirects(easy, r->url);
    if (!set_tls(easy, r->tls))
        return false;
    return true;
}

static void end_transfer(struct http_request *r, enum status st, const char *error)
{
    r->st = st;
    (void)snprintf(r->error, sizeof(r->error), "%s", error);
    curl_easy_cleanup(r->_easy);
    curl_slist_free_all(r->_headers);
    free(r->_proxy);
    r->_easy = r->_headers = r->_proxy = NULL;
}

/* Hands it back. */
static void answer(struct http_client *c, struct http_request *r, enum status st, const char *error)
{
    struct mailbox *home = r->home;

    end_transfer(r, st, error);
    (void)atomic_fetch_sub(&c->unanswered, 1);
    if (home)
        mailbox_post(home, &r->letter);
    else
        r->letter.open(&r->letter, NULL);
}

static void unlink_running(struct http_client *c, const struct http_request *r)
{
    struct http_request **at = &c->running;

    while (*at != r)
        at = &(*at)->_next;
    *at = r->_next;
    c->running_count--;
}

static void note_location(struct http_request *r, CURL *easy)
{
    const char *url = NULL;
    char       *shown;

    (void)curl_easy_getinfo(easy, CURLINFO_REDIRECT_URL, &url);
    shown = url ? http_url_shown(url) : NULL;
    (void)snprintf(r->location, sizeof(r->location), "%s", shown ? shown : "");
    free(shown);
}

static void describe_failure(const struct http_request *r, CURLcode result, char *error, size_t size)
{
    const struct proxy *p = r->_proxy;
    const char         *cause = curl_easy_strerror(result);
    long                tunnel_status = 0, socks_error = 0;
    struct url          url;

    if (!p) {
        (void)snprintf(error, size, "%s", cause);
        return;
    }
    (void)curl_easy_getinfo(r->_easy, CURLINFO_HTTP_CONNECTCODE, &tunnel_status);
    (void)curl_easy_getinfo(r->_easy, CURLINFO_PROXY_ERROR, &socks_error);
    if (tunnel_status == 407 || r->code == 407)
        proxy_describe_407(p, buffer_view(&r->_answer_headers), error, size);
    else if (tunnel_status == 401 || socks_error == CURLPX_USER_REJECTED || socks_error == CURLPX_NO_AUTH)
        (void)snprintf(error, size, "proxy %.64s:%u: the user name or password is missing or wrong", p->host, p->port);
    else if (tunnel_status >= 300 && url_parse(view_of(r->url), &url))
        (void)snprintf(error, size, "proxy %.40s:%u: HTTP %ld: no tunnel to %.60s:%u", p->host, p->port, tunnel_status,
                       url.host, url.port);
    else if (result == CURLE_COULDNT_CONNECT || result == CURLE_COULDNT_RESOLVE_PROXY || result == CURLE_PROXY)
        (void)snprintf(error, size, "proxy %.64s:%u: %s", p->host, p->port, cause);
    else
        (void)snprintf(error, size, "%s (through proxy %.64s:%u)", cause, p->host, p->port);
}

/* Fills in the answer from a transfer that has ended. */
static enum status read_result(struct http_request *r, CURLcode result, char *error, size_t size)
{
    CURL       *easy = r->_easy;
    const char *type = NULL;
    long        code = 0;
    curl_off_t  after_s = 0;

    (void)curl_easy_getinfo(easy, CURLINFO_RESPONSE_CODE, &code);
    (void)curl_easy_getinfo(easy, CURLINFO_CONTENT_TYPE, &type);
    (void)curl_easy_getinfo(easy, CURLINFO_RETRY_AFTER, &after_s);
    r->code = (unsigned)code;
    if (r->status_suffices && code >= 200 && (result == CURLE_WRITE_ERROR || result == CURLE_OPERATION_TIMEDOUT))
        result = CURLE_OK;
    r->retry_after_ms = after_s > 0 ? min_u64((uint64_t)after_s, UINT32_MAX) * 1000 : 0;    /* a past date is negative */
    note_location(r, easy);
    (void)snprintf(r->content_type, sizeof(r->content_type), "%s", type ? type : "");
    if (result == CURLE_OK && !(code == 407 && r->_proxy))
        return ST_OK;
    describe_failure(r, result, error, size);
    return result == CURLE_OPERATION_TIMEDOUT ? ST_AGAIN : ST_IO;
}

static void finished(struct http_client *c, CURL *easy, CURLcode result)
{
    struct http_request *r = NULL;
    char                 error[sizeof(r->error)] = "";
    enum status          st;

    (void)curl_easy_getinfo(easy, CURLINFO_PRIVATE, (char **)&r);
    st = read_result(r, result, error, sizeof(error));
    c->suspects_failover = r->code >= 500 || r->code == 403;
    (void)curl_multi_remove_handle(c->multi, easy);
    unlink_running(c, r);
    answer(c, r, st, error);
}

/* ---- the thread ---- */

static bool is_given_up(const struct http_request *r)
{
    return r->given_up && atomic_load_explicit(r->given_up, memory_order_relaxed);
}

/* Then follow_progress() keeps the request's deadline, in place of libcurl. */
static bool may_move_slowly(const struct http_request *r)
{
    return r->ack_timeout_ms > 0 && (r->body.len > PROGRESS_BYTES || !r->status_suffices);
}

static uint64_t bytes_moved(const struct http_request *r)
{
    curl_off_t sent = 0;

    (void)curl_easy_getinfo(r->_easy, CURLINFO_SIZE_UPLOAD_T, &sent);
    return (uint64_t)sent + (r->status_suffices ? 0 : buffer_len(&r->answer));
}

static void follow_progress(struct http_client *c)
{
    uint64_t now_ms = clock_monotonic_ms();

    for (struct http_request *r = c->running, *next; r; r = next) {
        next = r->_next;
        if (!may_move_slowly(r))
            continue;
        if (bytes_moved(r) >= r->_moved_bytes + PROGRESS_BYTES) {
            r->_moved_bytes = bytes_moved(r);
            r->_deadline_ms = now_ms + r->timeout_ms;
            atomic_store_explicit(&c->moved_ms, now_ms, memory_order_relaxed);
        } else if (now_ms >= r->_deadline_ms) {
            finished(c, r->_easy, CURLE_OPERATION_TIMEDOUT);
        }
    }
}

static void start(struct http_client *c, struct http_request *r, uint64_t now_ms)
{
    if (is_given_up(r))
        answer(c, r, ST_CLOSED, "given up");
    else if (now_ms >= r->_deadline_ms)
        answer(c, r, ST_AGAIN, "not in time: all connections are busy");
    else if (!headers_are_lines(r))
        answer(c, r, ST_INVALID, "a header has a line break in it");
    else if (!prepare(r, may_move_slowly(r) ? 0 : r->_deadline_ms - now_ms) ||
             curl_multi_add_handle(c->multi, r->_easy) != CURLM_OK)
        answer(c, r, ST_IO, "the request cannot be made");
    else {
        /* A failed or demoted server may keep its connections open, and only a new one looks up the host again. */
        if (c->suspects_failover)
            (void)curl_easy_setopt(r->_easy, CURLOPT_MAXLIFETIME_CONN, (long)DNS_CACHE_S);
        r->_next = c->running;
        c->running = r;
        c->running_count++;
    }
}

/* False: the client ends. */
static bool take_sent(struct http_client *c)
{
    bool ending;

    (void)pthread_mutex_lock(&c->lock);
    if (c->sent) {
        *c->end = c->sent;
        c->end = c->sent_end;
        c->sent = NULL;
        c->sent_end = &c->sent;
    }
    ending = c->ending;
    (void)pthread_mutex_unlock(&c->lock);
    return !ending;
}

static struct http_request *pop_waiting(struct http_client *c)
{
    struct http_request *r = c->waiting;

    c->waiting = r->_next;
    if (!c->waiting)
        c->end = &c->waiting;
    return r;
}

/* How many milliseconds there is nothing to start. */
static int start_waiting(struct http_client *c)
{
    uint64_t now_ms = clock_monotonic_ms();
    unsigned late = 0;

    /* Who is first waited longest; while no connection is free only those whose time is over go. */
    while (c->waiting && (c->running_count < c->connections || c->waiting->_deadline_ms <= now_ms)) {
        if (c->waiting->_deadline_ms <= now_ms && late++ == LATE_PER_MS)
            return 1;
        start(c, pop_waiting(c), now_ms);
    }
    return c->waiting ? 50 : 1000;
}

static void end_running(struct http_client *c, struct http_request *r, const char *why)
{
    (void)curl_multi_remove_handle(c->multi, r->_easy);
    unlink_running(c, r);
    answer(c, r, ST_CLOSED, why);
}

/* Wherever they stand: who gives up does not wait for those before him. */
static void end_given_up_waiting(struct http_client *c)
{
    struct http_request **at = &c->waiting;
    struct http_request  *r;

    while ((r = *at) != NULL) {
        if (is_given_up(r)) {
            *at = r->_next;
            answer(c, r, ST_CLOSED, "given up");
        } else {
            at = &r->_next;
        }
    }
    c->end = at;
}

static void end_given_up(struct http_client *c)
{
    uint64_t now_ms = clock_monotonic_ms();

    for (struct http_request *r = c->running, *next; r; r = next) {
        next = r->_next;
        if (is_given_up(r))
            end_running(c, r, "given up");
    }
    if (now_ms - c->looked_ms >= LOOK_AGAIN_MS) {
        c->looked_ms = now_ms;
        end_given_up_waiting(c);
    }
}

static void end_all(struct http_client *c)
{
    while (c->running)
        end_running(c, c->running, "ended");
    while (c->waiting)
        answer(c, pop_waiting(c), ST_CLOSED, "ended");
}

/* True: the thread has left the client, which may be freed from then on. */
static bool leave_if_idle(struct http_client *c)
{
    bool is_idle;

    (void)pthread_mutex_lock(&c->lock);
    is_idle = !c->sent && !c->waiting && !c->running && !c->gives_way;
    c->has_thread = !is_idle;
    (void)pthread_cond_signal(&c->thread_left);
    (void)pthread_mutex_unlock(&c->lock);
    return is_idle;
}

static void work(void *arg)
{
    struct http_client *c = arg;

    while (take_sent(c)) {
        int      pause_ms = start_waiting(c);
        CURLMsg *m;
        int      left;

        end_given_up(c);
        (void)curl_multi_perform(c->multi, &left);
        while ((m = curl_multi_info_read(c->multi, &left)) != NULL) {
            if (m->msg == CURLMSG_DONE)
                finished(c, m->easy_handle, m->data.result);
        }
        follow_progress(c);
        if (leave_if_idle(c))
            return;
        if (pause_ms == 1 || !c->waiting || c->running_count >= c->connections)
            (void)curl_multi_poll(c->multi, NULL, 0, pause_ms, NULL);
    }
    end_all(c);
    (void)leave_if_idle(c);
}

static void *work_in_background(void *client)
{
    thread_stand_back();
    work(client);
    return NULL;
}

/* ---- for callers ---- */

static pthread_once_t curl_once = PTHREAD_ONCE_INIT;

static void init_curl(void)
{
    (void)curl_global_init(CURL_GLOBAL_DEFAULT);
}

struct http_client *http_client_new(const char *name, unsigned connections, unsigned waiting, bool gives_way)
{
    struct http_client *c = mem_zalloc(sizeof(*c));

    (void)pthread_once(&curl_once, init_curl);
    (void)snprintf(c->name, sizeof(c->name), "%s", name);
    c->connections = connections;
    c->waiting_max = waiting;
    c->gives_way = c->has_thread = gives_way;
    c->end = &c->waiting;
    c->sent_end = &c->sent;
    (void)pthread_mutex_init(&c->lock, NULL);
    (void)pthread_cond_init(&c->thread_left, NULL);
    c->multi = curl_multi_init();
    if (c->multi && curl_multi_setopt(c->multi, CURLMOPT_MAXCONNECTS, (long)connections) == CURLM_OK &&
        (!gives_way || thread_start(&c->thread, c->name, work_in_background, c)))
        return c;
    if (c->multi)
        (void)curl_multi_cleanup(c->multi);
    free(c);
    return NULL;
}

void http_client_end(struct http_client *c)
{
    if (!c)
        return;
    (void)pthread_mutex_lock(&c->lock);
    c->ending = true;
    (void)pthread_mutex_unlock(&c->lock);
    (void)curl_multi_wakeup(c->multi);
}

void http_client_free(struct http_client *c)
{
    if (!c)
        return;
    http_client_end(c);
    if (c->gives_way)
        (void)pthread_join(c->thread, NULL);
    (void)pthread_mutex_lock(&c->lock);
    while (c->has_thread && !c->gives_way)
        (void)pthread_cond_wait(&c->thread_left, &c->lock);
    (void)pthread_mutex_unlock(&c->lock);
    (void)pthread_cond_destroy(&c->thread_left);
    (void)curl_multi_cleanup(c->multi);
    (void)pthread_mutex_destroy(&c->lock);
    free(c);
}

/* ST_CLOSED: the client has ended. ST_BUSY: there is no thread. */
static enum status put_sent(struct http_client *c, struct http_request *r)
{
    enum status st = ST_CLOSED;

    (void)pthread_mutex_lock(&c->lock);
    if (!c->ending) {
        c->has_thread = c->has_thread || thread_cache_run(c->name, work, c);
        st = c->has_thread ? ST_OK : ST_BUSY;
    }
    if (st == ST_OK) {
        *c->sent_end = r;
        c->sent_end = &r->_next;
    }
    (void)pthread_mutex_unlock(&c->lock);
    return st;
}

static bool refuse(struct http_client *c, struct http_request *r, enum status st, const char *error)
{
    (void)atomic_fetch_sub(&c->unanswered, 1);
    r->st = st;
    (void)snprintf(r->error, sizeof(r->error), "%s", error);
    return false;
}

bool http_client_send(struct http_client *c, struct http_request *r)
{
    enum status st;

    if (atomic_fetch_add(&c->unanswered, 1) >= c->connections + c->waiting_max)
        return refuse(c, r, ST_BUSY, "too many requests wait");
    if (offline_is_active())
        return refuse(c, r, ST_CLOSED, "this process is offline");
    buffer_init(&r->answer);
    buffer_init(&r->_answer_headers);
    r->_easy = r->_headers = r->_proxy = NULL;
    r->_next = NULL;
    r->_moved_bytes = 0;
    r->_deadline_ms = clock_monotonic_ms() + r->timeout_ms;
    st = put_sent(c, r);
    if (st != ST_OK)
        return refuse(c, r, st, st == ST_CLOSED ? "ended" : "no thread");
    (void)curl_multi_wakeup(c->multi);
    return true;
}

uint64_t http_client_moved_ms(struct http_client *c)
{
    return c ? atomic_load_explicit(&c->moved_ms, memory_order_relaxed) : 0;
}

static int on_progress(void *request, curl_off_t to_get, curl_off_t got, curl_off_t to_send, curl_off_t sent)
{
    (void)to_get;
    (void)got;
    (void)to_send;
    (void)sent;
    return is_given_up(request);
}

/* HTTP/2 has no Connection header (RFC 9113, 8.2.2). */
static bool needs_http1(const struct http_request *r)
{
    for (size_t i = 0; i < r->header_count; i++) {
        if (curl_strequal(r->headers[i], "Connection: close"))
            return true;
    }
    return false;
}

void http_request_perform(struct http_request *r)
{
    char error[sizeof(r->error)] = "";

    (void)pthread_once(&curl_once, init_curl);
    buffer_init(&r->answer);
    buffer_init(&r->_answer_headers);
    r->_easy = r->_headers = r->_proxy = NULL;
    if (offline_is_active()) {
        end_transfer(r, ST_CLOSED, "this process is offline");
    } else if (!headers_are_lines(r)) {
        end_transfer(r, ST_INVALID, "a header has a line break in it");
    } else if (!prepare(r, r->timeout_ms)) {
        end_transfer(r, ST_IO, "the request cannot be made");
    } else {
        (void)curl_easy_setopt(r->_easy, CURLOPT_XFERINFOFUNCTION, on_progress);
        (void)curl_easy_setopt(r->_easy, CURLOPT_XFERINFODATA, r);
        (void)curl_easy_setopt(r->_easy, CURLOPT_NOPROGRESS, 0L);
        if (needs_http1(r))
            (void)curl_easy_setopt(r->_easy, CURLOPT_HTTP_VERSION, (long)CURL_HTTP_VERSION_1_1);
        end_transfer(r, read_result(r, curl_easy_perform(r->_easy), error, sizeof(error)), error);
    }
}

struct view http_next_header(struct view *lines, const char *name)
{
    while (lines->len > 0) {
        struct view line = { lines->p, view_find(*lines, '\n') };
        size_t      colon = view_find(line, ':');

        *lines = view_skip(*lines, min_size(line.len + 1, lines->len));
        if (colon < line.len && text_is_word((struct view){ line.p, colon }, name))
            return text_trim(view_skip(line, colon + 1));
    }
    return VIEW_NONE;
}

struct view http_answer_header(const struct http_request *r, const char *name)
{
    struct view lines = buffer_view(&r->_answer_headers);

    return http_next_header(&lines, name);
}

void http_request_fini(struct http_request *r)
{
    buffer_fini(&r->answer);
    buffer_fini(&r->_answer_headers);
}

void http_headers_add(struct http_headers *h, const char *name, const char *value)
{
    if (h->count < ARRAY_LEN(h->lines) && asprintf(&h->lines[h->count], "%s: %s", name, value) > 0)
        h->count++;
}

void http_headers_add_json(struct http_headers *h, struct view object)
{
    json_t     *values = json_loadb(object.p, object.len, 0, NULL);
    const char *name;
    json_t     *value;

    json_object_foreach(values, name, value) {
        if (json_is_string(value))
            http_headers_add(h, name, json_string_value(value));
    }
    json_decref(values);
}

void http_headers_fini(struct http_headers *h)
{
    while (h->count > 0)
        free(h->lines[--h->count]);
}

char *http_url_shown(const char *url)
{
    const char *colon = strstr(url, "://");
    size_t      scheme = colon ? (size_t)(colon + 3 - url) : 0;
    size_t      host = strcspn(url + scheme, "/?#");
    const char *at = memrchr(url + scheme, '@', host);
    char       *shown = NULL;

    if (at)
        host -= (size_t)(at + 1 - (url + scheme));
    else
        at = url + scheme - 1;
    if (asprintf(&shown, "%.*s%.*s", (int)scheme, url, (int)(host + strcspn(at + 1 + host, "?#")), at + 1) < 0)
        abort();
    return shown;
}
