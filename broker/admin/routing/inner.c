/* inner.c - requests that this process makes to its own API: for `mainspring ctl`, and the Pushgateway. */
#include <stdlib.h>

#include "broker/admin/api/api.h"

static void make_request(struct http_request *q, const char *method, const char *path, const json_t *body)
{
    char *text = body ? json_text_write(body, JSON_COMPACT) : NULL;

    buffer_init(&q->_bytes);
    buffer_printf(&q->_bytes, "%s /api/v5%s HTTP/1.1\r\n\r\n%s", method, path, text ? text : "");
    free(text);
    q->local = true;
    q->inner = true;
}

/* The views point into bytes that stay. False: no path. */
static bool parse(struct http_request *q)
{
    struct view bytes = buffer_view(&q->_bytes);
    size_t      head_len = http_head_end(bytes);

    q->body = view_skip(bytes, head_len);
    return http_head_parse((struct view){ bytes.p, head_len }, &q->head) == 0;
}

static void add_silent_nodes(struct view headers, json_t *names)
{
    static const char mark[] = "X-Missing-Nodes:";
    const char       *found = headers.len > 0 ? memmem(headers.p, headers.len, mark, strlen(mark)) : NULL;

    for (const char *p = found ? found + strlen(mark) : ""; *p == ' '; p += strcspn(p, ",\r") + 1)
        (void)json_array_append_new(names, json_stringn(p + 1, strcspn(p + 1, ",\r")));
}

/* A relayed request is answered from what this node has. */
int admin_command_request(struct admin *a, const struct command_request *asked, struct buffer *answer)
{
    struct http_request  q = { .command = asked->words, .relayed = asked->here, .relayed_for = "ctl" };
    struct http_response r = { .status = 200 };

    make_request(&q, asked->method, asked->path, asked->body);
    buffer_init(&r.headers);
    buffer_init(&r.body);
    if (parse(&q))
        route_answer(a, &q, &r);
    else
        r.status = 400;
    buffer_append_view(answer, buffer_view(&r.body));
    if (asked->silent)
        add_silent_nodes(buffer_view(&r.headers), asked->silent);
    buffer_fini(&r.headers);
    buffer_fini(&r.body);
    buffer_fini(&q._bytes);
    return r.status;
}

int admin_request(struct admin *a, const char *method, const char *path, const json_t *body, struct buffer *answer)
{
    return admin_command_request(a, &(struct command_request){ .method = method, .path = path, .body = body }, answer);
}
