#pragma once
/* policy.h - a policy from settings, and clients to ask it about. */
#include <arpa/inet.h>
#include <stdio.h>
#include <stdlib.h>

#include "auth/auth.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/qsbr.h"

static struct conf *policy_conf;

/* `settings` ends with NULL. */
static UNUSED struct conf *settings_load(const char *const *settings)
{
    struct conf_source source = { .overrides = settings };
    struct conf_report report;
    struct conf       *conf = NULL;

    while (settings[source.override_count])
        source.override_count++;
    conf_report_init(&report);
    if (conf_load(&source, &conf, &report) != ST_OK)
        conf_report_print(&report, stderr);
    conf_report_fini(&report);
    assert_non_null(conf);
    return conf;
}

static UNUSED void policy_start(const char *const *settings)
{
    hash_seed_init();
    policy_conf = settings_load(settings);
    authorization_start(policy_conf);
}

static UNUSED void policy_stop(void)
{
    authorization_stop();
    qsbr_barrier();
    conf_unref(policy_conf);
}

/* username NULL: none was given. */
static UNUSED struct client_info *client_new(const char *client_id, const char *username, const char *ip,
                                             const struct client_tls *tls)
{
    static const struct client_tls nothing;
    struct client_info *ci = client_info_new(view_of(client_id), view_of(username), tls ? tls : &nothing);
    char                mapped[64];

    ci->has_username = username != NULL;
    ci->zone = "default";
    ci->listener = "tcp:default";
    (void)snprintf(mapped, sizeof(mapped), "%s%s", strchr(ip, ':') ? "" : "::ffff:", ip);
    assert_int_equal(inet_pton(AF_INET6, mapped, &ci->peer_host), 1);
    return ci;
}

static UNUSED void no_answer(void *arg, bool allowed)
{
    (void)arg;
    (void)allowed;
    fail();
}

/* Of an access that can be decided at once. */
static UNUSED bool may(struct client_info *ci, enum auth_action action, const char *topic)
{
    struct auth_access    a = { .action = action, .topic = view_of(topic) };
    struct auth_question *q = NULL;
    enum auth_verdict     v = auth_authorize(ci, &a, no_answer, NULL, &q);

    assert_int_not_equal(v, AUTH_ASKING);
    return v == AUTH_ALLOWED;
}
