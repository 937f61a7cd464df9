#pragma once
/*
 * message.h - the body of a CONTROL frame, and access to its JSON, which the other side may have chosen.
 *
 *   length4 | a JSON object with a "type" | data
 *
 *   from the cloud     time { unix_ms }
 *                      desired { labels, variables, grants, authorities, renew, bundle_secret?, update?, layers?,
 *                                origin?, reverts?, keeps?, predecessor?, takes_refusals?,
 *                                finishes? }                                        cloud/offers.h
 *                      part { sha256, offset, zstd? } | bytes                       part.h
 *                      command { id, words, user }
 *                      log_stored
 *   from a gateway     health, progress, refusals                                   cloud/site_health.h
 *                      log { lines: [{ time_ms, level, text }] }
 *                      fetch { sha256, offset, zstd? }
 *                      output { id, exit_code } | text
 *   on a connection    request | a certificate request in DER
 *   of its own         issued { generation, proof, authorities, signing_keys, up, down, layers?,
 *                               has_predecessor?, guards?, gets_guards? } | the certificate in PEM
 *                      refused { reason }
 *
 * Unknown types and fields are ignored.
 *
 * Threads    any.
 */
#include <jansson.h>

#include "broker/lib/base/buffer.h"
#include "broker/lib/expr/json_text.h"

enum {
    FLEET_MESSAGE_MAX = 256 * KIB,
    FLEET_REASON_SIZE = 400,
    FLEET_HASH_SIZE = 65, /* SHA-256 in hexadecimal, with its NUL */
};

struct fleet_message {
    json_t     *head;
    const char *type;
    struct view data;
};

/* Takes over `head`. */
void fleet_message_put(struct buffer *out, json_t *head, struct view data);
/* The caller owns out->head. */
MUST_USE bool fleet_message_get(struct view bytes, struct fleet_message *out);
static inline bool fleet_message_is(const struct fleet_message *m, const char *type) { return strcmp(m->type, type) == 0; }
/* The same in a whole frame. */
void fleet_frame_put(struct buffer *out, json_t *head, struct view data);

/* 0 where the field is absent, of another type, or negative. */
uint64_t fleet_number(const json_t *object, const char *key);
static inline bool fleet_text_is(const json_t *object, const char *key, const char *text)
{
    return strcmp(json_text_at(object, key), text) == 0;
}
void fleet_set_text(json_t *object, const char *key, const char *text);
void fleet_set_number(json_t *object, const char *key, uint64_t n);
static inline bool fleet_flag(const json_t *object, const char *key) { return json_is_true(json_object_get(object, key)); }
/* "" where the item is no string. */
const char *fleet_item(const json_t *list, size_t index);
bool fleet_list_has(const json_t *list, const char *text);
/* A string of at most `max` bytes of the text. What is not UTF-8 becomes '?'. */
json_t *fleet_string(struct view text, size_t max);
json_t *fleet_base64(struct view bytes);
/* NULL: the bytes are no JSON object. */
json_t *fleet_parse(struct view bytes);
void    fleet_print(struct buffer *out, const json_t *value);

/* Appends the text with each ${site} replaced. */
void fleet_put_for_site(struct buffer *out, struct view text, const char *site);
/* Writes the reason, and returns false. */
bool fleet_fail(char reason[static FLEET_REASON_SIZE], const char *format, ...) PRINTF_LIKE(2, 3);
