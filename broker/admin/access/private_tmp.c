/* private_tmp.c - see private_tmp.h. */
#include "broker/admin/access/private_tmp.h"

static struct view take_until(struct view *rest, char separator)
{
    struct view part = { rest->p, view_find(*rest, separator) };

    *rest = view_skip(*rest, min_size(part.len + 1, rest->len));
    return part;
}

/* A line begins with two IDs, the device, the mounted folder and the mount point. The last mount above a path is the one that counts. */
bool path_is_in_private_tmp(const char *path, struct view mounts)
{
    static const char mark[] = "/systemd-private-";
    bool              is_private = false;

    while (mounts.len > 0) {
        struct view line = take_until(&mounts, '\n'), source, point;

        for (unsigned i = 0; i < 3; i++)
            (void)take_until(&line, ' ');
        source = take_until(&line, ' ');
        point = take_until(&line, ' ');
        if (point.len > 1 && view_starts_with(view_of(path), point) && (path[point.len] == '/' || !path[point.len]))
            is_private = memmem(source.p, source.len, mark, sizeof(mark) - 1) != NULL;
    }
    return is_private;
}
