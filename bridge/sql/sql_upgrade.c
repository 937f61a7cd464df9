/* sql_upgrade.c - finds what in a statement may give other results in the standard dialect than it did in release 0.8.0. */
#include "bridge/sql/sql_calls.h"
#include "bridge/sql/sql_parts.h"
#include "broker/lib/base/text_file.h"
#include "broker/lib/expr/template.h"

enum change : uint8_t { CHANGE_EQUALITY, CHANGE_FUNCTION, CHANGE_COALESCE, CHANGE_NUMBER, CHANGE_SUM, CHANGE_SPLIT, CHANGE_STR, CHANGES };

static const char *const change_texts[CHANGES] = {
    [CHANGE_EQUALITY] = "null and missing values pass no =, !=, IN or LIKE, and none of their negations",
    [CHANGE_FUNCTION] = "a function of null or of a missing value is null",
    [CHANGE_COALESCE] = "coalesce() skips null",
    [CHANGE_NUMBER] = "text that reads as a number is one, also with blanks around it",
    [CHANGE_SUM] = "+ fails for other text and a number, and for two texts that are numbers",
    [CHANGE_SPLIT] = "split() keeps empty fields",
    [CHANGE_STR] = "str() does not round a float",
};

/* Statements with state or a lookup table treated null so before. */
static constexpr unsigned CHANGES_OF_NULL = 1u << CHANGE_EQUALITY | 1u << CHANGE_FUNCTION | 1u << CHANGE_COALESCE;

static bool is_constant_text(const struct sql_node *n)
{
    return n->type == NODE_CONSTANT && n->constant.type == VALUE_STRING;
}

static bool calls(const struct sql_node *n, const char *names)
{
    return n->type == NODE_CALL && template_has_name(names, view_of(n->function->name));
}

/* Whether the sender of a message chooses the value's type, or may leave the value out. */
static bool has_open_type(const struct sql_node *n)
{
    if (n->type == NODE_PATH)
        return n->path->next || !template_has_name("topic qos id node timestamp publish_received_at", n->path->key);
    return n->type != NODE_CONSTANT;
}

static bool any_operand(const struct sql_node *n, bool (*fits)(const struct sql_node *))
{
    const struct sql_node *operand = n->args;

    while (operand && !fits(operand))
        operand = operand->next;
    return operand != nullptr;
}

bool node_keeps_empty_fields(const struct sql_node *n)
{
    const struct sql_node *separator = calls(n, "split") ? n->args->next : nullptr;

    if (!separator || (is_constant_text(separator) && text_trim(separator->constant.string).len == 0))
        return false;
    return !separator->next || !is_constant_text(separator->next) ||
           !template_has_name("notrim leading_notrim trailing_notrim", separator->next->constant.string);
}

static unsigned changes_of_call(const struct sql_node *n)
{
    if (calls(n, "coalesce coalesce_ne"))
        return 1u << CHANGE_COALESCE;
    if (n->null_rule == NULL_IS_TAKEN || !any_operand(n, has_open_type))
        return 0;
    if (calls(n, "int float abs round floor ceil"))
        return 1u << CHANGE_FUNCTION | 1u << CHANGE_NUMBER;
    return 1u << CHANGE_FUNCTION;
}

static unsigned changes_of_equality(const struct sql_node *n)
{
    if (n->type == NODE_COMPARE && any_operand(n, node_is_boolean))
        return 0;
    return 1u << CHANGE_EQUALITY | (any_operand(n, is_constant_text) ? 0 : 1u << CHANGE_NUMBER);
}

static unsigned changes_of(const struct sql_node *n)
{
    if (n->type == NODE_CALL)
        return changes_of_call(n) | (node_keeps_empty_fields(n) ? 1u << CHANGE_SPLIT : 0) |
               (calls(n, "str str_utf8 str_utf16_le") ? 1u << CHANGE_STR : 0);
    if (n->type == NODE_ADD && !any_operand(n, is_constant_text))
        return 1u << CHANGE_NUMBER | 1u << CHANGE_SUM;
    if (!any_operand(n, has_open_type))
        return 0;
    switch (n->type) {
    case NODE_COMPARE:  return comparison_is_order(n->compare) ? 1u << CHANGE_NUMBER : changes_of_equality(n);
    case NODE_CASE:     return n->has_operand ? 1u << CHANGE_EQUALITY | 1u << CHANGE_NUMBER : 0;
    case NODE_IN:       return changes_of_equality(n);
    case NODE_LIKE:     return 1u << CHANGE_EQUALITY;
    case NODE_BETWEEN:
    case NODE_ADD:
    case NODE_SUBTRACT:
    case NODE_MULTIPLY:
    case NODE_DIVIDE:
    case NODE_DIV:      return 1u << CHANGE_NUMBER;
    default:            return 0;
    }
}

void sql_describe_upgrade(const struct sql *s, struct buffer *out)
{
    unsigned    changes = 0;
    const char *separator = "";

    for (const struct sql_node *n = s->newest; n; n = n->older)
        changes |= changes_of(n);
    if (s->is_stateful || s->tables)    /* which may read numbers in aggregates, and compare texts with them */
        changes = (changes & ~CHANGES_OF_NULL) | (s->is_stateful || changes ? 1u << CHANGE_NUMBER : 0);
    for (unsigned i = 0; i < CHANGES; i++) {
        if (!(changes & 1u << i))
            continue;
        buffer_printf(out, "%s%s", separator, change_texts[i]);
        separator = "; ";
    }
}
