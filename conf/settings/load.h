#pragma once
/* load.h - the parts of conf_load(), for a configuration that is only tried. Private to conf/. */
#include "conf/settings/conf.h"

/* conf_load() with that file for cluster.hocon (NULL: none), and `over` (may be NULL) laid over everything; *out must
 * not outlive it. */
MUST_USE enum status conf_load_trial(const struct conf_source *src, const char *cluster_file, struct conf_value *over,
                                     struct conf **out, struct conf_report *report);

/* The HOCON that sets one rule or action, with its keys from the root on, and where it stands. */
struct conf_entry_text {
    const char *type;    /* of an action; NULL: it is a rule */
    const char *name;
    struct view text;    /* empty: it is removed */
    const char *file;
    uint32_t    line;
};

/* A snapshot like `conf`, with that entry as the last of its kind. The two share their memory. NULL: all files must be loaded, to
 * report a problem of an entry or to free the memory of earlier changes. */
struct conf *conf_with_entry_text(struct conf *conf, const struct conf_source *src,
                                  const struct conf_entry_text *entry);

/* Where cluster.hocon is, which may depend on what the main file says; NULL when it is not there. To be freed. */
char *conf_find_cluster_file(const struct conf_source *src);
