/* upload.c - see upload.h. */
#include "broker/admin/api/upload.h"

#include <stdio.h>

/* A quoted value of a header: filename="x". */
static struct view quoted_value(struct view text, const char *name)
{
    const char *at = memmem(text.p, text.len, name, strlen(name));
    struct view rest;

    if (!at)
        return VIEW_NONE;
    rest = view_skip(text, (size_t)(at - text.p) + strlen(name));
    return (struct view){ rest.p, view_find(rest, '"') };
}

bool upload_find(const struct http_request *q, struct view *name, struct view *content)
{
    struct view type = http_header_get(&q->head, "content-type");
    const char *boundary = type.p ? memmem(type.p, type.len, "boundary=", 9) : NULL;
    struct view mark;
    size_t      head;
    const char *end;
    char        delimiter[80];    /* a boundary has at most 70 characters (RFC 2046) */

    if (!boundary)
        return false;
    mark = view_skip(type, (size_t)(boundary - type.p) + 9);
    if (mark.len > 1 && mark.p[0] == '"')
        mark = (struct view){ mark.p + 1, mark.len - 2 };
    head = http_head_end(q->body);
    *name = quoted_value((struct view){ q->body.p, head }, "filename=\"");
    if (head == 0 || mark.len == 0 || !name->p)
        return false;
    *content = view_skip(q->body, head);
    (void)snprintf(delimiter, sizeof(delimiter), "\r\n--%.*s", VIEW_ARG(mark));
    end = memmem(content->p, content->len, delimiter, strlen(delimiter));
    if (!end)
        return false;
    content->len = (size_t)(end - content->p);
    return true;
}
