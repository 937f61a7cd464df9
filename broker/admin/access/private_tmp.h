#pragma once
/* private_tmp.h - finds paths that only this process sees, because systemd has given it a /tmp of its own. Threads: any. */
#include "broker/lib/base/view.h"

/* `mounts` is the text of /proc/self/mountinfo. */
bool path_is_in_private_tmp(const char *path, struct view mounts);
