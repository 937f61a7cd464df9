#pragma once
/* sql_action.h - checks of the statement of an SQL action. Threads: any. */
#include "broker/lib/base/buffer.h"

enum sql_dialect { DIALECT_POSTGRESQL, DIALECT_MYSQL };

/* False, with `why`: there are more than `most` placeholders, or one cannot become a parameter because it stands in a
 * comment or is part of a quoted text. */
MUST_USE bool sql_action_validate(const char *sql, enum sql_dialect dialect, size_t most, struct buffer *why);
