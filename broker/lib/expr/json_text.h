#pragma once
/*
 * json_text.h - JSON that other programs wrote, read into jansson values.
 *
 * jansson refuses some valid JSON. This reader takes it:
 *
 *      \u0000 in a string              kept; use json_string_length(), not strlen()
 *      \u0000 in a key                 becomes U+FFFD, and so does half a surrogate pair anywhere
 *      a number beyond 64 bits         becomes a string with the digits of the number
 *
 * Threads    any.
 */
#include <jansson.h>

#include "broker/lib/base/status.h"
#include "broker/lib/base/view.h"

/* A flag beside jansson's: json_text_write() writes the numbers beyond 64 bits as numbers again. Until then each is a
 * string that starts with a NUL. For documents that are only passed on. */
#define JSON_TEXT_KEEP_NUMBERS ((size_t)1 << 20)

/* `flags` are those of json_loadb(). NULL: the text is not JSON, and *error, unless NULL, says why. */
MUST_USE json_t *json_text_read(struct view text, size_t flags, json_error_t *error);
/* As json_dumps(); the caller frees the result. */
MUST_USE char *json_text_write(const json_t *value, size_t flags);
/* Replaces the file, as file_replace() does, with the value in lines. */
MUST_USE enum status json_text_save(const char *path, const json_t *value);

/* The bytes of a string. Empty, with p == NULL, for any other value and for NULL. */
static inline struct view json_string_view(const json_t *value)
{
    return (struct view){ json_string_value(value), json_string_length(value) };
}

/* The string that an object has under `key`; "" if it has none, or is no object. */
static inline const char *json_text_at(const json_t *object, const char *key)
{
    const char *text = json_string_value(json_object_get(object, key));

    return text ? text : "";
}

/* The same with its length, for a string that may contain NUL. */
static inline struct view json_view_at(const json_t *object, const char *key)
{
    return (struct view){ json_text_at(object, key), json_string_length(json_object_get(object, key)) };
}

/* The integer that an object has under `key`; 0 if it has none, or is no object. */
static inline json_int_t json_integer_at(const json_t *object, const char *key)
{
    return json_integer_value(json_object_get(object, key));
}

static inline uint64_t json_unsigned_at(const json_t *object, const char *key)
{
    return (uint64_t)json_integer_at(object, key);
}

/* A string of bytes that a client chose. Never NULL: what is not UTF-8 becomes "". */
json_t *json_text(struct view v);
