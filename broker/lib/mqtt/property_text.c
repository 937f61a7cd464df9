/* property_text.c - see property_text.h. */
#include "broker/lib/mqtt/property_text.h"

#include <ctype.h>
#include <stdlib.h>

#include "broker/lib/mqtt/packet.h"
#include "broker/lib/mqtt/utf8.h"

static int folded(char c)
{
    return c == '_' || c == '-' ? ' ' : tolower((unsigned char)c);
}

enum property_id property_by_name(struct view name)
{
    for (unsigned id = 1; id <= PROP_MAX; id++) {
        const char *known = property_table[id].name;
        size_t      i = 0;

        while (known && i < name.len && known[i] && folded(known[i]) == folded(name.p[i]))
            i++;
        if (known && i == name.len && !known[i])
            return (enum property_id)id;
    }
    return (enum property_id)0;
}

static bool put_number(struct buffer *b, enum property_id id, const char *text)
{
    const struct property_info *info = &property_table[id];
    char                       *end;
    unsigned long long          n = strtoull(text, &end, 10);
    uint32_t                    most = info->type == PROP_BYTE     ? UINT8_MAX
                                       : info->type == PROP_U16    ? UINT16_MAX
                                       : info->type == PROP_VARINT ? PACKET_REMAINING_MAX
                                                                   : UINT32_MAX;

    if (!isdigit((unsigned char)*text) || *end || n < info->min || n > (info->max ? info->max : most))
        return false;
    if (info->type == PROP_BYTE)
        props_put_u8(b, id, (uint8_t)n);
    else if (info->type == PROP_U16)
        props_put_u16(b, id, (uint16_t)n);
    else if (info->type == PROP_VARINT)
        props_put_varint(b, id, (uint32_t)n);
    else
        props_put_u32(b, id, (uint32_t)n);
    return true;
}

bool props_put_text(struct buffer *b, enum property_id id, const char *text)
{
    enum property_type type = property_table[id].type;

    if (type == PROP_NONE || type == PROP_PAIR)
        return false;
    if (type != PROP_STRING && type != PROP_BINARY)
        return put_number(b, id, text);
    if (strlen(text) > UINT16_MAX || (type == PROP_STRING && !utf8_valid(view_of(text), false)))
        return false;
    props_put_view(b, id, view_of(text));
    return true;
}
