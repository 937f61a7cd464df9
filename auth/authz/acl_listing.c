/* acl_listing.c - see acl_listing.h. From a listing come a client's rights, and the denials that an earlier rule hides. */
#include "auth/authz/acl_listing.h"

#include <stdlib.h>

#include "auth/authz/acl_in_force.h"
#include "auth/authz/acl_step.h"
#include "auth/dry_run.h"
#include "auth/provider.h"
#include "broker/lib/base/arena_small.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/mqtt/topic.h"

constexpr uint8_t BOTH_ACTIONS = 1u << AUTH_PUBLISH | 1u << AUTH_SUBSCRIBE;

/* ---- listing ---- */

static void add_entry(struct acl_listing *l, struct acl_entry e, struct view filter)
{
    if (l->count == l->capacity) {
        l->capacity = 2 * l->capacity + 8;
        l->entries = mem_realloc(l->entries, l->capacity * sizeof(e));
    }
    e.step = l->step;
    e.filter = arena_copy(&l->arena, filter);
    l->entries[l->count++] = e;
}

void acl_listing_add(const struct acl_question *q, const struct acl_rules *list, const struct acl_rule *rule)
{
    struct acl_listing *l = q->listing;
    struct acl_entry    e;

    if (!acl_who_matches(rule->who, q->client, !rule->allow))
        return;
    e = (struct acl_entry){ .list = arena_copy(&l->arena, (struct view){ acl_rules_name(list), strlen(acl_rules_name(list)) + 1 }).p,
                            .written = arena_copy(&l->arena, rule->written),
                            .actions = rule->actions,
                            .qos = rule->qos,
                            .retain = rule->retain,
                            .allow = rule->allow,
                            .is_exact = rule->any_dollar_topic,
                            .is_any_topic = rule->any_topic,
                            .has_condition = rule->who && rule->who->kind != ACL_WHO_ALL };
    if (rule->any_topic || rule->any_dollar_topic) {
        add_entry(l, e, rule->any_topic ? VIEW("#") : VIEW("$*"));
        return;
    }
    for (const struct acl_topic *t = rule->topics; t; t = t->next) {
        struct buffer filter = {};

        e.is_exact = t->exact;
        if (t->exact || acl_topic_render(q, t->text, rule->allow, &filter))
            add_entry(l, e, t->exact ? t->text : buffer_view(&filter));
        buffer_fini(&filter);
    }
}

/* For what decides without a rule that can be listed. */
static void add_catch_all(struct acl_listing *l, const char *name, bool asks_server)
{
    l->step = name;
    add_entry(l,
              (struct acl_entry){ .list = name,
                                  .actions = BOTH_ACTIONS,
                                  .qos = ACL_QOS_ALL,
                                  .retain = ACL_RETAIN_ALL,
                                  .allow = true,
                                  .asks_server = asks_server,
                                  .is_any_topic = true },
              VIEW("#"));
}

/* `only` is the name of one step; NULL: all. */
static void listing_init(struct acl_listing *l, const struct client_info *client, const char *only)
{
    const struct auth_access any = { .action = AUTH_PUBLISH, .topic = VIEW("any") };
    struct acl_policy       *p = acl_policy_in_force();
    struct acl_question      q;

    *l = (struct acl_listing){};
    arena_init_small(&l->arena, KIB);
    acl_question_init(&q, client, &any, &p->settings);
    q.listing = l;
    for (unsigned i = 0; i < p->step_count; i++) {
        l->step = p->steps[i].name;
        if (only && strcmp(only, l->step) != 0)
            continue;
        if (acl_step_asks_server(&p->steps[i], client))
            add_catch_all(l, l->step, true);
        else
            (void)!acl_ask_step(&p->steps[i], &q, nullptr, nullptr);
    }
}

static void listing_fini(struct acl_listing *l)
{
    arena_fini(&l->arena);
    free(l->entries);
}

void auth_dry_list_grants(const struct client_info *client, struct buffer *out)
{
    struct acl_listing l;

    listing_init(&l, client, nullptr);
    for (const struct acl_entry *e = l.entries; e < l.entries + l.count; e++) {
        if (e->allow && !e->is_any_topic)
            buffer_printf(out, "%.*s%c", VIEW_ARG(e->filter), '\0');
    }
    listing_fini(&l);
}

/* ---- comparing two entries ---- */

/* Whether the entry's topic covers all of `filter`, or overlaps it: what a strict subscription needs to be allowed, or denied. */
static bool reaches(const struct acl_entry *e, struct view filter, bool must_cover)
{
    struct acl_question q = { .access = &(struct auth_access){ .action = AUTH_SUBSCRIBE, .topic = filter },
                              .settings = &(struct acl_settings){ .strict_filters = true } };

    if (view_eq_str(e->filter, "$*"))
        return view_starts_with(filter, VIEW("$"));
    return e->is_any_topic || acl_topic_matches(&q, e->filter, e->is_exact && must_cover, false, must_cover);
}

static bool decides_all_of(const struct acl_entry *earlier, const struct acl_entry *e)
{
    if (earlier->asks_server || (e->qos & ~earlier->qos) || (e->retain & ~earlier->retain))
        return false;
    if (earlier->is_exact && !e->is_exact && topic_has_wildcard(earlier->filter))
        return false;
    return earlier->is_any_topic || (!e->is_any_topic && reaches(earlier, e->filter, true));
}

static bool may_overlap(const struct acl_entry *a, const struct acl_entry *b)
{
    return (a->actions & b->actions) && (a->qos & b->qos) &&
           (reaches(a, b->filter, false) || reaches(b, a->filter, false));
}

/* ---- rights ---- */

/* A denial matters only if something behind it would allow. */
static bool has_effect(const struct acl_listing *l, size_t i)
{
    for (size_t k = i + 1; !l->entries[i].allow && k < l->count; k++) {
        if (l->entries[k].allow && may_overlap(&l->entries[i], &l->entries[k]))
            return true;
    }
    return l->entries[i].allow && l->entries[i].actions;
}

static void tell_right(const struct acl_entry *e, auth_right_fn *fn, void *arg)
{
    struct buffer only = {};

    for (unsigned qos = 0; e->qos != ACL_QOS_ALL && qos <= 2; qos++) {
        if (e->qos & 1u << qos)
            buffer_printf(&only, "%s%u", buffer_len(&only) ? " or " : "QoS ", qos);
    }
    if (e->retain != ACL_RETAIN_ALL)
        buffer_printf(&only, "%s%sretained", buffer_len(&only) ? ", " : "", e->retain == ACL_RETAIN_NO ? "not " : "");
    if (e->is_exact && topic_has_wildcard(e->filter))
        buffer_printf(&only, "%sthis exact filter", buffer_len(&only) ? ", " : "");
    fn(arg, &(struct auth_right){ .permission = e->asks_server ? "ask"
                                                : e->allow     ? "allow"
                                                               : "deny",
                                  .action = e->actions == BOTH_ACTIONS        ? "all"
                                            : e->actions & 1u << AUTH_PUBLISH ? "publish"
                                                                              : "subscribe",
                                  .from = e->step,
                                  .filter = e->filter,
                                  .only = buffer_view(&only) });
    buffer_fini(&only);
}

void auth_dry_list_rights(const struct client_info *client, auth_right_fn *fn, void *arg)
{
    struct acl_listing l;

    listing_init(&l, client, client->superuser ? "" : nullptr);
    if (!client->superuser && auth_provider_wants_access())
        add_catch_all(&l, "exhook", true);
    if (client->superuser || acl_no_match_allows(acl_policy_in_force(), client))
        add_catch_all(&l, client->superuser ? "superuser" : "authorization.no_match", false);
    for (size_t i = 0; i < l.count; i++) {
        for (size_t k = 0; k < i && l.entries[i].actions; k++) {
            if (decides_all_of(&l.entries[k], &l.entries[i]))
                l.entries[i].actions &= (uint8_t)~l.entries[k].actions;
        }
    }
    for (size_t i = 0; i < l.count; i++) {
        if (has_effect(&l, i))
            tell_right(&l.entries[i], fn, arg);
    }
    listing_fini(&l);
}

/* ---- hidden denials ---- */

/* Appends a topic that matches `filter`, and `other` too if the two overlap. */
static void append_example(struct view filter, struct view other, struct buffer *out)
{
    struct view levels[2] = { VIEW_NONE, VIEW_NONE }, rests[2] = { filter, other };

    for (const char *separator = "";; separator = "/") {
        struct view chosen = VIEW("x");
        bool        has_more = false;

        for (size_t i = ARRAY_LEN(rests); i-- > 0;) {
            if (view_eq_str(levels[i], "#"))
                continue;
            if (!topic_next_level(&rests[i], &levels[i]))
                return;
            has_more = true;
            if (!topic_has_wildcard(levels[i]))
                chosen = levels[i];
        }
        if (!has_more)
            return;
        buffer_printf(out, "%s%.*s", separator, VIEW_ARG(chosen));
    }
}

/* Asks the policy in force. *rule is the last line of its explanation. */
static bool is_allowed_by(const struct client_info *client, const struct auth_access *a, const struct acl_entry *allow,
                          struct buffer *why, struct view *rule)
{
    const char *line_break;

    buffer_clear(why);
    if (auth_explain(client, a, why) != AUTH_ALLOWED)
        return false;
    *rule = (struct view){ buffer_view(why).p, buffer_len(why) - 1 };
    if (rule->len < allow->written.len || !view_eq(view_skip(*rule, rule->len - allow->written.len), allow->written))
        return false;
    line_break = memrchr(rule->p, '\n', rule->len - allow->written.len);
    if (line_break)
        *rule = view_skip(*rule, (size_t)(line_break + 1 - rule->p));
    return view_starts_with(*rule, view_of(allow->list));
}

/* Within one list, an allow for fewer topics or clients is the usual way to write an exception. So is any allow before the final
 * denial of everything for everybody, or before that of one exact filter, such as {eq, "#"}, which protects no topic. */
static bool is_exception(const struct acl_entry *allow, const struct acl_entry *denial)
{
    bool is_for_all = !denial->has_condition &&
                      (strcmp(denial->step, "file") == 0 || strcmp(denial->list, "built_in_database all") == 0);

    if (is_for_all && (denial->is_exact ? topic_has_wildcard(denial->filter) : view_eq_str(denial->filter, "#")))
        return true;
    return strcmp(allow->list, denial->list) == 0 &&
           (!decides_all_of(allow, denial) || (allow->has_condition && !denial->has_condition));
}

static void tell_if_hidden(const struct client_info *client, const struct acl_entry *allow,
                           const struct acl_entry *denial, auth_hidden_denial_fn *fn, void *arg)
{
    struct buffer             topic = {}, why = {};
    struct auth_hidden_denial hidden = { .denial = denial->written,
                                         .denial_step = denial->step,
                                         .allow_step = allow->step,
                                         .is_same_list = strcmp(allow->list, denial->list) == 0,
                                         .denies_every_topic = view_eq_str(denial->filter, "#"),
                                         .access = { .qos = (uint8_t)__builtin_ctz(allow->qos & denial->qos),
                                                     .retain = !(allow->retain & denial->retain & ACL_RETAIN_NO) } };

    if (allow->is_exact || denial->is_exact)
        buffer_append_view(&topic, allow->is_exact ? allow->filter : denial->filter);
    else
        append_example(denial->filter, allow->filter, &topic);
    hidden.access.topic = buffer_view(&topic);
    for (enum auth_action action = AUTH_PUBLISH; action <= AUTH_SUBSCRIBE; action++) {
        bool can_publish = (allow->retain & denial->retain) && topic_name_valid(hidden.access.topic);

        hidden.access.action = action;
        if ((allow->actions & denial->actions & 1u << action) && (action == AUTH_SUBSCRIBE || can_publish) &&
            reaches(denial, hidden.access.topic, true) &&
            is_allowed_by(client, &hidden.access, allow, &why, &hidden.allow)) {
            fn(arg, &hidden);
            break;
        }
    }
    buffer_fini(&topic);
    buffer_fini(&why);
}

static bool is_among(const struct acl_entry *e, const struct auth_saved_rules *saved)
{
    return strcmp(e->step, saved->step) == 0 && (!saved->list || strcmp(e->list, saved->list) == 0) &&
           (!e->allow || saved->with_allows);
}

/* Most clients have nothing to do with one role, and are spared the listing of all the others. */
static bool has_saved_rule(const struct client_info *client, const struct auth_saved_rules *saved)
{
    struct acl_listing l;
    bool               has_one = false;

    listing_init(&l, client, saved->step);
    for (size_t i = 0; i < l.count; i++)
        has_one |= is_among(&l.entries[i], saved);
    listing_fini(&l);
    return has_one;
}

void auth_dry_find_hidden_denials(const struct client_info *client, const struct auth_saved_rules *saved,
                                  auth_hidden_denial_fn *fn, void *arg)
{
    struct acl_listing l;

    if (!has_saved_rule(client, saved))
        return;
    listing_init(&l, client, nullptr);
    for (const struct acl_entry *denial = l.entries; denial < l.entries + l.count; denial++) {
        for (const struct acl_entry *allow = l.entries; !denial->allow && allow < denial; allow++) {
            if (allow->allow && !allow->asks_server && (is_among(denial, saved) || is_among(allow, saved)) &&
                may_overlap(allow, denial) && !is_exception(allow, denial))
                tell_if_hidden(client, allow, denial, fn, arg);
        }
    }
    listing_fini(&l);
}
