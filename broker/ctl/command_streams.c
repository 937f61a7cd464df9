/* command_streams.c - `ctl streams` and `ctl mq`, over the REST API. */
#include <stdlib.h>
#include <string.h>

#include "broker/ctl/command.h"
#include "broker/lib/base/base64.h"
#include "broker/lib/client/http_client.h"
#include "broker/lib/expr/json_text.h"

static bool is_queue(const struct ctl_request *r)
{
    return strcmp(r->words[0], "mq") == 0;
}

static const char *noun(const struct ctl_request *r)
{
    return is_queue(r) ? "queue" : "stream";
}

static void put_fields(struct buffer *out, json_t *row)
{
    const char *name, *separator = "";
    json_t     *value;

    json_object_foreach(row, name, value) {
        buffer_printf(out, "%s%s=", separator, name);
        ctl_print_value(out, value);
        separator = ", ";
    }
    buffer_printf(out, "\n");
}

/* Takes the object over. */
static void print_object(const struct ctl_request *r, struct ctl_reply *reply, json_t *o)
{
    if (r->json) {
        ctl_print_json(reply, o);
        return;
    }
    put_fields(&reply->text, o);
    json_decref(o);
}

/* A request about the collection that the first argument names. Takes the body over. */
static bool request(const struct ctl_request *r, struct ctl_reply *reply, json_t **answer, const char *method,
                    json_t *body, const char *rest)
{
    char *name = ctl_escaped(r->args[0]);
    bool  ok = ctl_rest(r, reply, answer, method, body, "/%s/%s%s", noun(r), name, rest);

    free(name);
    return ok;
}

static void request_and_print(const struct ctl_request *r, struct ctl_reply *reply, const char *method, json_t *body,
                              const char *rest)
{
    json_t *answer;

    if (request(r, reply, &answer, method, body, rest))
        print_object(r, reply, answer);
}

void ctl_collections_list(const struct ctl_request *r, struct ctl_reply *reply)
{
    json_t *answer;

    if (ctl_rest(r, reply, &answer, "GET", NULL, "/%ss?limit=10000", noun(r)))
        ctl_print_rows(r, reply, answer, is_queue(r) ? "No queues." : "No streams.", put_fields);
}

void ctl_collections_show(const struct ctl_request *r, struct ctl_reply *reply)
{
    json_t *fields, *metrics;

    if (!request(r, reply, &fields, "GET", NULL, ""))
        return;
    if (request(r, reply, &metrics, "GET", NULL, "/metrics")) {
        (void)json_object_update_new(fields, metrics);
        print_object(r, reply, json_incref(fields));
    }
    json_decref(fields);
}

/* The metrics have the retention in force, which a setting may lower. */
static void print_retention(const struct ctl_request *r, struct ctl_reply *reply, const json_t *stream)
{
    static const struct {
        const char *name;
        json_int_t  ms;
    } units[] = { { "d", 86'400'000 }, { "h", 3'600'000 }, { "min", 60'000 }, { "s", 1000 }, { "ms", 1 } };
    char      *name = ctl_escaped(r->args[0]);
    json_t    *metrics = nullptr;
    json_int_t ms;
    size_t     unit = 0;

    (void)ctl_rest_get(r, false, &metrics, "/stream/%s/metrics", name);
    ms = json_integer_at(metrics, "retention_period");
    while (ms % units[unit].ms != 0)
        unit++;
    if (ms > 0)
        buffer_printf(&reply->text, "It keeps each message for %" JSON_INTEGER_FORMAT " %s, %s.\n", ms / units[unit].ms,
                      units[unit].name,
                      json_is_true(json_object_get(stream, "keeps_unread")) &&
                              ms == json_integer_at(stream, "data_retention_period")
                          ? "and longer while a durable reader has not read it"
                          : "whether or not it was read");
    json_decref(metrics);
    free(name);
}

void ctl_collections_create(const struct ctl_request *r, struct ctl_reply *reply)
{
    json_t *body = r->arg_count > 2 ? json_loads(r->args[2], 0, NULL) : json_object(), *answer;

    if (!json_is_object(body)) {
        json_decref(body);
        ctl_fail(reply, "The fields must be a JSON object, such as '{\"is_lastvalue\": true}'.");
        return;
    }
    (void)json_object_set_new(body, "name", json_string(r->args[0]));
    (void)json_object_set_new(body, "topic_filter", json_string(r->args[1]));
    if (!json_object_get(body, "is_lastvalue"))
        (void)json_object_set_new(body, "is_lastvalue", json_false());
    if (!ctl_rest(r, reply, &answer, "POST", body, "/%ss", noun(r)))
        return;
    print_object(r, reply, json_incref(answer));
    if (!is_queue(r) && !r->json)
        print_retention(r, reply, answer);
    json_decref(answer);
}

void ctl_collections_delete(const struct ctl_request *r, struct ctl_reply *reply)
{
    char *name = ctl_escaped(r->args[0]);

    if (ctl_preview(r, reply, "DELETE", NULL, "/%s/%s", noun(r), name) && request(r, reply, NULL, "DELETE", NULL, ""))
        buffer_printf(&reply->text, "ok\n");
    free(name);
}

void ctl_queue_dead_letters(const struct ctl_request *r, struct ctl_reply *reply)
{
    json_t *answer;

    if (request(r, reply, &answer, "GET", NULL, "/dead_letters"))
        ctl_print_rows(r, reply, answer, "No dead letters.", put_fields);
}

void ctl_queue_retry(const struct ctl_request *r, struct ctl_reply *reply)
{
    request_and_print(r, reply, "POST", NULL, "/dead_letters/retry");
}

void ctl_queue_purge(const struct ctl_request *r, struct ctl_reply *reply)
{
    request_and_print(r, reply, "DELETE", NULL, "/dead_letters");
}

/* A payload that is not text stays in Base64. */
static void put_message(struct buffer *out, json_t *row)
{
    struct buffer bytes = { 0 };
    bool          is_decoded = base64_read(view_of(json_text_at(row, "payload")), &bytes);
    json_t       *text =
        is_decoded ? json_stringn(buffer_len(&bytes) ? buffer_view(&bytes).p : "", buffer_len(&bytes)) : NULL;

    buffer_printf(out, "%s ", json_text_at(row, json_object_get(row, "made_at") ? "made_at" : "stored_at"));
    ctl_print_value(out, json_object_get(row, "topic"));
    buffer_printf(out, text ? " " : " base64:");
    ctl_print_value(out, text ? text : json_object_get(row, "payload"));
    buffer_printf(out, (json_int_t)buffer_len(&bytes) < json_integer_value(json_object_get(row, "payload_bytes"))
                           ? "...\n"
                           : "\n");
    json_decref(text);
    buffer_fini(&bytes);
}

/* Each option is the parameter of its name. False: one is unknown, or has no value. */
static bool put_read_options(const struct ctl_request *r, struct buffer *query)
{
    static const char *const options[] = { "--topic", "--key", "--start", "--end", "--limit", "--cursor" };

    for (size_t i = 1; i < r->arg_count; i += 2) {
        size_t found = 0;

        while (found < ARRAY_LEN(options) && strcmp(options[found], r->args[i]) != 0)
            found++;
        if (found == ARRAY_LEN(options) || i + 1 == r->arg_count)
            return false;
        buffer_printf(query, "&%s=", options[found] + 2);
        http_escape(view_of(r->args[i + 1]), query);
    }
    return true;
}

static const char *next_cursor(const json_t *page)
{
    return json_string_value(json_object_get(json_object_get(page, "meta"), "cursor"));
}

/* A search gives empty pages while nothing matches. Their number is bounded, because the command occupies a handler. */
static json_t *read_first_matches(const struct ctl_request *r, struct ctl_reply *reply, struct view options)
{
    enum { EMPTY_PAGES_MAX = 32 };
    char   *name = ctl_escaped(r->args[0]);
    json_t *page = NULL;

    for (unsigned i = 0; i < EMPTY_PAGES_MAX; i++) {
        json_t     *before = page;
        const char *cursor = next_cursor(before); /* the first parameter of a name counts */

        if (!ctl_rest(r, reply, &page, "GET", NULL, "/stream/%s/messages?whole_payloads=true%s%s%.*s", name,
                      cursor ? "&cursor=" : "", cursor ? cursor : "", VIEW_ARG(options)))
            page = NULL;
        json_decref(before);
        if (!next_cursor(page) || json_array_size(json_object_get(page, "data")) > 0)
            break;
    }
    free(name);
    return page;
}

void ctl_streams_read(const struct ctl_request *r, struct ctl_reply *reply)
{
    struct buffer query = { 0 };
    json_t       *answer;

    if (!put_read_options(r, &query)) {
        ctl_fail(reply,
                 "Error: the options are --topic, --key, --start, --end, --limit and --cursor, each with a value.");
    } else if ((answer = read_first_matches(r, reply, buffer_view(&query)))) {
        const char *cursor = next_cursor(answer),
                   *oldest_at = json_text_at(json_object_get(answer, "meta"), "oldest_at");

        ctl_print_rows(r, reply, json_incref(answer), cursor ? "No messages so far." : "No messages.", put_message);
        if (*oldest_at && !r->json)
            buffer_printf(&reply->text, "The stream reaches back to what it stored at %s.\n", oldest_at);
        if (cursor && !r->json)
            buffer_printf(&reply->text, "To read on, repeat the command with --cursor %s\n", cursor);
        json_decref(answer);
    }
    buffer_fini(&query);
}

void ctl_streams_replay(const struct ctl_request *r, struct ctl_reply *reply)
{
    bool    is_by_published = r->arg_count > 3 && strcmp(r->args[r->arg_count - 1], "--by-published") == 0;
    size_t  count = r->arg_count - is_by_published;
    json_t *body;

    if (count > 5) {
        ctl_fail(reply, "Error: only --by-published may follow the action.");
        return;
    }
    body = json_pack("{s:s, s:s, s:s, s:b}", "rule", r->args[1], "from", r->args[2], "until", count > 3 ? r->args[3] : "latest", "by_published", is_by_published);
    if (count > 4)
        (void)json_object_set_new(body, "actions", json_pack("[s]", r->args[4]));
    request_and_print(r, reply, "POST", body, "/replays");
}

void ctl_federation_repair(const struct ctl_request *r, struct ctl_reply *reply)
{
    char   *site = ctl_escaped(r->args[0]);
    json_t *body = json_pack("{s:s, s:s, s:s*}", "action", r->args[1], "from", r->args[2], "until", r->arg_count > 3 ? r->args[3] : NULL);
    json_t *answer;

    if (ctl_rest(r, reply, &answer, "POST", body, "/federation/sites/%s/repairs", site))
        print_object(r, reply, answer);
    free(site);
}

void ctl_federation_accept_gaps(const struct ctl_request *r, struct ctl_reply *reply)
{
    char   *site = ctl_escaped(r->args[0]);
    json_t *body = json_pack("{s:s, s:s, s:s, s:s}", "action", r->args[1], "from", r->args[2], "until", r->args[3], "note", r->args[4]);
    json_t *answer;

    if (ctl_rest(r, reply, &answer, "POST", body, "/federation/sites/%s/accepted_gaps", site))
        ctl_print_rows(r, reply, answer, "No gaps.", put_fields);
    free(site);
}

void ctl_streams_replays(const struct ctl_request *r, struct ctl_reply *reply)
{
    json_t *answer;

    if (ctl_rest(r, reply, &answer, "GET", NULL, "/stream_replays"))
        ctl_print_rows(r, reply, answer, "No replays.", put_fields);
}

void ctl_streams_cancel(const struct ctl_request *r, struct ctl_reply *reply)
{
    char *id = ctl_escaped(r->args[0]);

    if (ctl_rest(r, reply, NULL, "DELETE", NULL, "/stream_replays/%s", id))
        buffer_printf(&reply->text, "ok\n");
    free(id);
}
