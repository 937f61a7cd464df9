#pragma once
/*
 * blob_backup.h - copies the folder of a backup (storage/log/backup.h) to Blob Storage and back.
 *
 *      azblob://CONNECTOR/CONTAINER/PATH
 *
 * CONNECTOR is an azure_blob_storage or azure_data_lake connector of the configuration. Each file becomes the blob
 * PATH/FILE. The manifest goes last, so a backup without one is incomplete. No blob is ever replaced.
 *
 * Threads    any that may wait.
 * Failure    `why` names the cause. Blobs and files that were written stay.
 */
#include "broker/lib/base/buffer.h"

#define BLOB_BACKUP_SCHEME "azblob://"

struct conf;

MUST_USE bool blob_backup_upload(struct conf *conf, const char *folder, const char *url, const atomic_bool *stopping,
                                 struct buffer *why);
/* Creates `folder`. The files are not verified: restoring does that. */
MUST_USE bool blob_backup_download(struct conf *conf, const char *url, const char *folder, struct buffer *why);
