/* session_lists.c - see session_lists.h. */
#include "broker/admin/migrate/session_lists.h"

#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>

#include "broker/admin/import/import_session.h"
#include "broker/admin/migrate/emqx_subject.h"
#include "broker/core/session/session_restore.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/text_file.h"
#include "broker/lib/expr/json_text.h"
#include "broker/lib/mqtt/utf8.h"
#include "conf/settings/conf.h"

enum {
    LISTS = 2,
    MOVE_TIME_S = 7200, /* the least expiry of a connected client's session: it must last until the client moves */
};

struct session_lists {
    json_t *clients;       /* { client ID: row } */
    json_t *subscriptions; /* { client ID: { topic filter: row } } */
    json_t *open_pages;    /* { page number: how often it is announced, less how often it is there } */
    unsigned first_pages;
    bool     has_empty_list;
};

bool session_lists_begin(struct view head)
{
    char   text[7] = "";
    size_t len = 0;

    for (size_t i = 0; i < head.len && len < sizeof(text) - 1;
         i++) { /* past a byte order mark, spaces, and the zeros of UTF-16, which is then refused by name */
        if (head.p[i] > ' ' && head.p[i] <= '~' && head.p[i] != '[')
            text[len++] = head.p[i];
    }
    return strcmp(text, "{\"data") == 0 || strcmp(text, "{\"meta") == 0 || strcmp(text, "{\"code") == 0;
}

/* ---- reading ---- */

static void add_subscription(struct session_lists *lists, const char *client_id, json_t *row)
{
    json_t *all = json_object_get(lists->subscriptions, client_id);

    if (!all) {
        all = json_object();
        (void)json_object_set_new(lists->subscriptions, client_id, all);
    }
    (void)json_object_set(all, json_text_at(row, "topic"), row); /* pages overlap when the list grows meanwhile */
}

/* A row has some 60 fields, which would take much memory in a long list. */
static json_t *needed_fields(const json_t *client)
{
    static const char *const fields[] = {
        "username",          "dn",        "cn", "proto_ver", "connected", "expiry_interval", "is_expired",
        "subscriptions_cnt", "mqueue_len"
    };
    json_t                  *needed = json_object();

    for (size_t i = 0; i < ARRAY_LEN(fields); i++)
        (void)json_object_set(needed, fields[i], json_object_get(client, fields[i]));
    return needed;
}

static enum status read_row(struct import_plan *p, json_t *row)
{
    struct session_lists *lists = p->reader;
    struct view           id = json_view_at(row, "clientid");
    bool                  fits = id.len <= UINT16_MAX && json_view_at(row, "username").len <= UINT16_MAX;

    if (json_is_null(json_object_get(row, "clientid")) || (id.len > 0 && json_object_size(row) == 1))
        return ST_OK; /* a subscriber inside EMQX, or a session that has just ended */
    if (id.len > 0 && fits && import_subscription_is_valid(row)) {
        add_subscription(lists, id.p, row);
    } else if (id.len > 0 && fits && json_is_integer(json_object_get(row, "expiry_interval"))) {
        (void)json_object_set_new(lists->clients, id.p, needed_fields(row));
    } else {
        buffer_printf(
            &p->error,
            "the row with clientid \"%.200s\" is neither a client with an expiry_interval nor a valid subscription",
            id.p);
        return ST_INVALID;
    }
    return ST_OK;
}

static void count_page(struct session_lists *lists, json_int_t number, int change)
{
    char key[24];

    (void)snprintf(key, sizeof(key), "%lld", (long long)number);
    (void)json_object_set_new(lists->open_pages, key, json_integer(json_integer_at(lists->open_pages, key) + change));
}

static enum status read_page(struct import_plan *p, const json_t *page)
{
    struct session_lists *lists = p->reader;
    const json_t         *meta = json_object_get(page, "meta"), *rows = json_object_get(page, "data");
    json_int_t            number = json_integer_at(meta, "page");
    enum status           st = ST_OK;

    if (json_object_get(page, "code")) {
        buffer_printf(&p->error, "the file has the error %.100s in place of a page", json_text_at(page, "code"));
        return ST_INVALID;
    }
    if (!json_is_array(rows) || number < 1 || number > INT32_MAX) {
        buffer_printf(&p->error,
                      "expected pages of GET /clients and GET /subscriptions, each with `data` and `meta.page`");
        return ST_INVALID;
    }
    lists->first_pages += number == 1;
    lists->has_empty_list |= number == 1 && json_array_size(rows) == 0;
    count_page(lists, number, -1);
    if (json_is_true(json_object_get(meta, "hasnext")))
        count_page(lists, number + 1, 1);
    for (size_t i = 0; st == ST_OK && i < json_array_size(rows); i++)
        st = read_row(p, json_array_get(rows, i));
    return st;
}

static enum status read_pages(struct import_plan *p, struct view text)
{
    enum status st = ST_OK;

    for (unsigned count = 1; st == ST_OK && text.len > 0; count++) {
        json_error_t error;
        json_t      *value = json_loadb(text.p, text.len, JSON_DISABLE_EOF_CHECK, &error);

        if (!value) {
            buffer_printf(&p->error, "answer %u of the file is not JSON: %s", count, error.text);
            return ST_INVALID;
        }
        if (json_is_object(value))
            st = read_page(p, value);
        for (size_t i = 0; st == ST_OK && i < json_array_size(value); i++)
            st = read_page(p, json_array_get(value, i));
        json_decref(value);
        text = view_skip(text, (size_t)error.position);
        while (text.len > 0 && isspace((unsigned char)text.p[0]))
            text = view_skip(text, 1);
        if (view_starts_with(text, VIEW("\xEF\xBB\xBF"))) /* the byte order mark of the next of several joined files */
            text = view_skip(text, 3);
    }
    return st;
}

/* A client that is told "session present" does not subscribe again, so a missing page would leave it without messages. */
static enum status check_complete(struct import_plan *p)
{
    const struct session_lists *lists = p->reader;
    bool        has_both = json_object_size(lists->clients) > 0 && json_object_size(lists->subscriptions) > 0;
    const char *number;
    json_t     *missing;

    if (lists->first_pages < LISTS || !(has_both || lists->has_empty_list)) {
        buffer_printf(&p->error,
                      "the file must have both lists, GET /clients and GET /subscriptions, from their first pages on");
        return ST_INVALID;
    }
    json_object_foreach(lists->open_pages, number, missing) {
        if (json_integer_value(missing) > 0) {
            buffer_printf(&p->error, "page %s of a list is missing; save pages until meta.hasnext is false", number);
            return ST_INVALID;
        }
    }
    return ST_OK;
}

static enum status plan_lists(struct import_plan *p)
{
    struct session_lists *lists = mem_alloc(sizeof(*lists));
    struct text_file      file;
    enum status           st = text_file_open(&file, p->request->path);

    *lists = (struct session_lists){ .clients = json_object(), .subscriptions = json_object(), .open_pages = json_object() };
    p->reader = lists;
    p->history.exported_ms = clock_unix_ms(); /* the lists have no messages that a second import could repeat */
    if (st == ST_OK)
        st = read_pages(p, file.rest);
    else
        buffer_printf(&p->error, "%s", file.error);
    text_file_close(&file);
    return st == ST_OK ? check_complete(p) : ST_INVALID;
}

/* ---- sessions ---- */

/* Behind a proxy, both brokers know only the common name. */
static uint64_t owner_of(const json_t *client)
{
    struct buffer subject = { 0 };
    uint64_t      owner;

    emqx_subject_convert(json_view_at(client, "dn"), &subject);
    owner = session_owner_of_login(buffer_len(&subject) ? buffer_view(&subject) : json_view_at(client, "cn"),
                                   json_view_at(client, "username"));
    buffer_fini(&subject);
    return owner;
}

static void note_differences(struct import_plan *p, const struct inside_session *s, const json_t *client,
                             size_t subscriptions)
{
    if (!s->owner)
        import_plan_note_difference(
            p, s->client_id,
            "the client has no user name or certificate, so every login with its client ID gets the session");
    else if (p->conf->mqtt.session_owner == CONF_OWNER_ANY)
        import_plan_note_difference(p, s->client_id,
                                    "mqtt.session_owner is any, so every login with this client ID gets the session; "
                                    "set it to certificate or username");
    if (json_integer_at(client, "subscriptions_cnt") > (json_int_t)subscriptions)
        import_plan_note_difference(
            p, s->client_id,
            "the client counts more subscriptions than the list has; delete its session here, and import new lists");
    if (json_integer_at(client, "mqueue_len") > 0)
        import_plan_note_difference(
            p, s->client_id, "messages wait for this client in the old broker; let it collect them before it moves");
}

static enum status import_client(struct import_plan *p, struct inside_client *importer, const char *id,
                                 const json_t *client)
{
    const struct session_lists *lists = p->reader;
    struct inside_session session = { .client_id = view_of(id),
                                            .username = json_view_at(client, "username"),
                                            .version = (uint8_t)json_integer_at(client, "proto_ver"),
                                            .expiry_s = (uint32_t)min_u64(
                                                (uint64_t)json_integer_at(client, "expiry_interval"), UINT32_MAX),
                                            .owner = owner_of(client) };
    json_t     *subscriptions = json_array(), *row;
    const char *topic;
    enum status st;

    if (json_is_true(json_object_get(client, "connected")))
        session.expiry_s = (uint32_t)max_u64(session.expiry_s, MOVE_TIME_S);
    json_object_foreach(json_object_get(lists->subscriptions, id), topic, row)
        (void)json_array_append(subscriptions, row);
    st = import_session_begin(p, importer, &session, subscriptions);
    if (st == ST_OK) {
        import_session_end(p, importer, session.client_id, true);
        note_differences(p, &session, client, json_array_size(subscriptions));
    } else if (st == ST_EXISTS) {
        import_plan_leave_out(p, session.client_id, "the client has a session here, which keeps its own subscriptions");
    } else {
        buffer_printf(&p->error, "the session of %.200s could not be stored (%s)", id, status_text(st));
    }
    json_decref(subscriptions);
    return st == ST_EXISTS ? ST_OK : st;
}

static enum status import_clients(struct import_plan *p)
{
    const struct session_lists *lists = p->reader;
    struct inside_client       *importer = NULL;
    enum status                 st = import_client_new(p, &importer);
    const char                 *id;
    json_t                     *row;

    if (st == ST_UNSUPPORTED)
        buffer_printf(&p->error, "sessions cannot be imported while node.private_fd_tables is set");
    json_object_foreach(lists->clients, id, row) {
        bool is_persistent =
            json_integer_at(row, "expiry_interval") > 0 && !json_is_true(json_object_get(row, "is_expired"));
        bool is_strict = p->conf->mqtt.strict_mode;
        bool can_connect = utf8_valid(view_of(id), is_strict) && utf8_valid(json_view_at(row, "username"), is_strict);

        if (is_persistent && !can_connect)
            import_plan_leave_out(p, view_of(id), "mqtt.strict_mode refuses a character of the client ID or user name");
        else if (st == ST_OK && is_persistent)
            st = import_client(p, importer, id, row);
        else if (!is_persistent && json_object_get(lists->subscriptions, id))
            import_plan_leave_out(
                p, view_of(id), "the subscriber has no persistent session, so it misses messages while it reconnects");
    }
    json_object_foreach(lists->subscriptions, id, row) {
        if (!json_object_get(lists->clients, id))
            import_plan_leave_out(p, view_of(id), "the subscriber is not in the list of clients");
    }
    inside_client_free(importer);
    return st;
}

static enum status finish_lists(struct import_plan *p, enum status st)
{
    struct session_lists *lists = p->reader;

    if (st == ST_OK && !p->request->dry_run)
        log_info(NULL, "session_lists_imported path=%s sessions=%zu", p->request->path,
                 p->counts[IMPORT_SESSIONS][IMPORT_ADDED]);
    json_decref(lists->clients);
    json_decref(lists->subscriptions);
    json_decref(lists->open_pages);
    free(lists);
    return st;
}

const struct import_format session_lists_format = {
    .name = "sessions",
    .plan = plan_lists,
    .import_messages = import_clients,
    .finish = finish_lists,
};
