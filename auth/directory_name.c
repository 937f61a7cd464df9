/* directory_name.c - see directory_name.h. */
#include "auth/directory_name.h"

#include "broker/lib/base/hash.h"

enum { END_OF_NAME = -1, HASHED_BYTES = 256 };

static struct view skip_spaces(struct view name)
{
    while (name.len > 0 && name.p[0] == ' ')
        name = view_skip(name, 1);
    return name;
}

static int take_folded_byte(struct view *rest)
{
    int c;

    if (rest->len == 0)
        return END_OF_NAME;
    c = (unsigned char)rest->p[0];
    if (c == ' ') {
        *rest = skip_spaces(*rest);
        return rest->len > 0 ? c : END_OF_NAME;
    }
    *rest = view_skip(*rest, 1);
    return c >= 'A' && c <= 'Z' ? c - 'A' + 'a' : c;
}

bool directory_names_match(struct view a, struct view b)
{
    a = skip_spaces(a);
    b = skip_spaces(b);
    while (a.len > 0 || b.len > 0) {
        if (take_folded_byte(&a) != take_folded_byte(&b))
            return false;
    }
    return true;
}

uint64_t directory_name_hash(struct view name)
{
    char   folded[HASHED_BYTES] = "";
    size_t len = 0;

    name = skip_spaces(name);
    for (int c; len < sizeof(folded) && (c = take_folded_byte(&name)) != END_OF_NAME;)
        folded[len++] = (char)c;
    return hash_view((struct view){ folded, len });
}
