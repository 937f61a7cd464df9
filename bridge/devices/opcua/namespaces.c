/*
 * namespaces.c - keeps a tag with an ns= address in its namespace when the server numbers its namespaces anew.
 *
 * The first time that a tag's node is found, a note under the tag's name records the URI behind its index. The note begins with a
 * hash of the endpoint and the address, so it does not apply once either has been edited.
 */
#include <inttypes.h>
#include <stdio.h>

#include "bridge/devices/opcua/session.h"
#include "broker/lib/base/fnv.h"

/* Index 0 is the standard's. Index 1 is the server's own, whose URI changes with its host name. */
constexpr uint16_t FIRST_REMEMBERED = 2;

struct note_head {
    char text[sizeof("0123456789abcdef ")];
};

static struct note_head head_of(const struct opcua_session *s, const struct tag *t)
{
    uint64_t         hash = fnv_add(FNV_BASIS, view_of(s->connection.settings->endpoint));
    struct note_head head;

    (void)snprintf(head.text, sizeof(head.text), "%016" PRIx64 " ",
                   fnv_add(fnv_add(hash, VIEW(" ")), view_of(t->address)));
    return head;
}

/* Empty: none is remembered. */
static struct view remembered_uri(const struct opcua_session *s, const struct tag *t)
{
    const char      *note = device_note(s->device, t->name);
    struct note_head head = head_of(s, t);

    return note && view_starts_with(view_of(note), view_of(head.text)) ? view_of(note + strlen(head.text)) : VIEW("");
}

const char *opcua_resolve_tag_address(const struct opcua_session *s, const struct tag *t, struct opcua_node_id *out)
{
    const char *problem = opcua_resolve_address(s, t->address, out);
    struct view uri = remembered_uri(s, t);

    if (problem || uri.len == 0 || view_eq(uri, opcua_namespace_uri(s, out->namespace_index)))
        return problem;
    for (size_t i = 1; i < min_size(s->namespaces.arrayLength, UINT16_MAX); i++) {
        out->namespace_index = (uint16_t)i;
        if (view_eq(uri, opcua_namespace_uri(s, out->namespace_index)))
            return nullptr;
    }
    opcua_node_id_free(out);
    return "namespace_gone";
}

void opcua_remember_namespace(struct opcua_session *s, const struct tag *t, bool is_found)
{
    struct buffer        storage = { 0 }, note = { 0 };
    struct opcua_node_id id;
    struct view          written_uri, uri = VIEW("");

    if (remembered_uri(s, t).len > 0)
        return;
    if (is_found && !opcua_address_parse(view_of(t->address), &storage, &id, &written_uri) && written_uri.len == 0 &&
        id.namespace_index >= FIRST_REMEMBERED)
        uri = opcua_namespace_uri(s, id.namespace_index);
    buffer_printf(&note, "%s%.*s%c", head_of(s, t).text, VIEW_ARG(uri), '\0');
    device_set_note(s->device, t->name, uri.len > 0 ? buffer_view(&note).p : nullptr);
    buffer_fini(&storage);
    buffer_fini(&note);
}

void opcua_forget_namespaces(struct opcua_session *s)
{
    if (!device_has_notes(s->device))
        return;
    device_clear_notes(s->device);
    (void)device_commit(s->device);
    opcua_give_up(s, "the namespaces of the tags are looked up again", nullptr);
}
