#pragma once
/*
 * data_dir.h - the folder that a node has to itself, and the small files in it that others read: pid, listeners, dashboard, rest_v4.
 *
 * Threads    main; data_dir_remove(): any.
 */
#include "broker/lib/base/buffer.h"

/* There already is as good. False: logged. */
MUST_USE bool data_dir_make(const char *dir);
/* False: it, or its store, belongs to another user; logged. */
MUST_USE bool data_dir_is_writable(const char *dir);
/* After root has written into the folder of another user: that user gets what belongs to root. False: logged. */
MUST_USE bool data_dir_keep_owner(const char *dir);
/* One broker per data folder: a descriptor, and the lock goes with it, however the process ends. -1: another one has it; logged. */
MUST_USE int data_dir_lock(const char *dir);
/* The whole file at once, or the one before stays. False: logged. */
MUST_USE bool data_dir_write(const char *dir, const char *name, const struct buffer *text);
void          data_dir_remove(const char *dir, const char *name);
