#pragma once
/*
 * data_error.h - the message for a failed backup, restore, export or import: its path, its cause, and what to do.
 *
 * Threads    any.
 */
#include "broker/lib/base/buffer.h"
#include "broker/lib/base/status.h"

enum data_operation { DATA_BACKUP, DATA_RESTORE, DATA_EXPORT, DATA_IMPORT };

/* Appends the message, without a full stop or a line end. `logged` is the operation's last warning or error (log_recall.h), or
 * empty. */
void data_error_describe(enum data_operation operation, const char *path, enum status st, const char *logged,
                         struct buffer *out);
