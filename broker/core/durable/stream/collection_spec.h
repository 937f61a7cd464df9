#pragma once
/*
 * collection_spec.h - the fields that collection_from_json() accepts, and their defaults in a profile.
 *
 * Threads    any.
 */
#include "broker/core/durable/stream/collection.h"

/* As collection_from_json(), or collection_revised() if there is an `old` one. In the legacy profile, missing fields get EMQX's defaults. */
MUST_USE struct collection *collection_from_request(const struct conf *conf, enum collection_kind kind,
                                                    const struct collection *old, const json_t *fields,
                                                    struct buffer *why);
/* The fields for a row or an export. Unlike those of releases up to 0.7.0, they show that a retention of seven days was asked for. */
json_t *collection_to_stored_json(const struct collection *c);
/* As collection_from_json() for those. If `keeps_all`, a queue or a last-value stream has seven days only if they were asked for. */
MUST_USE struct collection *collection_from_stored_json(enum collection_kind kind, const json_t *fields, bool keeps_all,
                                                        struct buffer *why);

/* ---- declarations.c ---- */

/* An entry of streams.declared or mq.declared. */
struct declaration {
    const struct conf       *conf;
    enum collection_kind     kind;
    const char              *section, *name;
    const struct conf_value *fields;
};

void declarations_each(const struct conf *conf, void (*fn)(void *arg, const struct declaration *d), void *arg);
/* Adds a CONF_INVALID for each entry that cannot be used. */
void declarations_find_invalid(const struct conf *conf, struct conf_report *report);
/* As collection_from_request(). Without `old`, the result for PARTS_STREAM only shows that the entry is valid. */
MUST_USE struct collection *collection_from_declaration(const struct declaration *d, const struct collection *old,
                                                        struct buffer *why);
bool                        collection_is_declared(const struct conf *conf, const struct collection *c);
