#pragma once
/* log_load.h - a group's log as the database has it, all of it checked. Part of log_store. */
#include "storage/log/log.h"

struct crypt;
struct db;

/* crypt NULL: a sealed entry cannot be read, ST_DENIED. */
MUST_USE enum status log_load_group(struct db *db, struct crypt *crypt, uint16_t group, struct log_image *out);
