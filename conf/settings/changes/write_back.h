#pragma once
/*
 * write_back.h - recognizes settings that were read as text and are now sent back.
 *
 * Shown settings include their defaults, and storing a default can change behaviour: a zone, for example, would stop following
 * the global value. A section counts as written back if it has every key that is shown, defaults included. Only its edited values
 * are a change. Any other text is taken literally, so that a default can still be stored on purpose.
 *
 * Ownership  the result lies in the arena of `h`, and shares values with the arguments.
 * Threads    main.
 */
#include "conf/settings/hocon/hocon.h"

struct conf;

/* The request, with each unedited value as `stored` (cluster.hocon) has it, or without it. */
struct conf_value *conf_without_written_back(struct hocon *h, struct conf_value *request, struct conf_value *stored,
                                             const struct conf *running);
