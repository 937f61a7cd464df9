/* api_devices.c - the devices of this broker, or of its cluster. */
#include <ctype.h>
#include <stdlib.h>

#include "bridge/devices/service/query.h"
#include "bridge/devices/service/writers.h"
#include "bridge/devices/writer_name.h"
#include "broker/admin/access/audit.h"
#include "broker/admin/api/api.h"
#include "broker/admin/queries/elsewhere.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/expr/json_text.h"
#include "broker/lib/mqtt/message_stamp.h"

enum { FINGERPRINT_DIGITS = 64, DEVICE_WAIT_MS = 35000, COMMAND_EXPIRY_MS = 10000 };

/* If the owner is silent, this node still shows the device's settings. */
static bool is_answered_by_owner(struct call *c, enum device_query_kind kind)
{
    char node[256];

    if (!devices_find_owner(c->path[0].p, node, sizeof(node)) ||
        !elsewhere_by_name(c, node, kind == QUERY_SHOW ? ELSEWHERE_WAIT_MS : DEVICE_WAIT_MS))
        return false;
    if (kind != QUERY_SHOW || c->response->status == 200)
        return true;
    buffer_clear(&c->response->body);
    return false;
}

/* Each device gets the entry of the node that reads it. Takes over the list. */
static json_t *with_owners_entries(struct call *c, json_t *own)
{
    json_t     *others = elsewhere_documents(c, NULL, NULL), *by_name = json_object(), *other, *device;
    const char *name;
    size_t      i, k;

    json_array_foreach(own, i, device)
        (void)json_object_set(by_name, json_text_at(device, "name"), device);
    json_array_foreach(others, i, other) {
        json_array_foreach(json_object_get(other, "document"), k, device) {
            if (*json_text_at(device, "node") && strcmp(json_text_at(device, "state"), "unknown") != 0)
                (void)json_object_set(by_name, json_text_at(device, "name"), device);
        }
    }
    (void)json_array_clear(own);
    json_object_foreach(by_name, name, device)
        (void)json_array_append(own, device);
    json_decref(by_name);
    json_decref(others);
    return own;
}

static void answer_query(struct call *c, struct device_query q)
{
    struct buffer why = { 0 };
    json_t       *answer = NULL;
    enum status   st;

    if (q.kind != QUERY_LIST && is_answered_by_owner(c, q.kind))
        return;
    q.device = q.kind == QUERY_LIST ? NULL : c->path[0].p;
    st = devices_query(&q, &answer, &why);
    if (st == ST_OK)
        reply_json(c, 200, q.kind == QUERY_LIST ? with_owners_entries(c, answer) : answer);
    else
        reply_error(c, status_http(st),
                    st == ST_NOT_FOUND ? "NOT_FOUND"
                    : st == ST_INVALID ? "BAD_REQUEST"
                    : st == ST_BUSY    ? "SERVICE_UNAVAILABLE"
                                       : "INTERNAL_ERROR",
                    "%.*s", VIEW_ARG(buffer_view(&why)));
    buffer_fini(&why);
}

void api_devices(struct call *c)
{
    answer_query(c, (struct device_query){ .kind = QUERY_LIST });
}

void api_device(struct call *c)
{
    answer_query(c, (struct device_query){ .kind = QUERY_SHOW });
}

void api_device_browse(struct call *c)
{
    answer_query(c, (struct device_query){ .kind = QUERY_BROWSE, .text = call_query(c, "address").p });
}

/* The other parameters are keys of a tag, and apply to every address. */
void api_device_read(struct call *c)
{
    static const char *const keys[] = { "type", "table", "byte_order", "bit", "length", "sub_device" };
    json_t                  *tags = json_array();

    for (unsigned i = 0; i < c->query_count; i++) {
        json_t *tag;

        if (!view_eq_str(c->query[i].name, "address"))
            continue;
        tag = json_pack("{s:o}", "address", json_text(c->query[i].value));
        for (size_t k = 0; k < ARRAY_LEN(keys); k++) {
            if (call_query(c, keys[k]).len > 0)
                (void)json_object_set_new(tag, keys[k], json_text(call_query(c, keys[k])));
        }
        (void)json_array_append_new(tags, tag);
    }
    if (json_array_size(tags) == 0)
        reply_error(c, 400, "BAD_REQUEST", "address is required: the name of a tag, or an address in the device");
    else
        answer_query(c, (struct device_query){ .kind = QUERY_READ, .tags = tags });
    json_decref(tags);
}

/* The body is read again, because c->body has a number beyond 64 signed bits as a string. */
static json_t *command_of(const struct call *c)
{
    json_t    *command = json_text_read(c->request->body, JSON_TEXT_KEEP_NUMBERS, nullptr);
    json_int_t now_ms = (json_int_t)clock_unix_ms();

    (void)json_object_update_missing_new(command, json_pack("{s:s}", "id", message_stamp_text(message_stamp_new((uint64_t)now_ms)).text));
    if (!json_object_get(command, "exp"))
        (void)json_object_update_missing_new(command, json_pack("{s:I, s:I}", "iat", now_ms, "exp", now_ms + COMMAND_EXPIRY_MS));
    return command;
}

static void send_command(struct call *c)
{
    json_t       *command = command_of(c), *answer = nullptr;
    char         *json = json_text_write(command, JSON_COMPACT);
    struct buffer writer = { 0 };

    if (c->who.kind == IDENTITY_LOCAL)
        buffer_printf(&writer, WRITER_CTL "%c", '\0');
    else
        buffer_printf(&writer, "%s%s%c", c->who.kind == IDENTITY_KEY ? WRITER_API_KEY : WRITER_DASHBOARD, c->who.name,
                      '\0');
    if (writers_submit_and_wait(&(struct writer_command){ .device = c->path[0].p,
                                                          .writer = buffer_view(&writer).p,
                                                          .peer_host = c->request->local ? "local" : c->request->peer,
                                                          .json = view_of(json ? json : "") },
                                &answer)) {
        (void)json_object_set(answer, "id", json_object_get(command, "id"));
        reply_json(c, 200, answer);
    } else {
        reply_error(c, 404, "NOT_FOUND", "there is no such device, or it is not started");
    }
    buffer_fini(&writer);
    json_decref(command);
    free(json);
}

/* It is not passed to the owner like the other requests, because a relayed request lacks the kind of its caller. */
void api_device_command(struct call *c)
{
    if (audit_author().from)
        reply_error(c, 403, "FORBIDDEN",
                    "the cloud's ctl is no writer; publish the command over a link that writers names");
    else
        send_command(c);
}

/* Tools show a fingerprint with colons or spaces, and in either letter case. */
void api_device_trust(struct call *c)
{
    const char *given = call_string(c, "fingerprint", "");
    char        digits[FINGERPRINT_DIGITS + 1] = "";
    size_t      len = 0;
    bool        is_valid = true;

    for (const char *p = given; *p && is_valid; p++) {
        is_valid = *p == ':' || *p == ' ' || (isxdigit((unsigned char)*p) && len < FINGERPRINT_DIGITS);
        if (is_valid && isxdigit((unsigned char)*p))
            digits[len++] = (char)tolower((unsigned char)*p);
    }
    if (!is_valid || (*given && len != FINGERPRINT_DIGITS))
        reply_error(c, 400, "BAD_REQUEST", "fingerprint must be a SHA-256 digest: 64 hexadecimal digits");
    else
        answer_query(c, (struct device_query){ .kind = QUERY_TRUST, .text = digits });
}
