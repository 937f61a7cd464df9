#pragma once
/*
 * rule_lines.h - changes of one rule or action, without reading all settings again. Private to conf/.
 *
 * Both come in thousands and change one at a time. The node therefore writes each as one line at the end of cluster.hocon.
 * A change removes at most one such line and appends at most one, and the next snapshot is made from the previous one and that line.
 * Any other difference, and any entry that causes a message, is left to the loading of all files.
 */
#include "conf/settings/conf.h"

/* Appends the whole text of cluster.hocon. New values go into the arena. */
void conf_rule_lines_write(struct conf_arena *a, struct conf_value *settings, struct buffer *out);

/* Appends `text` with the entry at `place` replaced; `entry` NULL removes it. False: the node has not written this text. */
MUST_USE bool conf_rule_lines_edit(struct view text, const struct view place[static 3], const struct conf_value *entry,
                                   struct buffer *out);

/* The snapshot for `after` as the text of the file at `path`, given that `conf` was loaded with `before`. NULL: all files must be loaded. */
struct conf *conf_rule_lines_follow(struct conf *conf, const struct conf_source *src, const char *path,
                                    struct view before, struct view after);
