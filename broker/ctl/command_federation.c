/* command_federation.c - `ctl federation`: one line for each site and link, or all about one of them. */
#include <stdlib.h>
#include <time.h>

#include "broker/ctl/command.h"

#include "broker/lib/expr/json_text.h"

static void print_text_field(struct buffer *out, const json_t *peer, const char *key)
{
    if (json_string_length(json_object_get(peer, key)) == 0)
        return;
    buffer_printf(out, ", %s=", key);
    ctl_print_value(out, json_object_get(peer, key));
}

static void print_direction(struct buffer *out, const json_t *peer, const char *name)
{
    const json_t *d = json_object_get(peer, name);

    if (json_is_true(json_object_get(d, "backlog_unknown")))
        buffer_printf(out, ", %s_backlog=unknown, %s_backlog_bytes=unknown, %s_oldest=unknown", name, name, name);
    else
        buffer_printf(out, ", %s_backlog=%lld, %s_backlog_bytes=%lld, %s_oldest=%llds", name,
                      json_integer_at(d, "backlog_messages"), name, json_integer_at(d, "backlog_bytes"), name,
                      json_integer_at(d, "oldest_age_ms") / 1000);
    buffer_printf(out, ", %s_rate=%.0f/s, %s_gaps=%lld", name, json_number_value(json_object_get(d, "rate")), name,
                  json_integer_at(d, "gaps"));
}

static void print_peer(struct buffer *out, const char *word, const json_t *peer)
{
    time_t    expiry = (time_t)(json_integer_at(peer, "cert_expires_ms") / 1000);
    struct tm utc;
    char      date[32];

    buffer_printf(out, "%s(", word);
    ctl_print_value(out, json_object_get(peer, "name"));
    print_text_field(out, peer, "state");
    if (json_integer_at(peer, "last_seen_ms"))
        buffer_printf(out, ", last_seen=%llds ago", json_integer_at(peer, "last_seen_age_ms") / 1000);
    else
        buffer_printf(out, ", last_seen=never");
    print_direction(out, peer, "up");
    print_direction(out, peer, "down");
    if (json_integer_at(peer, "disk_total_bytes"))
        buffer_printf(out, ", disk_free=%lldMB", json_integer_at(peer, "disk_free_bytes") / MIB);
    if (expiry > 0 && gmtime_r(&expiry, &utc) && strftime(date, sizeof(date), "%Y-%m-%d", &utc))
        buffer_printf(out, ", cert_expires=%s", date);
    print_text_field(out, peer, "version");
    print_text_field(out, peer, "node");
    print_text_field(out, peer, "reason");
    buffer_printf(out, ")\n");
}

void ctl_federation(const struct ctl_request *r, struct ctl_reply *reply)
{
    json_t *sites = NULL, *links = NULL, *peer;
    size_t  i;

    if (!ctl_rest(r, reply, &sites, "GET", NULL, "/federation/sites") ||
        !ctl_rest(r, reply, &links, "GET", NULL, "/federation/links"))
        goto out;
    if (r->json) {
        ctl_print_json(reply, json_pack("{s:O, s:O}", "sites", sites, "links", links));
        goto out;
    }
    json_array_foreach(sites, i, peer)
        print_peer(&reply->text, "Site", peer);
    json_array_foreach(links, i, peer)
        print_peer(&reply->text, "Link", peer);
    if (json_array_size(sites) + json_array_size(links) == 0)
        buffer_printf(&reply->text, "No site has connected, and no link is configured.\n");
out:
    json_decref(sites);
    json_decref(links);
}

void ctl_federation_show(const struct ctl_request *r, struct ctl_reply *reply)
{
    char   *name = ctl_escaped(r->args[0]);
    json_t *peer = NULL;

    if (ctl_rest(r, reply, &peer, "GET", NULL, "/federation/%ss/%s", r->words[1], name))
        ctl_print_json(reply, peer);
    free(name);
}

void ctl_federation_discard(const struct ctl_request *r, struct ctl_reply *reply)
{
    char *name = ctl_escaped(r->args[0]);

    if (ctl_rest(r, reply, NULL, "POST", NULL, "/federation/%ss/%s/discard", r->words[2], name))
        buffer_printf(&reply->text, "ok\n");
    free(name);
}
