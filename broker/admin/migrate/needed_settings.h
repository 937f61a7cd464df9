#pragma once
/*
 * needed_settings.h - the settings with which an installation of EMQX or NanoMQ works as it did there.
 *
 * Each removes an obstacle (obstacles.h), and is chosen only if the user has named that obstacle.
 *
 * Threads    main, without a node.
 */
#include "broker/lib/base/arena.h"
#include "broker/lib/base/buffer.h"
#include "conf/settings/conf.h"

constexpr size_t NEEDED_SETTINGS_MAX = 64;

struct needed_setting {
    const char *key, *value, *reason;
    const char *opens, *obstacle;
    const char *variable; /* NULL: it follows from the key */
    bool        is_left_closed;
};

/* The caller sets the first three fields. */
struct needed_settings {
    struct arena             *arena; /* holds the texts */
    const struct conf_source *source;
    const char               *open;  /* the names of obstacles, with commas; NULL: all, for a report on EMQX's folder */
    struct needed_setting     items[NEEDED_SETTINGS_MAX];
    size_t                    count;
};

/* Adds to the list. False: the settings cannot be loaded. */
bool needed_settings_find(struct needed_settings *n);
/* Appends the chosen settings with their reasons, as HOCON or as variables. `closed` gets the others, and may be NULL. */
void needed_settings_print(const struct needed_settings *n, bool as_variables, struct buffer *out,
                           struct buffer *closed);
/* Appends the chosen settings to the file. False: it cannot be written, or they have no effect there, and it is as it was. */
MUST_USE bool needed_settings_write(const struct needed_settings *n, const char *path);
