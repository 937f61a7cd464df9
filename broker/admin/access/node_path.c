/* node_path.c - see node_path.h. */
#include "broker/admin/access/node_path.h"

#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <unistd.h>

#include "broker/admin/access/private_tmp.h"
#include "broker/lib/base/file.h"
#include "broker/lib/base/text_file.h"

static bool is_private_to_node(const char *path)
{
    struct text_file mounts;
    struct buffer    text = { 0 };
    struct view      line;
    bool             is_private;

    if (text_file_open_any(&mounts, "/proc/self/mountinfo") == ST_OK) {
        while (text_file_next_line(&mounts, &line))
            buffer_printf(&text, "%.*s\n", VIEW_ARG(line));
    }
    is_private = path_is_in_private_tmp(path, buffer_view(&text));
    text_file_close(&mounts);
    buffer_fini(&text);
    return is_private;
}

bool node_path_is_usable(const char *path, bool to_create, struct buffer *why)
{
    char        folder[PATH_MAX];
    const char *slash = strrchr(path, '/');
    const char *checked = path;

    if (is_private_to_node(path)) {
        buffer_printf(why, "systemd gives the node a /tmp of its own, which you cannot see and which is deleted when "
                           "the node stops. " CTL_PATH_ADVICE ", such as /var/lib/mainspring.");
        return false;
    }
    if (to_create && slash) {
        (void)snprintf(folder, sizeof(folder), "%.*s", (int)(slash - path) + 1, path);
        checked = folder;
    }
    if (access(checked, to_create ? W_OK | X_OK : R_OK) == 0 || errno == ENOENT)
        return true;
    buffer_printf(why, "the node's user (ID %u) cannot %s %s: %s. " CTL_PATH_ADVICE ".", (unsigned)geteuid(),
                  to_create ? "write in" : "read", checked, strerror(errno));
    return false;
}

bool node_path_can_append(const char *path, struct buffer *why)
{
    bool is_new = !file_exists(path);
    char folder[FILE_PATH_MAX];

    if (path[0] != '/') {
        buffer_printf(why, "the path must be absolute.");
        return false;
    }
    if (!node_path_is_usable(path, is_new, why))
        return false;
    file_parent(path, folder);
    if (file_exists(file_join(path, ".").text))
        errno = EISDIR;
    else if (access(is_new ? folder : path, W_OK) == 0)
        return true;
    buffer_printf(why, "the node cannot write %s: %s. " CTL_PATH_ADVICE ".", path, strerror(errno));
    return false;
}
