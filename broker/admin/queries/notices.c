/*
 * notices.c - see notices.h.
 *
 *   kind1 index8 { shard2 index8 }  NOTICE_CHANGE, NOTICE_KEPT_MESSAGE
 *   kind1 username2 address2        NOTICE_LOGIN_FAILED, NOTICE_LOGIN_SUCCEEDED; little-endian
 *   kind1 id                        NOTICE_RULE_DELETION
 */
#include "broker/admin/queries/notices.h"

#include <poll.h>
#include <stdio.h>
#include <stdlib.h>

#include "broker/admin/access/token.h"
#include "broker/admin/queries/ask.h"
#include "broker/admin/queries/elsewhere.h"
#include "broker/admin/settings/digests.h"
#include "broker/admin/settings/peer_check.h"
#include "broker/admin/settings/shared_settings.h"
#include "broker/core/broker.h"
#include "broker/core/durable/durable.h"
#include "broker/core/node/deletion_guard.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/mem.h"
#include "broker/store/node_state.h"
#include "cluster/tables/tables.h"

enum {
    CONFIRM_MS = 1000,
    APPLY_MS = 900, /* shorter, so that the sender hears the refusal */
    POLL_MS = 1,
    LOGIN_TEXT_MAX = 127,
};

/* What this node had to reach when it last ran out of time. */
static atomic_ullong overdue_index, overdue_revision;
static atomic_ullong overdue_in_shard; /* index << 16 | shard */

static _Thread_local bool has_kept_message;

static uint16_t shard_count(const struct broker *b)
{
    return b->durable ? b->durable->placement.shards : 0;
}

/* Covers every proposal of this node that has been answered, also in a shard without a replica here. */
static uint64_t shard_index(const struct broker *b, uint16_t shard)
{
    return max_u64(cluster_applied_here(b->state->cluster, shard), cluster_seen(b->state->cluster, shard));
}

/* False: no shard has moved. */
static bool put_moved_shards(struct buffer *notice, const struct broker *b, const uint64_t *before)
{
    size_t len = buffer_len(notice);

    for (uint16_t shard = 0; shard < shard_count(b); shard++) {
        uint64_t index = shard_index(b, shard);

        if (index > before[shard]) {
            put_le(notice, shard, 2);
            put_le(notice, index, 8);
        }
    }
    return buffer_len(notice) > len;
}

/* Indexes also move with changes of others. Waiting for those as well does no harm. */
static void share_change(struct call *c, uint64_t tables_before, const uint64_t *shards_before)
{
    uint64_t      index = tables_index(c->broker->state->tables);
    struct buffer notice, pending;

    buffer_init(&notice);
    buffer_init(&pending);
    put_le(&notice, has_kept_message ? NOTICE_KEPT_MESSAGE : NOTICE_CHANGE, 1);
    put_le(&notice, index, 8);
    if (put_moved_shards(&notice, c->broker, shards_before) || index != tables_before || has_kept_message)
        elsewhere_notify(c, buffer_view(&notice), FAILURE_TIMEOUT_MS(CONFIRM_MS), &pending);
    if (buffer_len(&pending) > 0) {
        buffer_append(&pending, "", 1);
        http_response_header(c->response, "X-Pending-Nodes", buffer_view(&pending).p);
    }
    buffer_fini(&pending);
    buffer_fini(&notice);
}

void notices_run_change(struct call *c)
{
    const struct broker *b = c->broker;
    uint64_t             tables_before, *shards_before;

    if (!b->asks) {
        c->route->answer(c);
        return;
    }
    tables_before = tables_index(b->state->tables);
    shards_before = mem_zalloc((shard_count(b) + 1u) * sizeof(*shards_before));
    for (uint16_t shard = 0; shard < shard_count(b); shard++)
        shards_before[shard] = shard_index(b, shard);
    has_kept_message = false;
    c->route->answer(c);
    if (has_kept_message || (c->route->access != PUBLISH && c->response->status < 400))
        share_change(c, tables_before, shards_before);
    free(shards_before);
}

void notices_note_kept_message(void)
{
    has_kept_message = true;
}

static void share_login(struct call *c, enum notice_kind kind, const char *username, const char *peer)
{
    struct buffer notice;

    buffer_init(&notice);
    put_le(&notice, kind, 1);
    put_le_view(&notice, (struct view){ username, strnlen(username, LOGIN_TEXT_MAX) }, 2);
    put_le_view(&notice, view_of(peer), 2);
    elsewhere_notify(c, buffer_view(&notice), FAILURE_TIMEOUT_MS(CONFIRM_MS), NULL);
    buffer_fini(&notice);
}

void notices_login_failed(struct call *c, const char *username)
{
    login_failed(username, c->request->peer);
    share_login(c, NOTICE_LOGIN_FAILED, username, c->request->peer);
}

void notices_login_succeeded(struct call *c, const char *username)
{
    if (login_succeeded(username, c->request->peer))
        share_login(c, NOTICE_LOGIN_SUCCEEDED, username, c->request->peer);
}

void notices_password_changed(struct call *c, const char *username)
{
    (void)login_succeeded(username, LOGIN_ANY_PEER);
    share_login(c, NOTICE_LOGIN_SUCCEEDED, username, LOGIN_ANY_PEER);
}

/* Waiting does not help with a revision that this node cannot use. */
static bool has_reached(struct tables *t, uint64_t index, uint64_t revision)
{
    struct shared_settings_state settings;

    shared_settings_state(&settings);
    return tables_index(t) >= index && (settings.revision >= revision || settings.unusable);
}

static bool wait_to_reach(struct tables *t, uint64_t index, uint64_t revision, uint64_t until_ms)
{
    while (!has_reached(t, index, revision)) {
        if (clock_monotonic_ms() >= until_ms) {
            atomic_store(&overdue_index, index);
            atomic_store(&overdue_revision, revision);
            return false;
        }
        (void)poll(NULL, 0, POLL_MS);
    }
    return true;
}

static bool wait_for_tables(struct tables *t, uint64_t index, uint64_t until_ms)
{
    struct shared_settings_state settings;

    if (!has_reached(t, atomic_load(&overdue_index), atomic_load(&overdue_revision)) ||
        !wait_to_reach(t, index, 0, until_ms))
        return false;
    shared_settings_state(&settings);
    if (!wait_to_reach(t, index, settings.newest, until_ms))
        return false;
    shared_settings_state(&settings);
    return !settings.unusable;
}

/* A node without a replica reads from one, and that node gets the notice too. */
static bool shard_has_reached(const struct broker *b, uint16_t shard, uint64_t index)
{
    return shard >= shard_count(b) || !durable_has(b->durable, shard) ||
           cluster_applied_here(b->state->cluster, shard) >= index;
}

static bool wait_for_shard(const struct broker *b, uint16_t shard, uint64_t index, uint64_t until_ms)
{
    uint64_t overdue = atomic_load(&overdue_in_shard);

    while (!shard_has_reached(b, shard, index)) {
        if (!shard_has_reached(b, (uint16_t)overdue, overdue >> 16))
            return false;
        if (clock_monotonic_ms() >= until_ms) {
            atomic_store(&overdue_in_shard, index << 16 | shard);
            return false;
        }
        (void)poll(NULL, 0, POLL_MS);
    }
    return true;
}

static bool apply_change(const struct broker *b, struct cursor *in)
{
    uint64_t until_ms = clock_monotonic_ms() + FAILURE_TIMEOUT_MS(APPLY_MS);
    uint64_t index = read_le(in, 8);
    bool     is_applied = !cursor_failed(in) && wait_for_tables(b->state->tables, index, until_ms);

    while (is_applied && cursor_left(in) > 0) {
        uint16_t shard = (uint16_t)read_le(in, 2);

        index = read_le(in, 8);
        is_applied = !cursor_failed(in) && wait_for_shard(b, shard, index, until_ms);
    }
    return is_applied;
}

static bool count_login(enum notice_kind kind, struct cursor *in)
{
    struct view name = read_le_view(in, 2);
    struct view address = read_le_view(in, 2);
    char        username[LOGIN_TEXT_MAX + 1], peer[LOGIN_TEXT_MAX + 1];

    if (cursor_failed(in))
        return false;
    (void)snprintf(username, sizeof(username), "%.*s", VIEW_ARG(name));
    (void)snprintf(peer, sizeof(peer), "%.*s", VIEW_ARG(address));
    if (kind == NOTICE_LOGIN_FAILED)
        login_failed(username, peer);
    else
        (void)login_succeeded(username, peer);
    return true;
}

void notices_rule_deletion(struct call *c, struct view id)
{
    struct buffer notice = { 0 };

    deletion_request_for_rule(id);
    put_le(&notice, NOTICE_RULE_DELETION, 1);
    buffer_append_view(&notice, id);
    elsewhere_notify(c, buffer_view(&notice), FAILURE_TIMEOUT_MS(CONFIRM_MS), NULL);
    buffer_fini(&notice);
}

static bool take_notice(struct broker *b, struct view notice)
{
    struct cursor in = cursor_of(notice);
    uint64_t      kind = read_le(&in, 1);

    if (kind == NOTICE_LOGIN_FAILED || kind == NOTICE_LOGIN_SUCCEEDED)
        return count_login((enum notice_kind)kind, &in);
    if (kind == NOTICE_RULE_DELETION) {
        deletion_request_for_rule(view_skip(notice, 1));
        return true;
    }
    if (kind == NOTICE_KEPT_MESSAGE) /* one that is retained only in memory has reached a worker ahead of this notice */
        return apply_change(b, &in) && question_pass_workers(b);
    return kind == NOTICE_CHANGE && apply_change(b, &in);
}

void notices_answer(struct broker *b, struct view notice, struct buffer *answer)
{
    uint8_t kind = notice.len > 0 ? (uint8_t)notice.p[0] : 0;
    json_t *document = NULL;
    char   *text;

    if (kind == NOTICE_CHECK_SETTINGS || kind == NOTICE_CHECK_LISTENER)
        document = peer_check_answer(notice);
    else if (kind == NOTICE_GET_DIGESTS)
        document = digests_own(b);
    text = json_dumps(document, JSON_COMPACT);
    if (text)
        buffer_append_view(answer, view_of(text));
    else
        put_le(answer, take_notice(b, notice), 1);
    free(text);
    json_decref(document);
}
