/* refused_clients.c - see refused_clients.h. */
#include "broker/admin/diagnosis/refused_clients.h"

#include <stdio.h>

#include "broker/admin/diagnosis/diagnosis.h"
#include "broker/lib/base/clock.h"
#include "conf/settings/hocon/edit.h"

constexpr uint64_t   LATELY_MS = 300'000;
constexpr json_int_t OFTEN = 10;
constexpr unsigned   CHECKED_MAX = 3; /* each costs a request */

/* Scanners and health checks have no name. Rules, actions, streams and queues have alarms of their own, and so has a drain. */
static bool is_repeated(const json_t *refusal)
{
    const char *client_id = json_text_at(refusal, "clientid");

    return *client_id && *client_id != '$' &&
           !conf_key_is_listed("retain rule action", json_text_at(refusal, "stage")) &&
           !diagnosis_has(refusal, "reason", "use_another_server") && json_integer_at(refusal, "count") >= OFTEN &&
           diagnosis_time_ms(refusal, "time") + LATELY_MS > clock_unix_ms();
}

/* The client has logged in since, or the access rules now allow what they denied. */
static bool has_ended(struct diagnosis *d, const json_t *refusal)
{
    const char *client_id = json_text_at(refusal, "clientid"), *username = json_text_at(refusal, "username");
    json_t     *answer;

    if (diagnosis_has(refusal, "stage", "login")) {
        diagnosis_request(d, "GET", diagnosis_page(d, "/clients/", client_id), nullptr, &answer);
        return diagnosis_time_ms(answer, "connected_at") > diagnosis_time_ms(refusal, "time");
    }
    if (!diagnosis_has(refusal, "reason", "not_authorized"))
        return false;
    diagnosis_request(d, "POST", "/authorization/explain",
                      json_pack("{s:s, s:s, s:s, s:s*}", "action", diagnosis_has(refusal, "stage", "subscribe") ? "subscribe" : "publish",
                                "topic", json_text_at(refusal, "topic"), "clientid", client_id, "username", *username ? username : nullptr),
                      &answer);
    return diagnosis_has(answer, "result", "allow");
}

json_t *refused_clients(struct call *c)
{
    struct diagnosis d = { .call = c, .answers = json_array() };
    json_t          *rows = json_object(), *page, *refusal;
    unsigned         checked = 0;
    size_t           i;

    diagnosis_request(&d, "GET", "/refusals?limit=100", nullptr, &page);
    json_array_foreach(json_object_get(page, "data"), i, refusal) {
        const char *client_id = json_text_at(refusal, "clientid");
        char        event[64];

        if (!is_repeated(refusal) || json_object_get(rows, client_id) || checked++ >= CHECKED_MAX ||
            has_ended(&d, refusal))
            continue;
        (void)snprintf(event, sizeof(event), "%s", json_text_at(refusal, "event"));
        for (char *mark = event; (mark = strchr(mark, '_')) != nullptr;)
            *mark = ' ';
        (void)json_object_set_new(rows, client_id, json_pack("{s:s, s:s, s:O, s:o*}", "health", "warning", "state", "refused",
                    "since", json_object_get(refusal, "first_time"), "reason",
                    json_sprintf("%s %lld times (%s)", event, (long long)json_integer_at(refusal, "count"), json_text_at(refusal, "reason"))));
    }
    json_decref(d.answers);
    return rows;
}
