/* blob_upload.c - see blob_upload.h. */
#include "bridge/azure/lake/blob_upload.h"

#include <stdio.h>

#include "broker/lib/base/base64.h"
#include "broker/lib/base/random.h"

static void perform(struct blob_upload *u, struct blob_request *r)
{
    r->address = u->_address;
    u->result = blob_request_perform(u->_client, r);
    u->sink.failed = u->result != BLOB_OK;
    u->retry_after_ms = r->http.retry_after_ms;
    (void)snprintf(u->error, sizeof(u->error), "%s", r->error);
    blob_request_fini(r);
}

/* Block IDs are unique to the upload, so a former leader that still uploads cannot replace one of its blocks. */
static void stage_block(struct blob_upload *u)
{
    const uint64_t      id[] = { u->_nonce, u->_block_count++ };
    struct buffer       id_text = { 0 };
    struct blob_request r = { .operation = BLOB_PUT_BLOCK, .body = buffer_view(&u->_block) };

    base64_write((struct view){ (const char *)id, sizeof(id) }, &id_text);
    buffer_append(&id_text, "", 1);
    r.block_id = buffer_view(&id_text).p;
    perform(u, &r);
    if (buffer_len(&u->_block_list) == 0)
        buffer_printf(&u->_block_list, "<?xml version=\"1.0\" encoding=\"utf-8\"?><BlockList>");
    buffer_printf(&u->_block_list, "<Latest>%s</Latest>", r.block_id);
    buffer_clear(&u->_block);
    buffer_fini(&id_text);
}

/* A blob has at most 50,000 blocks, so their size doubles after every 4,096. */
static size_t block_limit(const struct blob_upload *u)
{
    return (size_t)min_u64((uint64_t)u->_block_bytes << min_u64(u->_block_count / 4096, 12), 1024 * MIB);
}

static void write_bytes(struct byte_sink *sink, struct view bytes)
{
    struct blob_upload *u = CONTAINER_OF(sink, struct blob_upload, sink);

    while (bytes.len > 0 && !sink->failed) {
        size_t taken = min_size(bytes.len, block_limit(u) - buffer_len(&u->_block));

        buffer_append(&u->_block, bytes.p, taken);
        bytes = view_skip(bytes, taken);
        if (bytes.len > 0)
            stage_block(u);
    }
}

void blob_upload_init(struct blob_upload *u, struct blob_client *client, struct blob_address address,
                      size_t block_bytes)
{
    assert(block_bytes > 0);
    *u = (struct blob_upload){ .sink.write = write_bytes,
                               .result = BLOB_OK,
                               ._client = client,
                               ._address = address,
                               ._block_bytes = block_bytes,
                               ._nonce = random_u64() };
}

enum blob_result blob_upload_commit(struct blob_upload *u, struct blob_properties properties)
{
    struct blob_request r = { .operation = BLOB_PUT, .body = buffer_view(&u->_block), .properties = &properties };

    properties.only_if_absent = true;
    if (u->_block_count > 0 && !u->sink.failed) {
        stage_block(u);
        buffer_printf(&u->_block_list, "</BlockList>");
        r.operation = BLOB_PUT_BLOCK_LIST;
        r.body = buffer_view(&u->_block_list);
    }
    if (!u->sink.failed)
        perform(u, &r);
    return u->result;
}

void blob_upload_fini(struct blob_upload *u)
{
    buffer_fini(&u->_block);
    buffer_fini(&u->_block_list);
}
