/* join.c - `mainspring-edge join TOKEN`: the gateway's first key and certificate, and the settings of its link. */
#include <errno.h>
#include <grp.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "bridge/fleet/fleet.h"
#include "bridge/fleet/gateway/attempt.h"
#include "bridge/fleet/gateway/closure.h"
#include "bridge/fleet/gateway/identity.h"
#include "bridge/fleet/gateway/spare.h"
#include "bridge/fleet/gateway/stack.h"
#include "bridge/fleet/layers.h"
#include "bridge/fleet/token.h"
#include "broker/lib/base/text_file.h"
#include "broker/lib/expr/json_text.h"
#include "broker/store/node_state.h"
#include "cluster/link/links.h"
#include "conf/settings/features/fleet_settings.h"
#include "conf/settings/features/managed.h"

#define LINK_NAME "cloud"
#define BUNDLES_KEY "federation.gateway.cluster_bundles"

struct joining {
    char              *data_dir;
    struct fleet_token token;
    const char        *proxy, *signing_key;
    bool               is_cluster, sets_cluster_bundles, lacks_bundles, awaits_guards;
    char               reason[FLEET_REASON_SIZE];
};

static bool read_token(const char *word, struct joining *j)
{
    char line[1024] = "";

    if (strcmp(word, "-") == 0)
        word = fgets(line, sizeof(line), stdin) ? line : "";
    return fleet_token_read(text_trim(view_of(word)), &j->token) ||
           fleet_fail(j->reason, "this is not a whole token; copy it again from `ctl sites invite`");
}

/* Files that root made would be unreadable for a service that runs as the folder's owner. */
static bool act_as_owner(struct joining *j)
{
    struct stat folder;

    if (geteuid() != 0 || stat(j->data_dir, &folder) != 0 || folder.st_uid == 0)
        return true;
    return (setgroups(0, NULL) == 0 && setgid(folder.st_gid) == 0 && setuid(folder.st_uid) == 0) ||
           fleet_fail(j->reason, "cannot act as the owner of %.200s: %s", j->data_dir, strerror(errno));
}

/* Under another name, the topics of the plant's clients would no longer reach the cloud. */
static bool keeps_its_name(struct joining *j)
{
    json_t *identity = fleet_read_first_line(j->data_dir, FLEET_IDENTITY_FILE);
    bool    keeps = !*json_text_at(identity, "site") || fleet_text_is(identity, "site", j->token.site) ||
                 fleet_fail(j->reason,
                            "this gateway is enrolled as %.64s, and the token is for %s; pass --replace to change its "
                            "site and remove its bundle",
                            json_text_at(identity, "site"), j->token.site);

    json_decref(identity);
    return keeps;
}

static bool fail_to_write(struct joining *j)
{
    return fleet_fail(j->reason, "cannot write to %.300s/" CONF_FLEET_FOLDER, j->data_dir);
}

/* The key is stored before it is used. A token is bound to it, so a second attempt needs the same one. */
static EVP_PKEY *key_for_token(struct joining *j)
{
    struct fleet_hash token = pki_hash(view_of(j->token.secret.text));
    struct buffer     file = { 0 };
    bool              is_stored = fleet_read_file(j->data_dir, FLEET_JOIN_KEY_FILE, &file) &&
                     view_starts_with(buffer_view(&file), view_of(token.text));
    EVP_PKEY         *key = is_stored ? pki_key_read(buffer_view(&file)) : NULL;

    if (!key) {
        key = pki_key_new();
        buffer_clear(&file);
        buffer_printf(&file, "%s\n", token.text);
        pki_key_write(key, &file);
        is_stored = key && fleet_write_file(j->data_dir, FLEET_JOIN_KEY_FILE, buffer_view(&file));
    }
    buffer_fini(&file);
    if (is_stored)
        return key;
    (void)fail_to_write(j);
    EVP_PKEY_free(key);
    return NULL;
}

static json_t *topics_of(const json_t *filters)
{
    json_t *topics = json_array();

    for (size_t i = 0; i < json_array_size(filters); i++)
        (void)json_array_append_new(topics, json_pack("{s:s}", "topic", json_string_value(json_array_get(filters, i))));
    return topics;
}

static json_t *signing_keys_of(const struct joining *j, const json_t *issued)
{
    const json_t *keys = json_object_get(issued, "signing_keys");

    if (j->signing_key)
        return json_pack("[s]", j->signing_key);
    return json_is_array(keys) ? json_deep_copy(keys) : json_array();
}

/* The profile of a nanomq.conf has no audit log, and the cloud's commands are to be in one. */
static bool write_link_settings(const struct joining *j, const json_t *issued)
{
    json_t *settings = json_pack("{s:{s:{s:{s:s, s:s*, s:b, s:o, s:o}}, s:{s:s, s:o, s:o*}}, s:{s:{s:b}}}", "federation", "links", LINK_NAME,
                                 "server", j->token.server, "proxy", j->proxy, "enrolled", true, "up",
                                 topics_of(json_object_get(issued, "up")), "down", topics_of(json_object_get(issued, "down")),
                                 "gateway", "link", LINK_NAME, "signing_keys", signing_keys_of(j, issued), "cluster_bundles",
                                 j->sets_cluster_bundles ? json_true() : NULL, "log", "audit", "enable", true);
    char         *text = json_dumps(settings, JSON_INDENT(2));
    struct buffer file = { 0 };
    bool          is_written;

    buffer_printf(&file, "# Written by `join`. A bundle and every local setting win over this file.\n%s\n",
                  text ? text : "");
    is_written = text && fleet_write_file(j->data_dir, CONF_LINK_FILE, buffer_view(&file));
    buffer_fini(&file);
    free(text);
    json_decref(settings);
    return is_written;
}

/* A disk image may have the bundle of the site that it was made from. */
static void drop_foreign_bundle(const struct joining *j)
{
    json_t *bundle = fleet_read_first_line(j->data_dir, CONF_BUNDLE_FILE);

    if (!fleet_text_is(bundle, "site", j->token.site)) {
        if (bundle)
            (void)printf("Warning: the bundle of site %.64s is removed, with its passwords and access rules. Only the "
                         "gateway's own file protects it until site %s gets a bundle.\n",
                         json_text_at(bundle, "site"), j->token.site);
        fleet_remove_file(j->data_dir, CONF_BUNDLE_FILE);
        fleet_remove_file(j->data_dir, fleet_attempt_file(FLEET_BUNDLE));
    }
    json_decref(bundle);
}

/* A broker that has run before may be serving a plant, which must go on. */
static bool has_run(const struct joining *j)
{
    return file_exists(file_join(j->data_dir, "store").text) || file_exists(file_join(j->data_dir, "lock").text);
}

static bool is_enrolled_as_site(const struct joining *j)
{
    json_t *identity = fleet_read_first_line(j->data_dir, FLEET_IDENTITY_FILE);
    bool    is_enrolled = fleet_text_is(identity, "site", j->token.site);

    json_decref(identity);
    return is_enrolled;
}

/* The recorded guards may be out of date: a gateway with a newer bundle may have given one up with consent, and the site's own
 * gateway may have edited its files. */
static bool close_if_unequipped(struct joining *j, const json_t *issued)
{
    const json_t *recorded = json_object_get(issued, "layers");
    json_t       *state = fleet_stack_read(j->data_dir, NULL), *keys = signing_keys_of(j, issued);
    bool          may_get_first_bundle = !json_object_get(state, "site") && json_array_size(keys) > 0;
    bool          is_ahead = fleet_version_compare(json_text_at(state, "version"), fleet_layers_version(recorded)) > 0;
    bool          is_spare;

    /* The cloud omits the layers only if the site had a gateway, and they were not recorded. */
    j->lacks_bundles = recorded ? fleet_spare_is_behind(state, recorded) : may_get_first_bundle;
    is_spare = j->lacks_bundles || (json_object_get(issued, "guards") && !is_ahead && !is_enrolled_as_site(j));
    j->awaits_guards = !is_spare && fleet_flag(issued, "gets_guards") && may_get_first_bundle && !has_run(j);
    json_decref(state);
    json_decref(keys);
    if (j->awaits_guards)
        return fleet_closure_store_for_new_site(j->data_dir, j->token.site);
    return !is_spare || fleet_closure_store(j->data_dir, j->token.site, issued);
}

static bool store(struct joining *j, const json_t *issued, struct view identity)
{
    fleet_remove_file(j->data_dir, FLEET_NEXT_FILE);
    drop_foreign_bundle(j);
    return ((j->is_cluster || close_if_unequipped(j, issued)) &&
            fleet_store_authorities(j->data_dir, json_object_get(issued, "authorities")) &&
            fleet_write_file(j->data_dir, FLEET_IDENTITY_FILE, identity) && write_link_settings(j, issued) &&
            (!j->is_cluster || fleet_write_file(j->data_dir, FLEET_JOINED_FILE, VIEW("\n")))) ||
           fail_to_write(j);
}

static void print_state_of_bundles(const struct joining *j, const json_t *issued)
{
    json_t *keys = signing_keys_of(j, issued);

    if (j->lacks_bundles)
        (void)printf("This gateway admits no MQTT client until it has the site's bundles.\n");
    else if (j->awaits_guards)
        (void)printf(
            "This gateway admits no MQTT client until it has the site's bundles, or its own file requires a login.\n");
    else if (fleet_flag(issued, "gets_guards") && has_run(j))
        (void)printf("Warning: this gateway has run before, so it stays open. Only its own file controls access until "
                     "it has the site's bundles.\n");
    if (json_object_get(issued, "guards"))
        (void)printf("A spare admits MQTT clients only with the guards of the previous gateway. The %s in its own "
                     "files are not compared, so copy those files.\n",
                     fleet_setting_at(issued, "guards.digests") ? "passwords and certificates"
                                                                : "passwords and access rules");
    if (fleet_flag(issued, "has_predecessor") && !json_object_get(issued, "guards"))
        (void)printf(
            "Warning: the cloud does not know the previous gateway's guards. Check that this one's own file has "
            "the same passwords and access rules.\n");
    if (json_array_size(keys) == 0)
        (void)printf("No signing key is pinned, so this gateway takes no bundle or update until "
                     "federation.gateway.signing_keys has one.\n");
    json_decref(keys);
}

static void print_state_of_cluster(const struct joining *j, const json_t *issued)
{
    json_t *keys = signing_keys_of(j, issued);

    if (json_array_size(keys) == 0)
        (void)puts("All nodes of this cluster share the link. It takes no bundle or update, so only its own settings "
                   "control access.\nTo take bundles, put a key into federation.gateway.signing_keys.");
    else
        (void)puts("All nodes of this cluster share the link and the site's bundles. Until it has those, only its own "
                   "settings control access.");
    if (!j->sets_cluster_bundles)
        (void)puts("This cluster takes bundles only while " BUNDLES_KEY " is true.");
    json_decref(keys);
}

static void print_result(const struct joining *j, const json_t *issued)
{
    (void)printf("Joined %s as site %s. The data folder is %s.\n", j->token.server, j->token.site, j->data_dir);
    if (j->is_cluster)
        print_state_of_cluster(j, issued);
    else
        print_state_of_bundles(j, issued);
}

static bool join(struct joining *j)
{
    EVP_PKEY     *key = key_for_token(j);
    struct buffer identity = { 0 };
    json_t       *issued = NULL;
    bool          has_joined;

    if (key)
        issued = fleet_apply(&(struct fleet_application){ .server = j->token.server,
                                                          .proxy = j->proxy ? j->proxy : "",
                                                          .site = j->token.site,
                                                          .authorities = j->token.authority.text,
                                                          .secret = j->token.secret.text,
                                                          .key = key },
                             &identity, j->reason);
    has_joined = issued && store(j, issued, buffer_view(&identity));
    if (has_joined)
        print_result(j, issued);
    json_decref(issued);
    buffer_fini(&identity);
    EVP_PKEY_free(key);
    return has_joined;
}

/* A cluster that is enrolled already keeps what it has. One that may have nodes which do not know the setting is left to its operator. */
static bool sets_cluster_bundles(const struct joining *j)
{
    uint16_t      level = node_state_stored_level(j->data_dir);
    struct buffer file = { 0 };
    bool          is_enrolled = fleet_read_file(j->data_dir, CONF_LINK_FILE, &file);
    json_t       *link = is_enrolled ? fleet_parse(view_skip(buffer_view(&file), view_find(buffer_view(&file), '\n'))) : NULL;
    bool    sets =
        is_enrolled ? json_is_true(fleet_setting_at(link, BUNDLES_KEY)) : level == 0 || level >= LINK_FEATURE_0_9;

    json_decref(link);
    buffer_fini(&file);
    return sets;
}

int fleet_join(const struct conf_source *source, const struct conf *conf, const char *token, const char *proxy,
               const char *signing_key, bool replaces, bool *is_closed)
{
    struct joining j = { .data_dir = conf_find_data_dir(source), .proxy = proxy, .signing_key = signing_key };
    uint8_t        key[CONF_SIGNING_KEY_BYTES];
    bool           has_joined;

    j.is_cluster = conf && node_state_expects_peers(j.data_dir, conf);
    j.sets_cluster_bundles = j.is_cluster && sets_cluster_bundles(&j);
    (void)signal(SIGPIPE, SIG_IGN);
    if (signing_key && !conf_signing_key_parse(signing_key, key))
        has_joined = fleet_fail(j.reason, "--signing-key is not a public key as `mainspring sign key` prints it");
    else
        has_joined = read_token(token, &j) && act_as_owner(&j) && (replaces || keeps_its_name(&j)) && join(&j);
    if (!has_joined)
        (void)fprintf(stderr, "mainspring: cannot join%s%s: %s\n", *j.token.server ? " " : "", j.token.server,
                      j.reason);
    *is_closed = j.lacks_bundles || j.awaits_guards;
    free(j.data_dir);
    return has_joined ? 0 : 1;
}
