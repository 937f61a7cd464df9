/* api_fleet.c - site records, what sites report, commands at sites, the authority and rollouts. */
#include <stdlib.h>

#include "bridge/fleet/cloud/operator.h"
#include "broker/admin/api/api.h"
#include "broker/admin/api/consequences.h"
#include "broker/admin/queries/elsewhere.h"
#include "broker/lib/base/base64.h"
#include "broker/lib/expr/json_text.h"

/* False after an answer. */
static bool succeeded(struct call *c, enum status st, const char *reason)
{
    const char *code = st == ST_NOT_FOUND ? "NOT_FOUND"
                       : st == ST_INVALID ? "BAD_REQUEST"
                       : st == ST_EXISTS  ? "ALREADY_EXISTS"
                                          : NULL;

    if (st != ST_OK)
        reply_error(c, code ? status_http(st) : 503, code ? code : "SERVICE_UNAVAILABLE", "%s", reason);
    return st == ST_OK;
}

static bool is_available(struct call *c)
{
    char reason[FLEET_REASON_SIZE];

    return succeeded(c, fleet_check_available(reason), reason);
}

static bool path_ends_with(const struct call *c, const char *word)
{
    return strcmp(strrchr(c->route->path, '/') + 1, word) == 0;
}

/* NULL after an answer. */
static json_t *find_site(struct call *c)
{
    json_t *sites = api_federation_peers(false), *site, *found = NULL;
    size_t  i;

    json_array_foreach(sites, i, site) {
        if (view_eq_str(c->path[0], json_text_at(site, "name")))
            found = json_incref(site);
    }
    json_decref(sites);
    if (!found)
        reply_error(c, 404, "NOT_FOUND", "There is no site of this name.");
    return found;
}

/* ---- sites ---- */

void api_site_invite(struct call *c)
{
    char    reason[FLEET_REASON_SIZE];
    json_t *invitation = NULL;

    if (is_available(c) &&
        succeeded(c,
                  fleet_site_invite(call_string(c, "name", ""), c->body,
                                    consequences_are_asked_for(c) ? NULL : &invitation, reason),
                  reason) &&
        !consequences_stop(c))
        reply_json(c, 201, invitation);
}

void api_site_set_terms(struct call *c)
{
    char reason[FLEET_REASON_SIZE];

    if (is_available(c) && succeeded(c, fleet_site_set_terms(c->path[0].p, c->body, reason), reason))
        reply_nothing(c);
}

void api_site_act(struct call *c)
{
    char              reason[FLEET_REASON_SIZE];
    enum fleet_action action = path_ends_with(c, "suspend")  ? FLEET_SUSPEND
                               : path_ends_with(c, "resume") ? FLEET_RESUME
                               : path_ends_with(c, "renew")  ? FLEET_RENEW
                                                             : FLEET_RETIRE;

    if (is_available(c) && succeeded(c, fleet_site_act(c->path[0].p, action, reason), reason))
        reply_nothing(c);
}

void api_sites_refused(struct call *c)
{
    if (is_available(c))
        reply_json(c, 200, fleet_refused_describe());
}

void api_site_admit(struct call *c)
{
    char reason[FLEET_REASON_SIZE];

    if (is_available(c) && succeeded(c, fleet_site_admit(c->path[0].p, c->body, reason), reason))
        reply_nothing(c);
}

void api_site_report(struct call *c)
{
    json_t     *site = find_site(c);
    const char *name = c->path[0].p;

    if (site)
        reply_json(c, 200,
                   path_ends_with(c, "log")       ? fleet_site_log(name)
                   : path_ends_with(c, "devices") ? fleet_site_devices(name)
                                                  : fleet_site_history(name));
    json_decref(site);
}

void api_site_refusals(struct call *c)
{
    json_t *site = find_site(c);

    if (site)
        reply_json(c, 200, fleet_site_refusals(c->path[0].p));
    json_decref(site);
}

static void run_at_site(struct call *c, const json_t *site)
{
    char        reason[FLEET_REASON_SIZE];
    json_t     *answer = NULL;
    const char *user = c->request->relayed ? c->request->relayed_for : c->who.name;

    if (!fleet_text_is(site, "state", "connected"))
        reply_error(c, 503, "SERVICE_UNAVAILABLE", "the site is not connected");
    else if (!fleet_list_has(json_object_get(site, "functions"), "commands"))
        reply_error(
            c, 409, "BAD_REQUEST",
            "commands are unavailable at this site: it has no federation.gateway.link, or has not reported yet");
    else if (!elsewhere_by_name(c, json_text_at(site, "node"), FLEET_COMMAND_MS + ELSEWHERE_WAIT_MS) &&
             succeeded(c, fleet_site_run(c->path[0].p, c->body, user, &answer, reason), reason))
        reply_json(c, 200, answer);
}

void api_site_command(struct call *c)
{
    json_t *site = is_available(c) ? find_site(c) : NULL;

    if (site)
        run_at_site(c, site);
    json_decref(site);
}

/* ---- the authority ---- */

void api_site_authority(struct call *c)
{
    char reason[FLEET_REASON_SIZE];

    if (is_available(c) && (!path_ends_with(c, "rotate") || succeeded(c, fleet_authority_rotate(reason), reason)))
        reply_json(c, 200, fleet_authority_describe());
}

/* ---- rollouts ---- */

/* UINT64_MAX: it is no number. */
static uint64_t number_in(struct view text)
{
    return text.len > 0 && text.len < 16 && strspn(text.p, "0123456789") == text.len ? strtoull(text.p, NULL, 10)
                                                                                     : UINT64_MAX;
}

static json_t *list_rollouts(void)
{
    char reason[FLEET_REASON_SIZE];

    return fleet_check_available(reason) == ST_OK ? fleet_rollouts_describe() : json_array();
}

static void reply_rollout(struct call *c, int status, uint64_t id)
{
    json_t *rollouts = list_rollouts(), *rollout, *found = NULL;
    size_t  i;

    json_array_foreach(rollouts, i, rollout) {
        if (fleet_number(rollout, "id") == id)
            found = rollout;
    }
    if (found)
        reply_json(c, status, json_incref(found));
    else
        reply_error(c, 404, "NOT_FOUND", "There is no rollout with this ID.");
    json_decref(rollouts);
}

void api_rollouts(struct call *c)
{
    if (c->path[0].p)
        reply_rollout(c, 200, number_in(c->path[0]));
    else
        reply_json(c, 200, list_rollouts());
}

void api_rollout_start(struct call *c)
{
    char     reason[FLEET_REASON_SIZE];
    uint64_t id = 0;

    if (!json_object_get(c->body, "wave_size"))
        fleet_set_number(c->body, "wave_size", 10);
    if (is_available(c) && succeeded(c, fleet_rollout_start(c->body, &id, reason), reason))
        reply_rollout(c, 201, id);
}

void api_rollout_act(struct call *c)
{
    char     reason[FLEET_REASON_SIZE];
    uint64_t id = number_in(c->path[0]);

    if (is_available(c) &&
        succeeded(c, path_ends_with(c, "resume") ? fleet_rollout_resume(id, reason) : fleet_rollout_delete(id, reason),
                  reason))
        reply_nothing(c);
}

void api_rollout_revert(struct call *c)
{
    char reason[FLEET_REASON_SIZE];

    if (is_available(c) &&
        succeeded(c, fleet_rollout_revert(number_in(c->path[0]), json_text_at(c->body, "opens"), reason), reason))
        reply_nothing(c);
}

void api_rollout_finish(struct call *c)
{
    char reason[FLEET_REASON_SIZE];

    if (is_available(c) && succeeded(c, fleet_rollout_finish(number_in(c->path[0]), reason), reason))
        reply_nothing(c);
}

void api_rollout_changes(struct call *c)
{
    char    reason[FLEET_REASON_SIZE];
    json_t *sites = NULL;

    if (is_available(c) && succeeded(c, fleet_rollout_changes(number_in(c->path[0]), &sites, reason), reason))
        reply_json(c, 200, sites);
}

void api_rollout_part(struct call *c)
{
    char          reason[FLEET_REASON_SIZE];
    struct buffer bytes = { 0 };

    if (!base64_read(view_of(call_string(c, "content", "")), &bytes))
        reply_error(c, 400, "BAD_REQUEST", "content: not Base64");
    else if (is_available(c) &&
             succeeded(c, fleet_file_put(c->path[0].p, number_in(c->path[1]), buffer_view(&bytes), reason), reason))
        reply_nothing(c);
    buffer_fini(&bytes);
}
