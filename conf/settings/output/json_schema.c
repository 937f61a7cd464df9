/* json_schema.c - see json_schema.h. */
#include "conf/settings/output/json_schema.h"

#include <stdlib.h>

#include "conf/settings/section.h"
#include "conf/settings/types/type.h"

/* The JSON type and the x-kind of each kind of row. A NULL type allows any value. */
static const struct {
    const char *type, *kind;
} kinds[CONF_KIND_KEY] = {
    [CONF_KIND_BOOL] = { "boolean", "boolean" },
    [CONF_KIND_UINT] = { "integer", "integer" },
    [CONF_KIND_DURATION] = { "string", "duration" },
    [CONF_KIND_DURATION_S] = { "string", "duration" },
    [CONF_KIND_BYTES] = { "string", "bytes" },
    [CONF_KIND_PERCENT] = { "string", "percent" },
    [CONF_KIND_NUMBER] = { "number", "number" },
    [CONF_KIND_STRING] = { "string", "string" },
    [CONF_KIND_SECRET] = { "string", "secret" },
    [CONF_KIND_RATE] = { "string", "rate" },
    [CONF_KIND_IP_PORT] = { "string", "address" },
    [CONF_KIND_STRINGS] = { "array", "strings" },
    [CONF_KIND_UINT_MAP] = { NULL, "raw" },
    [CONF_KIND_RAW] = { NULL, "raw" },
    [CONF_KIND_CHOICE] = { "string", "choice" },
    [CONF_KIND_CHILD] = { "object", "section" },
    [CONF_KIND_LIST] = { "array", "list" },
    [CONF_KIND_MAP] = { "object", "map" },
    [CONF_KIND_LISTENERS] = { "object", "listeners" },
};

static const char *const applies_words[] = {
    [AT_ONCE] = NULL,
    [AT_CONNECT] = "connect",
    [AT_LISTENER_RESTART] = "listener_restart",
    [AT_RESTART] = "restart",
};

/* NULL: nobody has said what is inside the row. */
static json_t *raw_fields_of(const struct conf_schema *schema, const struct conf_row *row, const struct conf *profile)
{
    bool                      is_list = false;
    const struct conf_schema *section = conf_raw_fields_of(schema, row, &is_list);
    json_t                   *fields = section ? conf_json_schema(section, profile) : NULL;

    if (fields && row->type.is_by_name)
        return json_pack("{s:s, s:s, s:o}", "type", "object", "x-kind", "map", "additionalProperties", fields);
    return is_list ? json_pack("{s:s, s:s, s:o}", "type", "array", "x-kind", "list", "items", fields) : fields;
}

/* Takes the value over; NULL sets nothing. */
static void set_keyword(json_t *schema, const char *keyword, json_t *value)
{
    if (value)
        (void)json_object_set_new(schema, keyword, value);
}

/* NULL unless the whole text is an integer. */
static json_t *parse_integer(const char *text)
{
    char     *end = NULL;
    long long n = text ? strtoll(text, &end, 10) : 0;

    return text && end != text && *end == '\0' ? json_integer(n) : NULL;
}

static json_t *split_at_commas(const char *text)
{
    json_t *list = json_array();

    while (*(text += strspn(text, ", "))) {
        size_t len = strcspn(text, ",");

        (void)json_array_append_new(list, json_stringn(text, len));
        text += len;
    }
    return list;
}

/* The last COMPAT or LEGACY row that applies overrides the row's own default. */
static const char *default_text(const struct conf_schema *schema, const struct conf_row *row,
                                const struct conf *profile)
{
    const char *text = row->dflt;

    for (size_t i = 0; profile && i < schema->count; i++) {
        const struct conf_row *other = &schema->rows[i];
        bool applies = (other->kind == CONF_KIND_LEGACY && profile->profile == CONF_PROFILE_LEGACY) ||
                       (other->kind == CONF_KIND_COMPAT && strcmp(conf_compat_word(profile->compat), "5.8") == 0);

        if (applies && strcmp(other->name, row->name) == 0)
            text = other->dflt;
    }
    return text;
}

static json_t *default_value(const struct conf_row *row, const char *text)
{
    json_t *integer;

    if (!text)
        return NULL;
    switch (row->kind) {
    case CONF_KIND_BOOL:    return json_boolean(strcmp(text, "true") == 0);
    case CONF_KIND_NUMBER:  return json_real(strtod(text, NULL));
    case CONF_KIND_STRINGS: return split_at_commas(text);
    case CONF_KIND_UINT:    integer = parse_integer(text); return integer ? integer : json_string(text);
    default:                return json_string(text);
    }
}

static bool is_word(const char *text)
{
    return text && (text[0] < '0' || text[0] > '9');
}

static void add_integer_range(json_t *property, const struct conf_row *row)
{
    set_keyword(property, "minimum", parse_integer(row->min));
    set_keyword(property, "maximum", parse_integer(row->max));
    if (is_word(row->min) || is_word(row->max) || is_word(row->dflt)) /* "infinity", "auto" */
        set_keyword(property, "type", json_pack("[s, s]", "integer", "string"));
}

static json_t *list_words(const struct conf_word *words)
{
    json_t *list = json_array();

    for (; words && words->word; words++)
        (void)json_array_append_new(list, json_string(words->word));
    return list;
}

/* NULL for NULL. */
static json_t *split_words(const char *words)
{
    json_t *list = words ? json_array() : NULL;

    for (struct view left = view_of(words ? words : ""), word; conf_next_word(&left, &word);)
        (void)json_array_append_new(list, json_stringn(word.p, word.len));
    return list;
}

/* { selector: { enum: [...] } } */
static json_t *selection_of(const struct conf_type *type)
{
    const char *values;
    struct view selector = conf_type_selector(type, &values);

    return json_pack("{s%:{s:o}}", selector.p, selector.len, "enum", split_words(values));
}

static void add_enumeration(json_t *text, const struct conf_row *row)
{
    json_t *words = split_words(row->type.one_of);

    if (row->kind == CONF_KIND_STRING && !*row->dflt)
        (void)json_array_insert_new(words, 0, json_string("")); /* not set */
    if (row->kind == CONF_KIND_RAW)
        set_keyword(text, "x-words", words);
    else if (row->type.or_placeholder)
        set_keyword(text, "anyOf", json_pack("[{s:o}, {s:s}]", "enum", words, "pattern", "\\$\\{.*\\}"));
    else
        set_keyword(text, "enum", words);
}

static void add_type(json_t *property, const struct conf_row *row)
{
    const struct conf_type *type = &row->type;
    json_t                 *text = row->kind == CONF_KIND_STRINGS ? json_object_get(property, "items") : property;

    if (type->one_of)
        add_enumeration(text, row);
    if (type->at_least > 0)
        set_keyword(property, "minimum", json_integer(type->at_least));
    if (type->at_most > 0)
        set_keyword(property, "maximum", json_integer(type->at_most));
    if (type->is_collection)
        set_keyword(property, "type", json_pack("[s, s]", "object", "array"));
    if (type->when)
        set_keyword(property, "x-when", selection_of(type));
    set_keyword(text, "x-placeholders", split_words(type->placeholders));
    set_keyword(text, "x-syntax", json_string(conf_syntax_name(type->syntax)));
    set_keyword(property, "x-alternative", json_string(type->alternative));
    set_keyword(property, "x-file", type->file != CONF_NO_FILE ? json_true() : NULL);
    set_keyword(property, "x-fixed", type->is_fixed ? json_true() : NULL);
    set_keyword(property, "x-keys", split_words(type->keys));
}

static void append_to(json_t *schema, const char *keyword, json_t *item)
{
    if (!json_object_get(schema, keyword))
        set_keyword(schema, keyword, json_array());
    (void)json_array_append_new(json_object_get(schema, keyword), item);
}

static void add_required(json_t *section, const struct conf_row *row)
{
    const char *values;
    struct view selector;

    if (!row->type.when) {
        append_to(section, "required", json_string(row->name));
        return;
    }
    selector = conf_type_selector(&row->type, &values);
    append_to(section, "allOf",
              json_pack("{s:{s:o, s:[s%]}, s:{s:[s]}}", "if", "properties", selection_of(&row->type), "required",
                        selector.p, selector.len, "then", "required", row->name));
}

static json_t *section_schema(const struct conf_schema *schema, const struct conf *profile, int listener_type);

static json_t *listener_schemas(const struct conf_schema *schema, const struct conf *profile)
{
    json_t *by_type = json_object();

    for (int type = 0; type < CONF_LISTENER_TYPES; type++)
        set_keyword(by_type, conf_listener_type_name((enum conf_listener_type)type),
                    json_pack("{s:s, s:s, s:o}", "type", "object", "x-kind", "map", "additionalProperties",
                              section_schema(schema, profile, type)));
    return by_type;
}

static json_t *row_schema(const struct conf_schema *schema, const struct conf_row *row, const struct conf *profile)
{
    json_t *property = row->kind == CONF_KIND_CHILD ? conf_json_schema(row->sub(), profile) : json_object();

    set_keyword(property, "type", json_string(kinds[row->kind].type));
    set_keyword(property, "x-kind", json_string(kinds[row->kind].kind));
    set_keyword(property, "x-applies", json_string(applies_words[row->applies]));
    set_keyword(property, "description", json_string(row->text));
    set_keyword(property, "default", default_value(row, default_text(schema, row, profile)));
    switch (row->kind) {
    case CONF_KIND_UINT:      add_integer_range(property, row); break;
    case CONF_KIND_DURATION:  set_keyword(property, "x-unit", json_string("ms")); break;
    case CONF_KIND_DURATION_S: set_keyword(property, "x-unit", json_string("s")); break;
    case CONF_KIND_SECRET:    set_keyword(property, "writeOnly", json_true()); break;
    case CONF_KIND_RAW:       set_keyword(property, "x-fields", raw_fields_of(schema, row, profile)); break;
    case CONF_KIND_CHOICE:    set_keyword(property, "enum", list_words(row->words)); break;
    case CONF_KIND_STRINGS:   set_keyword(property, "items", json_pack("{s:s}", "type", "string")); break;
    case CONF_KIND_LIST:      set_keyword(property, "items", conf_json_schema(row->sub(), profile)); break;
    case CONF_KIND_MAP:       set_keyword(property, "additionalProperties", conf_json_schema(row->sub(), profile)); break;
    case CONF_KIND_LISTENERS: set_keyword(property, "properties", listener_schemas(row->sub(), profile)); break;
    default:                  break;
    }
    add_type(property, row);
    return property;
}

/* listener_type is an enum conf_listener_type, or -1 for a section that is not a listener. */
static json_t *section_schema(const struct conf_schema *schema, const struct conf *profile, int listener_type)
{
    json_t *properties = json_object();
    json_t *section = json_pack("{s:s, s:s, s:o}", "type", "object", "x-kind", "section", "properties", properties);

    for (size_t i = 0; i < schema->count; i++) {
        const struct conf_row *row = &schema->rows[i];

        if (conf_row_is_setting(row) &&
            (listener_type < 0 || conf_listener_has_row((enum conf_listener_type)listener_type, row)))
            set_keyword(properties, row->name, row_schema(schema, row, profile));
        if (row->type.required)
            add_required(section, row);
    }
    return section;
}

json_t *conf_json_schema(const struct conf_schema *schema, const struct conf *profile)
{
    return section_schema(schema, profile, -1);
}
