/*
 * free_form.c - the fields inside RAW settings: the registry of CONF_RAW_FIELDS, and the sections of conf/schema's own RAW rows.
 *
 * These sections serve checks and the JSON Schema. The modules that use the settings read the tree.
 */
#include "conf/settings/section.h"
#include "conf/settings/types/type.h"

static struct conf_raw_fields *raw_fields;

void conf_add_raw_fields(struct conf_raw_fields *fields)
{
    fields->next = raw_fields;
    raw_fields = fields;
}

const struct conf_schema *conf_raw_fields_of(const struct conf_schema *owner, const struct conf_row *row, bool *is_list)
{
    for (const struct conf_raw_fields *f = raw_fields; f; f = f->next) {
        size_t len = strcspn(f->row, "[");

        if (view_eq_str((struct view){ f->row, len }, row->name) &&
            (strcmp(f->owner, owner->name) == 0 || strcmp(f->owner, "any") == 0)) {
            *is_list = f->row[len] != '\0';
            return f->schema();
        }
    }
    return NULL;
}

/* clang-format off */
#define REPUBLISH(F) \
    F(STRING, topic, "", IS(.required = true, .syntax = CONF_TOPIC_NAME), "Topic; may have placeholders.") \
    F(STRING, payload, "${payload}", NULL, "Payload; ${.} is the whole result as JSON, which is also sent if the result has no field payload.") \
    F(STRING, qos, "${qos}", IS(.one_of = "0 1 2", .or_placeholder = true), "0, 1, 2 or a placeholder. If that has no value: the QoS of the message, or 1 without a message.") \
    F(STRING, retain, "${retain}", IS(.one_of = "true false", .or_placeholder = true), "true, false or a placeholder.") \
    F(STRING, user_properties, "${user_properties}", NULL, "A placeholder whose value is a map of User Properties.") \
    F(RAW, mqtt_properties, NULL, IS(.keys = "Payload-Format-Indicator Content-Type Response-Topic Correlation-Data Message-Expiry-Interval"), "MQTT 5.0 properties by name; values may have placeholders.") \
    F(STRING, direct_dispatch, "", IS(.one_of = "true false", .or_placeholder = true), "true: the message goes to subscribers only, and triggers no rule.")
struct conf_republish {
    REPUBLISH(CONF_SECTION_FIELD)
};
CONF_SECTION_SCHEMA(conf_republish, REPUBLISH)

#define COMMAND_WRITE(F) \
    F(STRING, tag, "", IS(.required = true), "Name of the tag; may have placeholders.") \
    F(RAW, value, NULL, NULL, "The value, or a placeholder such as ${force}, which keeps its type.")
CONF_SECTION(command_write, COMMAND_WRITE)

#define RULE_ACTION(F) \
    F(STRING, function, "", IS(.one_of = "republish console relay command"), "The built-in action.") \
    F(STRING, kind, "", IS(.one_of = "republish console relay command"), "Another name of function.") \
    F(RAW, args, NULL, IS(.when = "function=republish", .has_other_forms = true), "Arguments of the action.") \
    F(STRING, device, "", IS(.when = "function=command", .required = true), "Device that gets the command; may have placeholders. Its writers must name rule:ID.") \
    F(RAW, writes, NULL, IS(.when = "function=command", .required = true, .has_other_forms = true), "The tags and values in the order of writing, or a placeholder for such a list.") \
    F(DURATION, expiry, "5s", IS(.when = "function=command"), "How long after the time of its message the command may still be written.")
CONF_SECTION(rule_action, RULE_ACTION)
CONF_RAW_FIELDS(rule, actions[], rule_action)
CONF_RAW_FIELDS(rule_action, args, conf_republish)
CONF_RAW_FIELDS(rule_action, writes[], command_write)

#define ROLE_RULE(F) \
    F(STRING, permission, "", IS(.required = true, .one_of = "allow deny"), "What the rule decides.") \
    F(STRING, action, "", IS(.required = true, .one_of = "publish subscribe all pub sub"), "What the rule is about.") \
    F(RAW, topic, NULL, NULL, "A topic filter, or a list of them. With \"eq \" in front it is compared as text.") \
    F(RAW, topics, NULL, NULL, "Another name of topic.") \
    F(RAW, qos, NULL, IS(.one_of = "0 1 2", .is_guard = true), "A QoS, or a list of them. Not set: any.") \
    F(STRING, retain, "all", IS(.one_of = "all true false 1 0"), "The retain flag that a PUBLISH must have.")
CONF_SECTION(role_rule, ROLE_RULE)
CONF_RAW_FIELDS(role, rules[], role_rule)

#define LDAP_METHOD(F) \
    F(STRING, type, "hash", IS(.one_of = "hash bind"), "hash: compare with an attribute of the entry. bind: log in as the entry.") \
    F(STRING, password_attribute, "userPassword", IS(.when = "type=hash"), "Attribute with the password hash.") \
    F(STRING, is_superuser_attribute, "isSuperuser", NULL, "Attribute that marks a superuser.") \
    F(STRING, bind_password, "${password}", IS(.secrecy = CONF_SECRET, .when = "type=bind", .placeholders = CONF_LOGIN_PLACEHOLDERS, .is_guard = true), "Password of the bind.")
CONF_SECTION(ldap_method, LDAP_METHOD)
CONF_RAW_FIELDS(authenticator, method, ldap_method)

#define STATIC_USER(F) \
    F(STRING, username, "", NULL, "User name.") \
    F(SECRET, password, "", NULL, "Password, or its bcrypt hash.")
CONF_SECTION(static_user, STATIC_USER)
CONF_RAW_FIELDS(authenticator, users[], static_user)

#define PRESET_TOPIC(F) \
    F(STRING, topic, "", IS(.required = true, .syntax = CONF_TOPIC_FILTER), "Topic filter.") \
    F(UINT, qos, "0", "2", "QoS of the subscription.") \
    F(UINT, nl, "0", "1", "No Local.") \
    F(UINT, rap, "0", "1", "Retain As Published.") \
    F(UINT, rh, "0", "2", "Retain Handling.")
CONF_SECTION(preset_topic, PRESET_TOPIC)
CONF_RAW_FIELDS(edge_preset_session, topics[], preset_topic)
/* clang-format on */
