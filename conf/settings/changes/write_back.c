/* write_back.c - see write_back.h. */
#include "conf/settings/changes/write_back.h"

#include <stdlib.h>

#include "conf/settings/compat/old_forms.h"
#include "conf/settings/features/loopback_exception.h"
#include "conf/settings/hocon/edit.h"
#include "conf/settings/output/as_json.h"

/* One place in four trees. All but `sent` may be NULL. */
struct place {
    struct conf_value *sent, *shown, *stored, *written;
    bool               is_written_back;
};

static bool has_all_keys(const struct conf_value *v, const struct conf_value *of)
{
    for (uint32_t i = 0; conf_is_object(of) && i < of->count; i++) {
        if (!has_all_keys(conf_member(v, of->keys[i]), of->items[i]))
            return false;
    }
    return v != NULL;
}

static bool is_unedited(const struct place *at, const char *key)
{
    return conf_value_is_same(conf_member(at->sent, key), conf_member(at->shown, key));
}

/* A written enable_crl_check changes the default of check_crl_files. For no_match, see loopback_exception.h. */
static bool loses_its_default(const struct place *at, const char *key)
{
    const char *text = conf_member_text(at->sent, key);

    if (strcmp(key, "no_match") == 0)
        return text && strcmp(text, "deny") == 0 && !conf_member(at->sent, CONF_LOOPBACK_EXCEPTION);
    return strcmp(key, "check_crl_files") == 0 && !is_unedited(at, "enable_crl_check");
}

static bool has_text(const struct conf_value *object, const char *key, const char *wanted)
{
    const char *text = conf_member_text(object, key);

    return text && strcmp(text, wanted) == 0;
}

/* On a listener without a login, each half of the certificate check implies the other. So both are stored with an edit that
 * would end this. */
static struct conf_value *keep_certificate_check(struct conf_arena *a, const struct place *at, struct conf_value *edits)
{
    const struct place tls = { .sent = conf_member(at->sent, "ssl_options"), .shown = conf_member(at->shown, "ssl_options") };
    bool               ends_implication = !is_unedited(at, "enable_authn") || !is_unedited(&tls, "fail_if_no_peer_cert");
    struct conf_value *check;

    if (!at->is_written_back || !ends_implication || !has_text(at->shown, "enable_authn", "false") ||
        !has_text(tls.shown, "verify", "verify_peer"))
        return edits;
    check = conf_only(a, tls.sent, "verify fail_if_no_peer_cert");
    return conf_with(a, edits, "ssl_options", conf_value_merge(a, conf_member(edits, "ssl_options"), check));
}

static struct conf_value *keep_edits(struct conf_arena *a, struct place at)
{
    struct conf_value *result;

    if (!conf_is_object(at.sent) || !conf_is_object(at.shown))
        return at.sent;
    at.is_written_back |= has_all_keys(at.sent, at.shown) && !has_all_keys(at.written, at.shown);
    result = conf_value_new(a, CONF_V_OBJECT, at.sent->file, at.sent->line);
    for (uint32_t i = 0; i < at.sent->count; i++) {
        const char        *key = at.sent->keys[i];
        struct conf_value *v = conf_member(at.stored, key);

        if (!at.is_written_back || !is_unedited(&at, key) || loses_its_default(&at, key))
            v = keep_edits(a, (struct place){ at.sent->items[i], conf_member(at.shown, key), v, conf_member(at.written, key), at.is_written_back });
        if (v)
            conf_value_put(a, result, view_of(key), v);
    }
    /* Empty lists, deleted default listeners and old names of keys are stored, but not shown. */
    for (uint32_t i = 0; at.is_written_back && conf_is_object(at.stored) && i < at.stored->count; i++) {
        if (!conf_member(at.sent, at.stored->keys[i]))
            conf_value_put(a, result, view_of(at.stored->keys[i]), at.stored->items[i]);
    }
    return keep_certificate_check(a, &at, result);
}

struct conf_value *conf_without_written_back(struct hocon *h, struct conf_value *request, struct conf_value *stored,
                                             const struct conf *running)
{
    json_t            *json;
    char              *text;
    struct conf_value *shown;

    if (conf_request_changes_defaults(running, request))
        return request;
    json = conf_as_json(running);
    text = json_dumps(json, JSON_COMPACT);
    shown = text ? hocon_parse_value(h, "", view_of(text)) : NULL;
    free(text);
    json_decref(json);
    if (!shown)
        return request;
    shown =
        conf_upgrade(&h->arena, conf_without(&h->arena, shown, "node rpc cluster")); /* a request cannot have these */
    return keep_edits(&h->arena, (struct place){ request, shown, stored, running->_tree, false });
}
