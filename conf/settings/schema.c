/* schema.c - conf/schema, compiled into tables. */
#include "conf/settings/schema.h"

#include "conf/settings/section.h"

/* ---- words of enumerations ---- */

#define ENUM(tag) static const struct conf_word tag##_words[] = {
#define VALUE(constant, word) { word, constant },
#define ENUM_END(tag) { NULL, 0 } };
#include "conf/schema/enums.def"
#undef ENUM
#undef VALUE
#undef ENUM_END

#define ENUM(tag)                                               \
    const char *tag##_word(enum tag value)                      \
    {                                                           \
        return conf_word_of(tag##_words, (unsigned)value);      \
    }
#define VALUE(constant, word)
#define ENUM_END(tag)
#include "conf/schema/enums.def"
#undef ENUM
#undef VALUE
#undef ENUM_END

/* ---- rows of sections ---- */

/* A table per section, inside a function so that `self` can name the section's struct. Braces are opened in one macro
 * and closed in the other. */
#define ROW(name_, kind_, ...) { .name = #name_, .kind = CONF_KIND_##kind_, __VA_ARGS__ },
#define AT(name_) .offset = offsetof(self, name_)
#define FIELD(name_, TYPE, dflt_, min_, max_, applies_, text_) \
    ROW(name_, TYPE, AT(name_), .dflt = dflt_, .min = min_, .max = max_, .applies = applies_, .text = text_)
#define CHOICE(name_, tag, dflt_, applies_, text_, ...)                                                    \
    ROW(name_, CHOICE, AT(name_), .dflt = dflt_, .applies = applies_, .words = tag##_words, .text = text_, \
        .type = { __VA_ARGS__ })
#define CHILD(name_, tag, text_, ...) \
    ROW(name_, CHILD, AT(name_), .sub = schema_##tag, .text = text_, .type = { __VA_ARGS__ })
/* A key that C keeps for itself. */
#define CHILD_AS(field_, name_, tag, text_) ROW(name_, CHILD, AT(field_), .sub = schema_##tag, .text = text_)
#define ELEMENTS(name_, kind_, tag, applies_, text_)                                                           \
    ROW(name_, kind_, AT(name_), .count_offset = offsetof(self, name_##_count), .sub = schema_##tag,     \
        .applies = applies_, .text = text_)
#define LIST(name_, tag, applies_, text_)      ELEMENTS(name_, LIST, tag, applies_, text_)
#define MAP(name_, tag, applies_, text_)       ELEMENTS(name_, MAP, tag, applies_, text_)
#define LISTENERS(name_, tag, applies_, text_) ELEMENTS(name_, LISTENERS, tag, applies_, text_)
#define KEY(name_, text_)      ROW(name_, KEY, AT(name_), .text = text_)
#define TYPE_KEY(name_, text_) ROW(name_, TYPE_KEY, AT(name_), .text = text_)
#define ALIAS(old_, name_)     ROW(old_, ALIAS, .dflt = #name_)
#define COMPAT(name_, dflt_)   ROW(name_, COMPAT, .dflt = dflt_)
#define LEGACY(name_, dflt_)   ROW(name_, LEGACY, .dflt = dflt_)
#define LATER(name_)           ROW(name_, LATER, .text = "")

/* clang-format off */
#define TABLE_BEGIN(type)                         \
    {                                             \
        typedef type                 self;        \
        static const struct conf_row rows[] = {
#define TABLE_END(tag)                                                                             \
        };                                                                                         \
        static const struct conf_schema schema = { #tag, rows, ARRAY_LEN(rows), sizeof(self) };    \
        return &schema;                                                                            \
    }
/* clang-format on */

#define SECTION(tag, text_) static const struct conf_schema *schema_##tag(void) TABLE_BEGIN(struct conf_##tag)
#define SECTION_END(tag)    TABLE_END(tag)
#include "conf/schema/all.def"
#undef SECTION

#define SECTION(tag, text_) const struct conf_schema *conf_schema_##tag(void) TABLE_BEGIN(struct conf)
#include "conf/schema/root.def"

const struct conf_schema *conf_schema_zone(void)
{
    return schema_zone();
}

const struct conf_schema *conf_schema_listener(void)
{
    return schema_listener();
}

const struct conf_schema *conf_schema_authenticator(void)
{
    return schema_authenticator();
}

const struct conf_schema *conf_schema_tls_client(void)
{
    return schema_tls_client();
}

/* ---- asking ---- */

bool conf_row_is_setting(const struct conf_row *row)
{
    return row->kind < CONF_KIND_KEY;
}

enum conf_secrecy conf_row_secrecy(const struct conf_row *row)
{
    return row->kind == CONF_KIND_SECRET && row->type.secrecy == CONF_SHOWN ? CONF_SECRET : row->type.secrecy;
}

bool conf_row_is_auto_limit(const struct conf_row *row)
{
    return row->dflt && row->min && strcmp(row->dflt, "auto") == 0 && strcmp(row->min, "auto") != 0;
}

bool conf_row_has_no_effect(const struct conf_row *row)
{
    return row->text && view_starts_with(view_of(row->text), VIEW("No effect"));
}

const struct conf_row *conf_schema_find(const struct conf_schema *s, struct view name)
{
    for (size_t i = 0; i < s->count; i++)
        if (conf_row_is_setting(&s->rows[i]) && view_eq_str(name, s->rows[i].name))
            return &s->rows[i];
    return NULL;
}

bool conf_listener_has_row(enum conf_listener_type type, const struct conf_row *row)
{
    if (row->kind == CONF_KIND_CHILD && strcmp(row->name, "ssl_options") == 0)
        return type == CONF_SSL || type == CONF_WSS;
    if (row->kind == CONF_KIND_CHILD && strcmp(row->name, "websocket") == 0)
        return type == CONF_WS || type == CONF_WSS;
    return true;
}

const char *conf_listener_type_name(enum conf_listener_type type)
{
    static const char *const names[CONF_LISTENER_TYPES] = { "tcp", "ssl", "ws", "wss" };

    return names[type];
}

bool conf_listener_parse(const char *id, enum conf_listener_type *type, const char **name)
{
    for (unsigned i = 0; i < CONF_LISTENER_TYPES; i++) {
        const char *word = conf_listener_type_name((enum conf_listener_type)i);
        size_t      len = strlen(word);

        if (strncmp(id, word, len) == 0 && id[len] == ':' && id[len + 1]) {
            *type = (enum conf_listener_type)i;
            *name = id + len + 1;
            return true;
        }
    }
    return false;
}

const char *conf_word_of(const struct conf_word *words, unsigned value)
{
    while (words->word && words->value != value)
        words++;
    return words->word ? words->word : "";
}
