/*
 * bench_acl.c - what a decision costs with a thousand rules.
 *
 *      bench_acl        nanoseconds of CPU per PUBLISH: remembered, and decided anew
 *
 * Rules are the usual kinds in equal parts: one user's topics, one client's, a
 * topic of everybody's, and a placeholder. The client is matched by the last.
 */
#include <stdio.h>
#include <stdlib.h>

#include "auth/auth.h"
#include "auth/authz/acl_file.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/qsbr.h"

enum { RULES = 1000, TOPICS = 16, ROUNDS = 2000000 };

static void write_rules(struct buffer *out)
{
    buffer_printf(out, "authorization.sources=[{type=file,rules=\"\"\"");
    for (unsigned i = 0; i < RULES - 1; i++) {
        switch (i % 4) {
        case 0: buffer_printf(out, "{allow, {username, \"user%u\"}, all, [\"plant/line%u/#\"]}.\n", i, i); break;
        case 1: buffer_printf(out, "{allow, {clientid, \"device%u\"}, publish, [\"plant/+/device%u/#\"]}.\n", i, i); break;
        case 2: buffer_printf(out, "{deny, all, publish, [\"plant/secret%u/#\"]}.\n", i); break;
        default: buffer_printf(out, "{allow, all, subscribe, [\"own%u/${clientid}/#\"]}.\n", i); break;
        }
    }
    buffer_printf(out, "{allow, all, publish, [\"plant/+/${clientid}/#\"]}.\n\"\"\"}]");
    buffer_append(out, "", 1);
}

static double cpu_ns(void)
{
    struct timespec ts;

    (void)clock_gettime(CLOCK_PROCESS_CPUTIME_ID, &ts);
    return (double)ts.tv_sec * 1e9 + (double)ts.tv_nsec;
}

static double measure(struct client_info *client, const char *cache, const char *rules, const char *no_match)
{
    const char *const   settings[] = { rules, cache, no_match };
    struct conf_source  source = { .overrides = settings, .override_count = ARRAY_LEN(settings) };
    struct conf_report  report;
    struct conf        *conf = NULL;
    char                topics[TOPICS][64];
    double              began, ns;

    conf_report_init(&report);
    if (conf_load(&source, &conf, &report) != ST_OK) {
        conf_report_print(&report, stderr);
        exit(1);
    }
    conf_report_fini(&report);
    authorization_start(conf);
    for (unsigned i = 0; i < TOPICS; i++)
        (void)snprintf(topics[i], sizeof(topics[i]), "plant/line7/device-x/measurement%u", i);
    began = cpu_ns();
    for (unsigned i = 0; i < ROUNDS; i++) {
        struct auth_access    a = { .action = AUTH_PUBLISH, .topic = view_of(topics[i % TOPICS]), .qos = 1, .now_ms = 1 };
        struct auth_question *q;

        if (auth_authorize(client, &a, NULL, NULL, &q) != AUTH_ALLOWED)
            abort();
    }
    ns = (cpu_ns() - began) / ROUNDS;
    authorization_stop();
    qsbr_barrier();
    conf_unref(conf);
    return ns;
}

int main(void)
{
    static const struct client_tls nothing;
    struct client_info *client = client_info_new(VIEW("device-x"), VIEW("somebody"), &nothing);
    struct buffer       rules;

    client->has_username = true;
    client->zone = client->listener = "default";
    hash_seed_init();
    metrics_thread_start();
    buffer_init(&rules);
    write_rules(&rules);
    printf("%u rules, remembered: %.0f ns\n", RULES,
           measure(client, "authorization.cache.enable=true", buffer_view(&rules).p, "authorization.no_match=deny"));
    printf("%u rules, decided:    %.0f ns\n", RULES,
           measure(client, "authorization.cache.enable=false", buffer_view(&rules).p, "authorization.no_match=deny"));
    printf("no sources:           %.0f ns\n", measure(client, "authorization.cache.enable=true",
                                                      "authorization.sources=[]", "authorization.no_match=allow"));
    buffer_fini(&rules);
    client_info_free(client);
    return 0;
}
