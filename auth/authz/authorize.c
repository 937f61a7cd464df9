/* authorize.c - a question on its way through the policy. */
#include "auth/authorize.h"

#include <stdio.h>
#include <stdlib.h>

#include "auth/authz/acl_in_force.h"
#include "auth/authz/acl_inquiry.h"
#include "auth/changes.h"
#include "auth/client_acl.h"
#include "auth/directory_name.h"
#include "auth/provider.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/mqtt/topic.h"

static _Thread_local const char *decided_by = "default";

const char *auth_decided_by(void)
{
    return decided_by;
}

static _Thread_local bool has_provider_failed;

bool auth_provider_has_failed(void)
{
    return has_provider_failed;
}

const char *auth_failure_name(void)
{
    return strcmp(decided_by, "exhook") == 0 ? "exhook_failed" : "authorization_failed";
}

/* ---- the verdict ---- */

static enum auth_verdict count(bool allowed, const char *by)
{
    decided_by = by;
    if (!allowed)
        has_provider_failed = false;
    metric_inc(allowed ? METRIC_AUTHORIZATION_ALLOW : METRIC_AUTHORIZATION_DENY);
    return allowed ? AUTH_ALLOWED : AUTH_DENIED;
}

static bool is_excluded(const struct acl_policy *p, struct view topic)
{
    for (size_t i = 0; i < p->cache_exclude_count; i++)
        if (topic_matches(view_of(p->cache_excludes[i]), topic))
            return true;
    return false;
}

static bool remembers(const struct acl_policy *p)
{
    return p->remembers || (auth_provider_wants_access() && p->cache.max_size > 0);
}

static void remember(const struct acl_policy *p, struct client_info *client, const struct auth_access *a, bool allowed)
{
    const struct client_acl *acl = client_info_acl(client);
    struct acl_cache_limits  limits = p->cache;

    if (!remembers(p) || is_excluded(p, a->topic))
        return;
    if (acl && acl->expires_unix_ms) {
        uint64_t now_ms = clock_unix_ms();

        limits.ttl_ms = min_u64(limits.ttl_ms, acl->expires_unix_ms > now_ms ? acl->expires_unix_ms - now_ms : 0);
    }
    acl_cache_put(client_info_decisions(client), acl_policy_version(p), a, allowed, &limits);
}

/* `by`: who gave the answer, unless nobody did. An answer to an `inquiry` during which the rules have changed is not cached. */
static enum auth_verdict conclude(const struct acl_policy *p, struct client_info *client, const struct auth_access *a,
                                  enum acl_answer answer, const char *by, const struct auth_question *inquiry)
{
    bool allowed = answer == ACL_IGNORE ? acl_no_match_allows(p, client) : answer == ACL_ALLOW;

    metric_inc(answer == ACL_IGNORE  ? METRIC_AUTHORIZATION_NOMATCH
               : answer == ACL_ALLOW ? METRIC_AUTHORIZATION_MATCHED_ALLOW
                                     : METRIC_AUTHORIZATION_MATCHED_DENY);
    if (!inquiry || inquiry->version == acl_policy_version(p))
        remember(p, client, a, allowed);
    return count(allowed, answer == ACL_IGNORE ? "default" : by);
}

/* Its rules deny everything then. The legacy profile leaves a client connected if its authenticator says so, as EMQX does. */
static bool must_log_in_again(const struct acl_policy *p, const struct client_info *client)
{
    const struct client_acl *acl = client_info_acl(client);

    return acl && acl->expires_unix_ms && clock_unix_ms() >= acl->expires_unix_ms &&
           (p->denies_on_failure || client->_login->expires_unix_ms != 0);
}

bool auth_must_log_in_again(const struct client_info *client)
{
    return !client->superuser && must_log_in_again(acl_policy_in_force(), client);
}

/* A denial that stands in for a source's answer, or for a new login, is not cached. */
static enum auth_verdict conclude_question(const struct acl_policy *p, struct client_info *client,
                                           const struct auth_access *a, enum acl_answer answer, const char *by,
                                           const struct auth_question *inquiry)
{
    bool lacks_answer = inquiry && inquiry->source_failed && p->denies_on_failure;

    if (answer != ACL_DENY || !(lacks_answer || must_log_in_again(p, client)))
        return conclude(p, client, a, answer, by, inquiry);
    (void)count(false, by);
    has_provider_failed = true;
    return AUTH_DENIED;
}

void auth_decisions_each(const struct client_info *client, uint64_t now_ms, auth_decision_fn *fn, void *arg)
{
    const struct acl_policy *p = acl_policy_in_force();

    if (client->_login && remembers(p))
        acl_cache_each(client->_login->decisions, acl_policy_version(p), now_ms, fn, arg);
}

void auth_decisions_forget(struct client_info *client)
{
    if (!client->_login)
        return;
    acl_cache_free(client->_login->decisions);
    client->_login->decisions = NULL;
}

/* ---- asking ---- */

static struct auth_question *question_new(struct acl_policy *p, struct client_info *client, const struct auth_access *a)
{
    struct auth_question *x = mem_alloc(sizeof(*x) + a->topic.len);

    *x = (struct auth_question){ .policy = p, .client = client, .access = *a, .version = acl_policy_version(p) };
    atomic_fetch_add_explicit(&p->refs, 1, memory_order_relaxed);
    memcpy(x->text, a->topic.p, a->topic.len);
    x->access.topic.p = x->text;
    return x;
}

static void forget_births(struct auth_question *x)
{
    if (x->births)
        buffer_fini(&x->births->filter);
    free(x->births);
    x->births = NULL;
}

void acl_inquiry_free(struct auth_question *x)
{
    if (!x)
        return;
    forget_births(x);
    acl_policy_unref(x->policy);
    free(x);
}

static void count_answer(const struct acl_step *s, enum acl_answer answer)
{
    if (s->counted && answer != ACL_LATER)
        metric_inc(answer == ACL_ALLOW  ? s->counted->allow
                   : answer == ACL_DENY ? s->counted->deny
                                        : s->counted->nomatch);
}

/* In EMQX's words; of ours, roles. */
static const char *type_of(const struct acl_step *s)
{
    return s->counted ? s->counted->type : s->ops ? s->ops->type : "role";
}

static void go_on(struct auth_question *x, unsigned next, enum acl_answer answer, const char *by);

/* What stands in for a missing answer is not cached, and ends no subscription. */
static void on_provider_answer(void *question, enum provider_answer given)
{
    struct auth_question *x = question;
    bool                  is_missing = given == PROVIDER_FAILED || given == PROVIDER_SKIPPED;
    enum acl_answer       answer = given == PROVIDER_IGNORE ? ACL_IGNORE : given == PROVIDER_ALLOW ? ACL_ALLOW : ACL_DENY;
    bool                  allowed;

    x->source_failed |= is_missing;
    if (!x->done) {
        acl_inquiry_free(x);
        return;
    }
    if (x->births && given != PROVIDER_DENY && given != PROVIDER_FAILED) {
        go_on(x, 0, ACL_ALLOW, "exhook");
        return;
    }
    if (x->reviewed)
        allowed = answer == ACL_IGNORE ? acl_no_match_allows(x->policy, x->client) : answer == ACL_ALLOW;
    else if (is_missing)
        allowed =
            count(given == PROVIDER_SKIPPED && acl_no_match_allows(x->policy, x->client), "exhook") == AUTH_ALLOWED;
    else
        allowed = conclude(x->policy, x->client, &x->access, answer, "exhook", x) == AUTH_ALLOWED;
    has_provider_failed = is_missing;
    x->done(x->arg, allowed);
    has_provider_failed = false;
    acl_inquiry_free(x);
}

/* A database is first asked about the directory's spelling of the user name. Of that answer, only a denial counts.
 * An HTTP server is not, because it may deny every name that it does not know. */
static enum acl_answer ask_about_both_names(const struct acl_step *s, struct acl_question *q, struct auth_question *x)
{
    enum acl_answer answer = ACL_IGNORE;

    if (x)
        x->directory_denials = 0;
    if (x && s->ops != &acl_http_source && directory_name_of(q->client).len > 0 && acl_step_asks_server(s, q->client)) {
        struct acl_question first = *q;

        first.sends_directory_name = x->awaits_directory_name = true;
        answer = acl_ask_step(s, &first, x, NULL);
        x->awaits_directory_name = answer == ACL_LATER;
    }
    return answer == ACL_LATER || answer == ACL_DENY ? answer : acl_ask_step(s, q, x, NULL);
}

enum acl_answer acl_ask_steps(struct acl_policy *p, unsigned from, struct acl_question *q, struct client_info *client,
                              struct auth_question **inquiry, const char **by)
{
    for (unsigned i = from; i < p->step_count; i++) {
        const struct acl_step *s = &p->steps[i];
        enum acl_answer        answer;

        if (s->ops && !*inquiry)
            *inquiry = question_new(p, client, q->access);
        if (*inquiry)
            (*inquiry)->step = i;
        answer = ask_about_both_names(s, q, *inquiry);
        count_answer(s, answer);
        if (answer != ACL_IGNORE) {
            *by = type_of(s);
            return answer;
        }
    }
    if (!auth_provider_wants_access())
        return ACL_IGNORE;
    if (!*inquiry)
        *inquiry = question_new(p, client, q->access);
    auth_provider.ops->authorize(client, q->access, q->is_for_births || acl_no_match_allows(p, client),
                                 on_provider_answer, *inquiry);
    return ACL_LATER;
}

/* `answer` is that about the births. Unless it denies them, the request itself is decided. */
static enum acl_answer ask_after_births(struct auth_question *x, enum acl_answer answer, const char **by)
{
    struct acl_question q;

    if (answer == ACL_LATER || answer == ACL_DENY)
        return answer;
    forget_births(x);
    acl_question_init(&q, x->client, &x->access, &x->policy->settings);
    *by = "client_info";
    answer = acl_ask_login(client_info_acl(x->client), &q, NULL);
    return answer == ACL_IGNORE ? acl_ask_steps(x->policy, 0, &q, x->client, &x, by) : answer;
}

enum acl_answer acl_ask_births_first(struct acl_policy *p, const struct acl_question *q, struct client_info *client,
                                     struct auth_question **inquiry, const char **by)
{
    struct auth_question *x = question_new(p, client, q->access);
    enum acl_answer       answer;

    *inquiry = x;
    x->births = mem_alloc(sizeof(*x->births));
    (void)acl_births_init(x->births, q);
    answer = acl_ask_login(client_info_acl(client), &x->births->question, NULL);
    if (answer == ACL_IGNORE)
        answer = acl_ask_steps(p, 0, &x->births->question, client, &x, by);
    return ask_after_births(x, answer, by);
}

static enum auth_verdict decide(struct acl_policy *p, struct client_info *client, const struct auth_access *a,
                                auth_verdict_fn *done, void *arg, struct auth_question **question)
{
    struct auth_question *inquiry = NULL;
    struct acl_question   q;
    enum acl_answer       answer;
    const char           *by = "client_info";
    bool                  allowed;

    if (remembers(p)) {
        if (client->_login && acl_cache_find(client->_login->decisions, acl_policy_version(p), a, &allowed)) {
            metric_inc(METRIC_AUTHORIZATION_CACHE_HIT);
            return count(allowed, "cache");
        }
        metric_inc(METRIC_AUTHORIZATION_CACHE_MISS);
    }
    acl_question_init(&q, client, a, &p->settings);
    answer = acl_ask_first(p, &q, NULL);
    if (answer != ACL_DENY && acl_needs_births_inquiry(p, &q))
        answer = acl_ask_births_first(p, &q, client, &inquiry, &by);
    else if (answer == ACL_IGNORE)
        answer = acl_ask_steps(p, 0, &q, client, &inquiry, &by);
    if (answer == ACL_LATER) {
        inquiry->done = done;
        inquiry->arg = arg;
        *question = inquiry;
        return AUTH_ASKING;
    }
    allowed = conclude_question(p, client, a, answer, by, inquiry) == AUTH_ALLOWED;
    acl_inquiry_free(inquiry);
    return allowed ? AUTH_ALLOWED : AUTH_DENIED;
}

/* Rules see topics as the router does, if they are meant to. */
static enum auth_verdict decide_mounted(struct acl_policy *p, struct client_info *client, const struct auth_access *a,
                                        auth_verdict_fn *done, void *arg, struct auth_question **question)
{
    struct buffer      topic;
    struct auth_access mounted = acl_mounted_access(p, client, a, &topic);
    enum auth_verdict  verdict = decide(p, client, &mounted, done, arg, question);

    buffer_fini(&topic);
    return verdict;
}

enum auth_verdict auth_authorize(struct client_info *client, const struct auth_access *a, auth_verdict_fn *done,
                                 void *arg, struct auth_question **question)
{
    struct acl_policy *p = acl_policy_in_force();

    metric_inc(METRIC_CLIENT_AUTHORIZE);
    if (UNLIKELY(client->superuser)) {
        metric_inc(METRIC_AUTHORIZATION_SUPERUSER);
        return count(true, "superuser");
    }
    if (LIKELY(p->step_count == 0 && !client_info_acl(client) && !auth_provider_wants_access())) {
        metric_inc(METRIC_AUTHORIZATION_NOMATCH);
        return count(acl_no_match_allows(p, client), "default");
    }
    if (UNLIKELY(p->settings.include_mountpoint && client_info_mountpoint(client).len > 0))
        return decide_mounted(p, client, a, done, arg, question);
    return decide(p, client, a, done, arg, question);
}

/* ---- answers of sources ---- */

enum acl_answer acl_source_failed(struct auth_question *x)
{
    x->source_failed = true;
    return x->policy->denies_on_failure ? ACL_DENY : ACL_IGNORE;
}

/* A server has answered; with ACL_IGNORE, step `next` follows. Ends the question, unless another server is asked. */
static void go_on(struct auth_question *x, unsigned next, enum acl_answer answer, const char *by)
{
    struct acl_question q;
    bool                allowed;

    if (answer == ACL_IGNORE && acl_source_question(x, &q))
        answer = acl_ask_steps(x->policy, next, &q, x->client, &x, &by);
    if (x->done && x->births)
        answer = ask_after_births(x, answer, &by);
    if (answer == ACL_LATER)
        return;
    if (x->done && x->reviewed) {
        x->done(x->arg, answer == ACL_IGNORE ? acl_no_match_allows(x->policy, x->client) : answer == ACL_ALLOW);
    } else if (x->done) {
        allowed = conclude_question(x->policy, x->client, &x->access, answer, by, x) == AUTH_ALLOWED;
        x->done(x->arg, allowed);
    }
    acl_inquiry_free(x);
}

void acl_source_answer(struct auth_question *x, enum acl_answer answer)
{
    const struct acl_step *s = &x->policy->steps[x->step];
    unsigned               next = x->step + 1;
    bool                   was_about_directory_name = x->awaits_directory_name;
    struct acl_question    q;

    assert(answer != ACL_LATER);
    x->awaits_directory_name = false;
    if (was_about_directory_name && answer != ACL_DENY && acl_source_question(x, &q))
        answer = acl_ask_step(s, &q, x, NULL);
    if (answer == ACL_LATER)
        return;
    if (answer == ACL_SKIP_NEXT) {
        next += next < x->policy->step_count && x->policy->steps[next].ops == s->ops;
        answer = ACL_IGNORE;
    }
    if (answer == ACL_ALLOW && x->done && acl_standing_in(s, x->client) != STANDING_FULL)
        answer = ACL_IGNORE;
    count_answer(s, answer);
    go_on(x, next, answer, type_of(s));
}

bool acl_source_question(struct auth_question *x, struct acl_question *out)
{
    if (!x->done)
        return false;
    if (x->births)
        *out = x->births->question;
    else
        acl_question_init(out, x->client, &x->access, &x->policy->settings);
    return true;
}

void auth_question_cancel(struct auth_question *q)
{
    if (q)
        q->done = NULL;
}
