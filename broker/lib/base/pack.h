#pragma once
/*
 * pack.h - texts that lie behind one another in one allocation, with the struct that names them.
 *
 *      char *end = thing->text;                     there is room for all of them
 *      thing->name = pack_view(&end, name);
 *      thing->address = pack_view(&end, address);
 *
 * Threads    one.
 */
#include "broker/lib/base/view.h"

/* Copies v to *at, which is behind the copy then. */
static inline struct view pack_view(char **at, struct view v)
{
    struct view kept = { *at, v.len };

    if (v.len)
        memcpy(*at, v.p, v.len);
    *at += v.len;
    return kept;
}
