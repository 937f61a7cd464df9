/*
 * schema_proto_text.c - the text of a .proto file, proto2 and proto3, to definitions.
 *
 *   syntax, package, message, enum, oneof, map, optional, required, repeated, packed, reserved, extensions
 *
 * Options are read over, but for packed; services, too. What would need other files or changes the meaning of bytes in a way
 * that is not known here is refused: import, extend, group.
 */
#include <ctype.h>
#include <errno.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include "bridge/sql/schema/schema_proto_parts.h"

#define PROTO_DEPTH   32
#define PROTO_NUMBERS ((1u << 29) - 1)

enum word_type { WORD_END, WORD_NAME, WORD_NUMBER, WORD_STRING, WORD_SYMBOL };

struct reader {
    struct proto_file *file;
    struct view        rest;
    struct view        word;      /* looked at; of a STRING what is between the quotes */
    enum word_type     type;
    unsigned           line, depth;
    struct proto_definition **end;
    bool               failed;
    char              *error;
    size_t             error_size;
};

static bool PRINTF_LIKE(2, 3) refuse(struct reader *r, const char *fmt, ...)
{
    va_list args;
    int     n;

    if (r->failed)
        return false;
    r->failed = true;
    n = snprintf(r->error, r->error_size, "line %u: ", r->line);
    va_start(args, fmt);
    (void)vsnprintf(r->error + n, r->error_size - min_size((size_t)n, r->error_size), fmt, args);
    va_end(args);
    r->type = WORD_END;
    r->word = VIEW("");
    return false;
}

/* ---- words ---- */

static void skip(struct reader *r, size_t n)
{
    for (size_t i = 0; i < n; i++)
        r->line += r->rest.p[i] == '\n';
    r->rest = view_skip(r->rest, n);
}

static void skip_blanks(struct reader *r)
{
    while (r->rest.len > 0) {
        if (isspace((unsigned char)r->rest.p[0])) {
            skip(r, 1);
        } else if (view_starts_with(r->rest, VIEW("//"))) {
            skip(r, view_find(r->rest, '\n'));
        } else if (view_starts_with(r->rest, VIEW("/*"))) {
            const char *close = memmem(r->rest.p + 2, r->rest.len - 2, "*/", 2);

            skip(r, close ? (size_t)(close - r->rest.p) + 2 : r->rest.len);
        } else {
            return;
        }
    }
}

static bool is_word(char c)
{
    return isalnum((unsigned char)c) || c == '_' || c == '.';
}

static void read_quoted(struct reader *r)
{
    size_t len = view_find(view_skip(r->rest, 1), r->rest.p[0]);

    if (len + 1 >= r->rest.len) {
        (void)refuse(r, "a text without end");
        return;
    }
    r->type = WORD_STRING;
    r->word = (struct view){ r->rest.p + 1, len };
    skip(r, len + 2);
}

static void advance(struct reader *r)
{
    size_t len = 0;

    if (r->failed)
        return;
    skip_blanks(r);
    if (r->rest.len == 0) {
        r->type = WORD_END;
        r->word = VIEW("");
        return;
    }
    if (r->rest.p[0] == '"' || r->rest.p[0] == '\'') {
        read_quoted(r);
        return;
    }
    while (len < r->rest.len && is_word(r->rest.p[len]))
        len++;
    r->type = len == 0 ? WORD_SYMBOL : isdigit((unsigned char)r->rest.p[0]) ? WORD_NUMBER : WORD_NAME;
    r->word = (struct view){ r->rest.p, max_size(len, 1) };
    skip(r, r->word.len);
}

static bool is(const struct reader *r, const char *word)
{
    return r->type != WORD_STRING && r->type != WORD_END && view_eq_str(r->word, word);
}

static bool accept(struct reader *r, const char *word)
{
    if (!is(r, word))
        return false;
    advance(r);
    return true;
}

static bool expect(struct reader *r, const char *word)
{
    return accept(r, word) || refuse(r, "expected %s, found \"%.*s\"", word, (int)min_size(r->word.len, 40), r->word.p);
}

static bool expect_name(struct reader *r, struct view *out)
{
    if (r->type != WORD_NAME)
        return refuse(r, "expected a name, found \"%.*s\"", (int)min_size(r->word.len, 40), r->word.p);
    *out = r->word;
    advance(r);
    return true;
}

static bool expect_number(struct reader *r, int64_t *out)
{
    bool negative = accept(r, "-");
    char text[32];
    char *end;

    (void)snprintf(text, sizeof(text), "%.*s", (int)min_size(r->word.len, sizeof(text) - 1), r->word.p);
    errno = 0;
    *out = strtoll(text, &end, 0);
    if (r->type != WORD_NUMBER || *end || errno)
        return refuse(r, "expected a number, found \"%s\"", text);
    *out = negative ? -*out : *out;
    advance(r);
    return true;
}

/* Up to the semicolon, or over the braces. */
static bool pass_over(struct reader *r)
{
    unsigned open = 0;

    for (; r->type != WORD_END; advance(r)) {
        open += is(r, "{");
        if (is(r, "}") && --open == 0) {
            advance(r);
            return true;
        }
        if (is(r, ";") && open == 0) {
            advance(r);
            return true;
        }
        if (open == UINT32_MAX)
            break;
    }
    return refuse(r, "a statement without end");
}

/* ---- definitions ---- */

static void *keep(struct reader *r, size_t size)
{
    return memset(arena_alloc(&r->file->arena, size), 0, size);
}

static struct view joined(struct reader *r, struct view scope, struct view name)
{
    if (scope.len == 0)
        return name;
    return arena_printf(&r->file->arena, "%.*s.%.*s", VIEW_ARG(scope), VIEW_ARG(name));
}

static struct proto_definition *define(struct reader *r, struct view name, bool is_enum)
{
    struct proto_definition *d = keep(r, sizeof(*d));

    d->name = name;
    d->is_enum = is_enum;
    *r->end = d;
    r->end = &d->next;
    if (!is_enum && !r->file->first)
        r->file->first = d;
    return d;
}

static bool read_enum(struct reader *r, struct view scope)
{
    struct view              name = VIEW("");
    struct proto_definition *d;
    struct proto_constant  **end;
    int64_t                  number;

    if (!expect_name(r, &name))
        return false;
    d = define(r, joined(r, scope, name), true);
    end = &d->constants;
    if (!expect(r, "{"))
        return false;
    while (!accept(r, "}")) {
        if (accept(r, ";"))
            continue;
        if (is(r, "option") || is(r, "reserved")) {
            if (!pass_over(r))
                return false;
            continue;
        }
        if (!expect_name(r, &name) || !expect(r, "=") || !expect_number(r, &number) || !pass_over(r))
            return false;
        *end = keep(r, sizeof(**end));
        **end = (struct proto_constant){ .name = name, .number = (int32_t)number };
        end = &(*end)->next;
    }
    return true;
}

/* ---- fields ---- */

static enum proto_type type_of_name(struct view name)
{
    static const char *const names[] = {
        [PROTO_DOUBLE] = "double",   [PROTO_FLOAT] = "float",       [PROTO_INT32] = "int32",
        [PROTO_INT64] = "int64",     [PROTO_UINT32] = "uint32",     [PROTO_UINT64] = "uint64",
        [PROTO_SINT32] = "sint32",   [PROTO_SINT64] = "sint64",     [PROTO_FIXED32] = "fixed32",
        [PROTO_FIXED64] = "fixed64", [PROTO_SFIXED32] = "sfixed32", [PROTO_SFIXED64] = "sfixed64",
        [PROTO_BOOL] = "bool",       [PROTO_STRING] = "string",     [PROTO_BYTES] = "bytes",
    };

    for (size_t i = 0; i < ARRAY_LEN(names); i++)
        if (view_eq_str(name, names[i]))
            return (enum proto_type)i;
    return PROTO_NAMED;
}

static bool can_be_packed(enum proto_type type)
{
    return type != PROTO_STRING && type != PROTO_BYTES && type != PROTO_MESSAGE;
}

/* [packed = true, ...]; and the semicolon. */
static bool read_options(struct reader *r, struct proto_field *f)
{
    while (r->type != WORD_END && !is(r, ";")) {
        if (accept(r, "packed") && accept(r, "="))
            f->packed = is(r, "true");
        advance(r);
    }
    return expect(r, ";");
}

static bool add_field(struct reader *r, struct proto_definition *d, struct proto_field *f)
{
    struct proto_field **end = &d->fields;

    for (; *end; end = &(*end)->next)
        if ((*end)->number == f->number || view_eq((*end)->name, f->name))
            return refuse(r, "field \"%.*s\": its name or number is taken", (int)min_size(f->name.len, 40), f->name.p);
    f->index = d->field_count++;
    *end = keep(r, sizeof(*f));
    **end = *f;
    return true;
}

/* "name = 7 [options];" */
static bool read_rest_of_field(struct reader *r, struct proto_definition *d, struct proto_field *f)
{
    int64_t number;

    if (!expect_name(r, &f->name) || !expect(r, "=") || !expect_number(r, &number))
        return false;
    if (number < 1 || number > PROTO_NUMBERS)
        return refuse(r, "%lld is no number for a field", (long long)number);
    f->number = (uint32_t)number;
    return read_options(r, f) && add_field(r, d, f);
}

/* map<key, value> is a repeated message of both. */
static bool read_map(struct reader *r, struct proto_definition *d)
{
    struct proto_definition *pair = keep(r, sizeof(*pair));
    struct proto_field       key = { .name = VIEW("key"), .number = 1 }, value = { .name = VIEW("value"), .number = 2 };
    struct proto_field       f = { .type = PROTO_MESSAGE, .repeated = true, .is_map = true, .type_of = pair };

    if (!expect(r, "<") || !expect_name(r, &key.type_name) || !expect(r, ",") || !expect_name(r, &value.type_name) ||
        !expect(r, ">"))
        return false;
    key.type = type_of_name(key.type_name);
    value.type = type_of_name(value.type_name);
    if (key.type == PROTO_NAMED || key.type == PROTO_BYTES || key.type <= PROTO_FLOAT)
        return refuse(r, "%.*s cannot be the key of a map", (int)min_size(key.type_name.len, 40), key.type_name.p);
    pair->is_pair = true;
    pair->name = joined(r, d->name, VIEW("(map)"));
    *r->end = pair;
    r->end = &pair->next;
    return add_field(r, pair, &key) && add_field(r, pair, &value) && read_rest_of_field(r, d, &f);
}

static bool read_field(struct reader *r, struct proto_definition *d, bool in_oneof)
{
    struct proto_field f = { .has_default = r->file->proto3 && !in_oneof };

    if (accept(r, "repeated"))
        f.repeated = true;
    else if (accept(r, "required"))
        f.required = true;
    else if (accept(r, "optional"))
        f.has_default = false;
    if (is(r, "group"))
        return refuse(r, "groups are not supported");
    if (!expect_name(r, &f.type_name))
        return false;
    if (view_eq(f.type_name, VIEW("map")) && is(r, "<"))
        return read_map(r, d);
    f.type = type_of_name(f.type_name);
    f.packed = f.repeated && r->file->proto3 && can_be_packed(f.type);
    return read_rest_of_field(r, d, &f);
}

static bool read_oneof(struct reader *r, struct proto_definition *d)
{
    struct view name;

    if (!expect_name(r, &name) || !expect(r, "{"))
        return false;
    while (!accept(r, "}"))
        if (is(r, "option") ? !pass_over(r) : !accept(r, ";") && !read_field(r, d, true))
            return false;
    return true;
}

/* ---- messages ---- */

static bool read_message(struct reader *r, struct view scope);

static bool read_member(struct reader *r, struct proto_definition *d)
{
    if (accept(r, ";"))
        return true;
    if (is(r, "option") || is(r, "reserved") || is(r, "extensions"))
        return pass_over(r);
    if (is(r, "extend"))
        return refuse(r, "extend is not supported");
    if (accept(r, "message"))
        return read_message(r, d->name);
    if (accept(r, "enum"))
        return read_enum(r, d->name);
    if (accept(r, "oneof"))
        return read_oneof(r, d);
    return read_field(r, d, false);
}

static bool read_message(struct reader *r, struct view scope)
{
    struct view              name = VIEW("");
    struct proto_definition *d;

    if (++r->depth > PROTO_DEPTH)
        return refuse(r, "messages within messages, more than %d", PROTO_DEPTH);
    if (!expect_name(r, &name) || !expect(r, "{"))
        return false;
    d = define(r, joined(r, scope, name), false);
    while (!accept(r, "}"))
        if (!read_member(r, d))
            return false;
    r->depth--;
    return true;
}

static bool read_statement(struct reader *r, struct view *package)
{
    if (accept(r, ";"))
        return true;
    if (accept(r, "syntax")) {
        if (!expect(r, "="))
            return false;
        r->file->proto3 = view_eq(r->word, VIEW("proto3"));
        advance(r);
        return expect(r, ";");
    }
    if (accept(r, "package"))
        return expect_name(r, package) && expect(r, ";");
    if (accept(r, "message"))
        return read_message(r, *package);
    if (accept(r, "enum"))
        return read_enum(r, *package);
    if (is(r, "option") || is(r, "service"))
        return pass_over(r);
    if (is(r, "import"))
        return refuse(r, "import is not supported: put the definitions into this schema");
    return refuse(r, "\"%.*s\" is not known here", (int)min_size(r->word.len, 40), r->word.p);
}

/* ---- which type is meant ---- */

static struct proto_definition *definition_of(const struct proto_file *f, struct view name)
{
    struct proto_definition *d = f->all;

    while (d && !view_eq(d->name, name))
        d = d->next;
    return d;
}

/* From the innermost scope outwards. */
static struct proto_definition *resolve(struct reader *r, struct view scope, struct view name)
{
    if (name.p[0] == '.')
        return definition_of(r->file, view_skip(name, 1));
    for (;;) {
        struct proto_definition *d = definition_of(r->file, joined(r, scope, name));

        if (d || scope.len == 0)
            return d;
        while (scope.len > 0 && scope.p[--scope.len] != '.') {}
    }
}

static bool resolve_all(struct reader *r)
{
    for (struct proto_definition *d = r->file->all; d; d = d->next) {
        for (struct proto_field *f = d->fields; f; f = f->next) {
            if (f->type != PROTO_NAMED)
                continue;
            f->type_of = resolve(r, d->name, f->type_name);
            if (!f->type_of)
                return refuse(r, "no type \"%.*s\" for field \"%.*s\"", (int)min_size(f->type_name.len, 60),
                              f->type_name.p, (int)min_size(f->name.len, 40), f->name.p);
            f->type = f->type_of->is_enum ? PROTO_ENUM : PROTO_MESSAGE;
            f->packed = f->packed && can_be_packed(f->type);
        }
    }
    return true;
}

bool proto_read_text(struct view text, struct proto_file *out, char *error, size_t error_size)
{
    struct reader r = { .file = out, .line = 1, .end = &out->all, .error = error, .error_size = error_size };
    struct view   package = VIEW("");

    *out = (struct proto_file){ 0 };
    arena_init(&out->arena);
    r.rest = arena_copy(&out->arena, text);
    advance(&r);
    while (r.type != WORD_END)
        if (!read_statement(&r, &package))
            return false;
    if (r.failed || !resolve_all(&r))
        return false;
    return out->first || refuse(&r, "there is no message");
}

const struct proto_definition *proto_message_find(const struct proto_file *f, struct view name)
{
    if (name.len == 0)
        return f->first;
    for (const struct proto_definition *d = f->all; d; d = d->next) {
        size_t before = d->name.len - min_size(d->name.len, name.len);

        if (!d->is_enum && view_eq(view_skip(d->name, before), name) && (before == 0 || d->name.p[before - 1] == '.'))
            return d;
    }
    return NULL;
}
