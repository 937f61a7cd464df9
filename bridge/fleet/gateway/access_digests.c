/* access_digests.c - see access_digests.h. */
#include "bridge/fleet/gateway/access_digests.h"

#include <stdlib.h>

#include "bridge/fleet/layers.h"
#include "bridge/fleet/pki.h"
#include "broker/lib/base/text_file.h"
#include "conf/settings/features/managed.h"
#include "conf/settings/place.h"
#include "conf/settings/secrets/secret.h"
#include "conf/settings/walk.h"

/* 48 bits, which JSON keeps exactly. */
static void extend_digest(json_t *digests, const char *key, struct view text)
{
    struct fleet_hash hash;

    (void)snprintf(hash.text, sizeof(hash.text), "%llu", (unsigned long long)fleet_number(digests, key));
    hash = pki_hmac(hash.text, text);
    hash.text[12] = '\0';
    fleet_set_number(digests, key, strtoull(hash.text, NULL, 16));
}

/* Appends nothing for a value that is not compared. */
static void print_value(const struct conf_row *row, const void *field, struct buffer *out)
{
    const struct conf_strings *list = field;
    const struct conf_place    at = conf_place_of_row(row);

    if (strstr(row->name, "file") || strcmp(row->name, "path") == 0)
        return;
    if (row->kind == CONF_KIND_STRING)
        conf_secret_hide(CONF_SHOWN, view_of(*(char *const *)field), out);
    if (row->kind == CONF_KIND_RAW && *(const struct conf_value *const *)field)
        conf_place_show(&at, *(const struct conf_value *const *)field, out);
    for (size_t i = 0; row->kind == CONF_KIND_STRINGS && i < list->count; i++)
        buffer_printf(out, "%s%s", i ? "," : "", list->items[i]);
}

static bool add_setting(void *digests, const char *key, const struct conf_row *row, const void *field)
{
    struct buffer text = { 0 };
    char          guard[300];

    (void)snprintf(guard, sizeof(guard), "%.*s", (int)conf_guard_prefix(key), key);
    if (*guard && field)
        print_value(row, field, &text);
    if (buffer_len(&text) > 0 && !(row->dflt && view_eq_str(buffer_view(&text), row->dflt))) {
        extend_digest(digests, guard, view_of(key));
        extend_digest(digests, guard, buffer_view(&text));
    } else if (*guard && !json_object_get(digests, guard)) {
        fleet_set_number(digests, guard, 0);
    }
    buffer_fini(&text);
    return true;
}

/* Line ends, indentation and lines of comments make no difference. */
static void add_rule_file(json_t *digests, const struct conf *conf, size_t index, const char *setting)
{
    char            *path = conf_expand_path(conf, setting), key[64];
    struct text_file file;
    bool             is_open = text_file_open(&file, path) == ST_OK;

    (void)snprintf(key, sizeof(key), "authorization.sources.%zu.path", index + 1);
    extend_digest(digests, key, VIEW(""));
    for (struct view line; is_open && text_file_next_line(&file, &line);) {
        if (!view_starts_with(text_trim(line), VIEW("%")))
            extend_digest(digests, key, text_trim(line));
    }
    text_file_close(&file);
    free(path);
}

json_t *fleet_access_digests(const struct conf *conf)
{
    json_t *digests = json_object();

    /* A role can allow as well as deny, so having none is compared too. */
    extend_digest(digests, "authorization.roles", VIEW(""));
    conf_walk(conf, add_setting, digests);
    if (conf->authorization.sources_count == 0 && !conf_key_is_set(conf, "authorization.sources"))
        add_rule_file(digests, conf, 0, "${EMQX_ETC_DIR}/acl.conf");
    for (size_t i = 0; i < conf->authorization.sources_count; i++) {
        const struct conf_authz_source *source = &conf->authorization.sources[i];
        bool is_carried = strstr(source->path, "/" CONF_FLEET_FOLDER "/" FLEET_CARRIED_FOLDER "/") != NULL;

        if (source->enable && strcmp(source->type, "file") == 0 && !*source->rules && !is_carried)
            add_rule_file(digests, conf, i, source->path);
    }
    return digests;
}
