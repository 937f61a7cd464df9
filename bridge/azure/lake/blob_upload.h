#pragma once
/*
 * blob_upload.h - a byte sink that creates one blob, in one step and only if the name is free.
 *
 * A blob of at most one block is a single Put Blob. A larger one is staged block by block, invisibly, and appears with
 * Put Block List. The service discards blocks that are never committed.
 *
 * Ownership  embedded; blob_upload_fini(). The client and the address outlive it.
 * Threads    the client's.
 */
#include "bridge/azure/lake/blob_client.h"
#include "bridge/azure/lake/file_format.h"

struct blob_upload {
    struct byte_sink    sink;
    enum blob_result    result;    /* of the last request */
    char                error[200];
    uint64_t            retry_after_ms;
    struct blob_client *_client;
    struct blob_address _address;
    size_t              _block_bytes;
    struct buffer       _block, _block_list;
    uint64_t            _nonce;
    uint64_t            _block_count;
};

void blob_upload_init(struct blob_upload *u, struct blob_client *client, struct blob_address address,
                      size_t block_bytes);
/* Also returns an earlier failure of the sink. */
MUST_USE enum blob_result blob_upload_commit(struct blob_upload *u, struct blob_properties properties);
void                      blob_upload_fini(struct blob_upload *u);
