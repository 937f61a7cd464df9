#pragma once
/*
 * decode.h - turns a Variant into the value of a tag.
 *
 * Threads    the owner of the decoder.
 */
#include "bridge/devices/opcua/codec/variant.h"

struct opcua_decoder {
    const struct opcua_types *types;
    struct buffer             json; /* of the last value; the owner frees it */
    /* After a failure: the encoding of a structure that `types` lacks, or null. It borrows from the Variant. */
    struct opcua_node_id      unknown_encoding;
};

/* NULL, or the reason why the reading is bad. `declared` is the data type of the node, or NULL. The value borrows from the
 * Variant or the decoder. */
MUST_USE const char *opcua_decode(struct opcua_decoder *d, const struct opcua_type *declared,
                                  const struct opcua_variant *v, struct tag_value *out);

/* Of what opcua_decode() gives for a node with this data type and ValueRank. */
enum tag_type opcua_decoded_type(const struct opcua_type *type, int32_t rank);

/* Appends each number of the Variant as a double. False: it holds something else. */
MUST_USE bool opcua_decode_samples(const struct opcua_variant *v, struct buffer *doubles);
