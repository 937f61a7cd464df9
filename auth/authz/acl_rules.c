/* acl_rules.c - gates, and what is behind them. */
#include "auth/authz/acl_rules.h"

#include <stdlib.h>

#include "auth/acl_topic_check.h"
#include "auth/authz/acl_listing.h"
#include "auth/client_info.h"
#include "auth/directory_name.h"
#include "broker/lib/base/arena_small.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/expr/regex.h"
#include "broker/lib/mqtt/topic.h"

#define GATED_FROM 8    /* rules; fewer are looked at one by one sooner than the hashes are made */

enum { GATE_ANY, GATE_CLIENT_ID, GATE_USERNAME };

struct gate {
    uint32_t who;        /* hash of the value wanted; 0 for GATE_ANY */
    uint32_t topic;      /* hash of the first `levels` levels; 0 for none */
    uint32_t later;      /* hash of the literal levels after those, such as behind a + */
    uint8_t  later_set;  /* a bit for each of them */
    uint8_t  who_kind;
    uint8_t  levels;
    uint8_t  actions;
};

struct regex_link {
    struct regex      *regex;
    struct regex_link *next;
};

struct acl_rules {
    char              *name;
    struct arena       arena;      /* all that rules point to */
    struct regex_link *regexes;
    struct acl_rule   *rules;
    struct gate       *gates;
    size_t             count;
    size_t             capacity;
    struct acl_fault  *faults;
};

struct acl_builder {
    struct acl_rules *rules;
    struct acl_fault *last_fault;
};

/* ---- gates ---- */

static uint32_t hash_text(struct view v, uint32_t seed)
{
    uint64_t h = hash_bytes_seeded(v.p, v.len, hash_seed ^ seed);

    return (uint32_t)(h ^ h >> 32);
}

/* Hashes of the first 1, 2 ... levels go to hashes[1 ...]; stops at a level that is not literal. Returns how many. */
static unsigned hash_levels(struct view topic, bool literal, uint32_t *hashes)
{
    struct view level;
    unsigned    n = 0;

    hashes[0] = 0;
    while (n < ACL_LEVELS && topic_next_level(&topic, &level)) {
        if (!literal && (view_find(level, '+') < level.len || view_find(level, '#') < level.len ||
                         view_find(level, '$') + 1 < level.len))    /* a ${placeholder} perhaps */
            break;
        hashes[n + 1] = hash_text(level, hashes[n]);
        n++;
    }
    return n;
}

/* What all topics of a rule begin with. */
static void gate_topics(struct gate *g, const struct acl_rule *rule)
{
    uint32_t common[ACL_LEVELS + 1], hashes[ACL_LEVELS + 1];
    unsigned levels = 0;

    if (rule->any_topic || !rule->topics)
        return;
    levels = hash_levels(rule->topics->text, rule->topics->exact, common);
    for (const struct acl_topic *t = rule->topics->next; t; t = t->next) {
        levels = min_u32(levels, hash_levels(t->text, t->exact, hashes));
        while (levels > 0 && hashes[levels] != common[levels])
            levels--;
    }
    g->levels = (uint8_t)levels;
    g->topic = common[levels];
}

/* Returns the set of literal levels. A placeholder ends a filter's set, because its value may have several levels. */
static unsigned hash_each_level(struct view topic, bool is_filter, uint32_t hashes[static ACL_LEVELS])
{
    struct view level;
    unsigned    set = 0;

    memset(hashes, 0, ACL_LEVELS * sizeof(*hashes));
    for (unsigned i = 0; i < ACL_LEVELS && topic_next_level(&topic, &level); i++) {
        if (is_filter && (view_find(level, '#') < level.len || view_find(level, '$') < level.len))
            break;
        hashes[i] = hash_text(level, i);
        set |= (unsigned)!view_eq_str(level, "+") << i;
    }
    return set;
}

static uint32_t hash_level_set(const uint32_t hashes[static ACL_LEVELS], unsigned set)
{
    uint32_t sum = 0;

    for (; set; set &= set - 1)
        sum += hashes[__builtin_ctz(set)];
    return sum;
}

/* The literal levels that all topics of a rule share after their common beginning. */
static void gate_later_levels(struct gate *g, const struct acl_rule *rule)
{
    uint32_t first[ACL_LEVELS], other[ACL_LEVELS];
    unsigned set;

    if (rule->any_topic || !rule->topics)
        return;
    set = hash_each_level(rule->topics->text, true, first) >> g->levels << g->levels;
    for (const struct acl_topic *t = rule->topics->next; t; t = t->next) {
        set &= hash_each_level(t->text, true, other);
        for (unsigned i = 0; i < ACL_LEVELS; i++)
            set &= ~((unsigned)(first[i] != other[i]) << i);
    }
    g->later_set = (uint8_t)set;
    g->later = hash_level_set(first, set);
}

static bool later_levels_differ(const struct gate *g, struct acl_question *q)
{
    if (!g->later_set || q->access->action != AUTH_PUBLISH || q->name.p)
        return false;
    if (!q->has_levels)
        (void)hash_each_level(q->access->topic, false, q->level);
    q->has_levels = true;
    return hash_level_set(q->level, g->later_set) != g->later;
}

static void gate_who(struct gate *g, const struct acl_who *who)
{
    bool client_id, username;

    if (!who)
        return;
    if (who->kind == ACL_WHO_AND) {
        for (const struct acl_who *part = who->parts; part && g->who_kind == GATE_ANY; part = part->next)
            gate_who(g, part);
        return;
    }
    client_id = view_eq_str(who->field, "clientid");
    username = view_eq_str(who->field, "username");
    if (who->kind != ACL_WHO_TEXT || (!client_id && !username))
        return;
    g->who_kind = client_id ? GATE_CLIENT_ID : GATE_USERNAME;
    g->who = hash_text(who->text, 0);
}

void acl_question_init(struct acl_question *q, const struct client_info *client, const struct auth_access *access,
                       const struct acl_settings *settings)
{
    q->client = client;
    q->access = access;
    q->settings = settings;
    q->name = VIEW_NONE;
    q->listing = NULL;
    q->is_for_births = false;
    q->sends_directory_name = false;
    q->hashed = false;
}

static void make_hashes(struct acl_question *q)
{
    const struct client_info *client = q->client;
    unsigned                  levels;

    q->who[GATE_ANY] = 0;
    q->who[GATE_CLIENT_ID] = hash_text(client->client_id, 0);
    q->who[GATE_USERNAME] = client->has_username ? hash_text(client->username, 0) : 0;
    /* A filter that is asked for may reach what it does not begin with. */
    q->topic_mask = q->access->action == AUTH_PUBLISH ? UINT32_MAX : 0;
    levels = hash_levels(q->access->topic, true, q->topic);
    for (unsigned i = levels + 1; i <= ACL_LEVELS; i++)
        q->topic[i] = 0;
    q->has_levels = false;
    q->hashed = true;
}

/* ---- who ---- */

/* SANs are lists: one name that fits is enough. */
static bool any_item(struct view list, const struct acl_who *who, bool when_too_hard)
{
    while (list.len) {
        struct view       item = { list.p, view_find(list, '\0') };
        enum regex_result r = REGEX_NO_MATCH;

        if (who->kind == ACL_WHO_TEXT ? view_eq(item, who->text)
                                      : (r = regex_search(who->regex, item, 0, NULL)) == REGEX_MATCH)
            return true;
        if (r == REGEX_TOO_HARD && when_too_hard)
            return true;
        list = view_skip(list, min_size(item.len + 1, list.len));
    }
    return false;
}

static bool field_matches(const struct acl_who *who, const struct client_info *client, bool when_too_hard)
{
    struct view value;
    char        number[64];

    if (client_info_lookup_list(client, who->field, &value))
        return any_item(value, who, when_too_hard);
    if (!client_info_lookup(client, who->field, number, sizeof(number), &value))
        return false;
    if (who->kind == ACL_WHO_TEXT)
        return view_eq(value, who->text);
    switch (regex_search(who->regex, value, 0, NULL)) {
    case REGEX_MATCH:    return true;
    case REGEX_NO_MATCH: return false;
    case REGEX_TOO_HARD: return when_too_hard;
    }
    return false;
}

static bool directory_name_matches(const struct acl_who *who, const struct client_info *client)
{
    struct view name = directory_user_of(client);

    if (name.len == 0 || !view_eq_str(who->field, "username"))
        return false;
    return who->kind == ACL_WHO_TEXT ? directory_names_match(name, who->text) : any_item(name, who, true);
}

/* when_too_hard: what an expression is that this client's name keeps busy for too long. A rule that denies then
 * denies, one that allows does not. */
bool acl_who_matches(const struct acl_who *who, const struct client_info *client, bool when_too_hard)
{
    if (!who)
        return true;
    switch (who->kind) {
    case ACL_WHO_ALL:     return true;
    case ACL_WHO_NOBODY:  return false;
    case ACL_WHO_TEXT:
    case ACL_WHO_REGEX: /* when_too_hard is true for a deny rule, which holds for a claimed name too */
        if (UNLIKELY(client_info_name_is_unproved(client)) && !when_too_hard && view_eq_str(who->field, "username"))
            return false;
        return field_matches(who, client, when_too_hard) || (when_too_hard && directory_name_matches(who, client));
    case ACL_WHO_NETWORK: return netmask_contains(&who->network, &client->peer_host);
    case ACL_WHO_AND:
        for (const struct acl_who *part = who->parts; part; part = part->next)
            if (!acl_who_matches(part, client, when_too_hard))
                return false;
        return true;
    case ACL_WHO_OR:
        for (const struct acl_who *part = who->parts; part; part = part->next)
            if (acl_who_matches(part, client, when_too_hard))
                return true;
        return false;
    }
    return false;
}

/* ---- matching ---- */

static bool topics_match(const struct acl_rule *rule, const struct acl_question *q)
{
    if (rule->any_topic)
        return rule->allow || !q->name.p;
    if (rule->any_dollar_topic) /* but not the name of a stream or queue, whose topics decide */
        return !q->name.p && view_starts_with(q->access->topic, VIEW("$"));
    for (const struct acl_topic *t = rule->topics; t; t = t->next)
        if (acl_topic_matches(q, t->text, t->exact, t->has_template, rule->allow))
            return true;
    return false;
}

struct acl_question acl_question_by_directory_name(const struct acl_question *q, struct client_info *client)
{
    struct acl_question renamed = *q;

    *client = *q->client;
    client->username = directory_name_of(q->client);
    renamed.client = client;
    return renamed;
}

static bool topics_match_directory_name(const struct acl_rule *rule, const struct acl_question *q)
{
    struct client_info  client;
    struct acl_question renamed = acl_question_by_directory_name(q, &client);

    return topics_match(rule, &renamed);
}

static bool rule_matches(const struct acl_rule *rule, const struct acl_question *q)
{
    const struct auth_access *a = q->access;

    if (!(rule->qos & 1u << a->qos))
        return false;
    if (a->action == AUTH_PUBLISH && !(rule->retain & (a->retain ? ACL_RETAIN_YES : ACL_RETAIN_NO)))
        return false;
    if (!acl_who_matches(rule->who, q->client, !rule->allow))
        return false;
    return topics_match(rule, q) ||
           (!rule->allow && directory_name_of(q->client).len > 0 && topics_match_directory_name(rule, q));
}

const struct acl_rule *acl_rules_match(const struct acl_rules *r, struct acl_question *q)
{
    bool gated = r->count >= GATED_FROM && directory_name_of(q->client).len == 0;
    bool gates_denials = directory_user_of(q->client).len == 0;

    if (UNLIKELY(q->listing != NULL)) {
        for (size_t i = 0; i < r->count; i++)
            acl_listing_add(q, r, &r->rules[i]);
        return NULL;
    }
    if (gated && !q->hashed)
        make_hashes(q);
    for (size_t i = 0; i < r->count; i++) {
        const struct gate *g = &r->gates[i];

        if (gated && ((q->who[g->who_kind] ^ g->who) | ((q->topic[g->levels] ^ g->topic) & q->topic_mask)) &&
            (gates_denials || r->rules[i].allow))
            continue;
        if (gated && later_levels_differ(g, q))
            continue;
        if ((g->actions & 1u << q->access->action) && rule_matches(&r->rules[i], q))
            return &r->rules[i];
    }
    return NULL;
}

/* ---- building ---- */

struct acl_builder *acl_builder_new(const char *name)
{
    struct acl_builder *b = mem_zalloc(sizeof(*b));

    b->rules = mem_zalloc(sizeof(*b->rules));
    b->rules->name = mem_strdup(name);
    arena_init_small(&b->rules->arena, KIB); /* each user may have a list */
    return b;
}

struct arena *acl_builder_arena(struct acl_builder *b)
{
    return &b->rules->arena;
}

enum status acl_builder_regex(struct acl_builder *b, struct view pattern, struct regex **out, char *error,
                              size_t error_size)
{
    struct regex_link *link;
    struct regex      *regex;
    enum status        st = regex_compile(pattern, error, error_size, &regex);

    if (st != ST_OK)
        return st;
    link = arena_alloc(&b->rules->arena, sizeof(*link));
    *link = (struct regex_link){ regex, b->rules->regexes };
    b->rules->regexes = link;
    *out = regex;
    return ST_OK;
}

struct acl_topic *acl_builder_topic(struct acl_builder *b, struct view text)
{
    struct acl_topic *t = arena_alloc(&b->rules->arena, sizeof(*t));

    *t = (struct acl_topic){ .exact = view_starts_with(text, VIEW("eq ")) };
    if (t->exact)
        text = view_skip(text, 3);
    t->text = arena_copy(&b->rules->arena, text);
    for (size_t at = view_find(text, '$'); !t->has_template && at + 1 < text.len;
         at += 1 + view_find(view_skip(text, at + 1), '$'))
        t->has_template = text.p[at + 1] == '{';
    return t;
}

void acl_builder_fault(struct acl_builder *b, const struct acl_rule *rule, struct view why)
{
    struct arena     *arena = &b->rules->arena;
    struct acl_fault *fault = arena_alloc(arena, sizeof(*fault));
    const char       *effect = rule->allow ? "the rule allows nothing there" : "the rule denies all that it may mean";

    *fault = (struct acl_fault){ NULL, rule->line, arena_printf(arena, "%.*s; %s", VIEW_ARG(why), effect) };
    *(b->last_fault ? &b->last_fault->next : &b->rules->faults) = fault;
    b->last_fault = fault;
}

static void close_wrong_topics(struct acl_builder *b, struct acl_rule *rule)
{
    struct buffer text = { 0 };

    for (struct acl_topic **at = &rule->topics; *at;) {
        struct acl_topic *topic = *at;

        buffer_clear(&text);
        if (!topic->exact && !acl_topic_check(topic->text, &text)) {
            acl_builder_fault(b, rule, buffer_view(&text));
            if (rule->allow || topic->text.len == 0) {
                *at = topic->next;
                continue;
            }
            buffer_clear(&text);
            acl_topic_widen(topic->text, &text);
            topic->text = arena_copy(&b->rules->arena, buffer_view(&text));
        }
        at = &topic->next;
    }
    buffer_fini(&text);
}

void acl_builder_add(struct acl_builder *b, const struct acl_rule *rule)
{
    struct acl_rules *r = b->rules;
    struct gate       g = { .actions = rule->actions };

    if (r->count == r->capacity) {
        r->capacity = r->capacity ? 2 * r->capacity : 8;
        r->rules = mem_realloc(r->rules, r->capacity * sizeof(r->rules[0]));
        r->gates = mem_realloc(r->gates, r->capacity * sizeof(r->gates[0]));
    }
    r->rules[r->count] = *rule;
    close_wrong_topics(b, &r->rules[r->count]);
    gate_who(&g, rule->who);
    gate_topics(&g, &r->rules[r->count]);
    gate_later_levels(&g, &r->rules[r->count]);
    r->gates[r->count++] = g;
}

struct acl_rules *acl_builder_finish(struct acl_builder *b)
{
    struct acl_rules *r = b->rules;

    free(b);
    return r;
}

void acl_builder_abandon(struct acl_builder *b)
{
    if (b)
        acl_rules_free(acl_builder_finish(b));
}

void acl_rules_free(struct acl_rules *r)
{
    if (!r)
        return;
    for (const struct regex_link *link = r->regexes; link; link = link->next)
        regex_free(link->regex);
    arena_fini(&r->arena);
    free(r->rules);
    free(r->gates);
    free(r->name);
    free(r);
}

const char *acl_rules_name(const struct acl_rules *r)
{
    return r->name;
}

const struct acl_fault *acl_rules_faults(const struct acl_rules *r)
{
    return r->faults;
}

size_t acl_rules_count(const struct acl_rules *r)
{
    return r->count;
}

static bool is_about_everything(const struct acl_rule *rule)
{
    bool has_all_topics = rule->any_topic;

    for (const struct acl_topic *t = rule->topics; t; t = t->next)
        has_all_topics |= !t->exact && view_eq_str(t->text, "#");
    return has_all_topics && (!rule->who || rule->who->kind == ACL_WHO_ALL) && rule->qos == ACL_QOS_ALL &&
           rule->retain == ACL_RETAIN_ALL && rule->actions == (1u << AUTH_PUBLISH | 1u << AUTH_SUBSCRIBE);
}

const struct acl_rule *acl_rules_find_allow_all(const struct acl_rules *r)
{
    for (size_t i = 0; i < r->count; i++) {
        if (is_about_everything(&r->rules[i]))
            return r->rules[i].allow ? &r->rules[i] : NULL;
    }
    return NULL;
}

static bool excludes_other_hosts(const struct acl_who *who)
{
    const struct in6_addr *address = &who->network.address;

    return who->kind == ACL_WHO_NOBODY || (who->kind == ACL_WHO_NETWORK && who->network.bits >= 104 &&
                                           IN6_IS_ADDR_V4MAPPED(address) && address->s6_addr[12] == 127);
}

bool acl_rules_may_allow_other_hosts(const struct acl_rules *r)
{
    for (const struct acl_rule *rule = r->rules; r->count > 0 && rule < r->rules + r->count; rule++) {
        bool has_plain_topic = rule->any_topic;

        for (const struct acl_topic *t = rule->topics; t; t = t->next)
            has_plain_topic |= !view_starts_with(t->text, VIEW("$")) || view_starts_with(t->text, VIEW("${"));
        if (rule->allow && has_plain_topic && !(rule->who && excludes_other_hosts(rule->who)))
            return true;
    }
    return false;
}

uint64_t acl_rules_digest(const struct acl_rules *rules, uint64_t seed)
{
    for (size_t i = 0; i < rules->count; i++)
        seed = hash_bytes_seeded(rules->rules[i].written.p, rules->rules[i].written.len, seed);
    return seed;
}
