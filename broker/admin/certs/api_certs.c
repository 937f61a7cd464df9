/* api_certs.c - /certs: managed bundles, and the list of all certificates. No answer contains a key. */
#include <openssl/err.h>
#include <stdlib.h>

#include "broker/admin/api/api.h"
#include "broker/admin/api/api_access.h"
#include "broker/admin/api/consequences.h"
#include "broker/admin/certs/bundle.h"
#include "broker/admin/certs/generated_secret.h"
#include "broker/admin/queries/elsewhere.h"
#include "broker/core/broker.h"
#include "broker/lib/base/asn1_time.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/key_pair.h"
#include "broker/lib/base/pem.h"
#include "broker/lib/expr/json_text.h"
#include "broker/store/node_state.h"
#include "cluster/tables/tables.h"
#include "conf/settings/features/bundles.h"
#include "conf/settings/features/inventory.h"

static struct tables *tables_of(const struct call *c)
{
    return c->broker->state->tables;
}

void api_certificates(struct call *c)
{
    json_t *bundles, *rows;

    if (elsewhere_by_query(c))
        return;
    bundles = bundle_names(tables_of(c));
    rows = inventory_of_certificates(c->conf, bundles);
    inventory_add_crls(c->conf, rows);
    reply_json(c, 200, rows);
    json_decref(bundles);
}

void api_bundles(struct call *c)
{
    json_t *names = bundle_names(tables_of(c)), *list = json_array();

    for (size_t i = 0; i < json_array_size(names); i++)
        (void)json_array_append_new(list, json_pack("{s:O}", "name", json_array_get(names, i)));
    json_decref(names);
    reply_json(c, 200, list);
}

/* EMQX answers with paths. These only say which parts exist. */
void api_bundle(struct call *c)
{
    const char   *name = c->path[0].p;
    struct buffer row = { 0 };
    bool          exists = tables_get(tables_of(c), TABLES_CERTS, c->path[0], &row);
    json_t       *bundle = exists ? bundle_decrypt(name, buffer_view(&row)) : NULL, *parts = json_object();

    for (const struct bundle_kind *k = bundle_kinds; k->field; k++) {
        if (json_object_get(bundle, k->field))
            (void)json_object_set_new(parts, k->field, json_pack("{s:o}", "path", json_sprintf("certs2/global/%s/%s", name, k->file)));
    }
    if (bundle)
        reply_json(c, 200, json_incref(parts));
    else if (exists)
        reply_error(c, 500, "INTERNAL_ERROR", "This node cannot decrypt the bundle; check node.managed_certs_secret");
    else
        reply_error(c, 404, "NOT_FOUND", "Bundle not found");
    json_decref(parts);
    json_decref(bundle);
    buffer_fini(&row);
}

/* ---- changes ---- */

/* False after an answer. */
static bool store_change(struct call *c, const char *name, json_t *changes)
{
    struct buffer why = { 0 };
    bool          is_dry_run = consequences_are_asked_for(c);
    enum status   st = is_dry_run ? bundle_check_change(tables_of(c), name, changes, c->broker->asks != NULL, &why)
                                  : generated_secret_ensure(c->broker, c->conf);

    if (st == ST_OK && !is_dry_run)
        st = bundle_change(tables_of(c), name, changes, &why);
    if (st == ST_INVALID)
        reply_error(c, 400, "BAD_REQUEST", "%s: %.*s", name, VIEW_ARG(buffer_view(&why)));
    else if (st != ST_OK)
        reply_status(c, st, name);
    buffer_fini(&why);
    return st == ST_OK && !consequences_stop(c);
}

/* Moves `rest` behind the next `mark`, and returns what is before it. p is NULL if there is no mark. */
static struct view take_until(struct view *rest, struct view mark)
{
    const char *at = rest->len ? memmem(rest->p, rest->len, mark.p, mark.len) : NULL;
    struct view before = { at ? rest->p : NULL, at ? (size_t)(at - rest->p) : 0 };

    *rest = view_skip(*rest, at ? before.len + mark.len : rest->len);
    return before;
}

/* DER certificates become PEM. Any other binary content becomes null. */
static json_t *text_of_part(struct view content)
{
    json_t         *text = json_stringn(content.p, content.len);
    STACK_OF(X509) *all = text || content.len > TABLES_VALUE_MAX ? NULL : pem_parse_certificates(content);
    struct buffer   pem = { 0 };

    pem_write_certificates(all, &pem);
    if (all)
        text = json_text(buffer_view(&pem));
    X509_free(pem_take_first(all));
    buffer_fini(&pem);
    return text ? text : json_null();
}

/* Replaces a PFX file in the part `chain`, or a DER key in `key`, by PEM texts. Returns what is wrong with a PFX file. */
static const char *convert_binary_key(json_t *fields, struct view chain, struct view key)
{
    char           *password = bundle_password(fields);
    struct key_pair pair = { 0 };
    struct buffer   pem = { 0 };
    enum status     st = ST_NOT_FOUND;

    if (json_is_null(json_object_get(fields, "chain")) && json_object_get(fields, "key_password"))
        st = pem_parse_pkcs12(chain, password, &pair.chain, &pair.key);
    pem_write_certificates(pair.chain, &pem);
    if (pair.chain)
        (void)json_object_set_new(fields, "chain", json_text(buffer_view(&pem)));
    else if (json_is_null(json_object_get(fields, "key")))
        pair.key = pem_parse_key(key, password);
    if (pair.key)
        bundle_set_key(fields, "key", pair.key);
    key_pair_fini(&pair);
    buffer_fini(&pem);
    free(password);
    ERR_clear_error();
    return st == ST_NOT_FOUND ? NULL : key_pair_pkcs12_reason(st);
}

/* The fields of multipart/form-data as an object. The first line of the body has the boundary. NULL: it is malformed. */
static json_t *read_form(struct view rest, const char **pfx_problem)
{
    struct view boundary = take_until(&rest, VIEW("\r\n")), chain = VIEW_NONE, key = VIEW_NONE;
    json_t     *fields = json_object();
    bool        ok = boundary.len > 2;

    while (ok && !view_starts_with(rest, VIEW("--"))) {
        struct view head = take_until(&rest, VIEW("\r\n\r\n")), content = take_until(&rest, boundary), name;

        (void)take_until(&head, VIEW(" name=\""));
        name = take_until(&head, VIEW("\""));
        ok = name.p && content.len >= 2 &&
             json_object_setn_new(fields, name.p, name.len, text_of_part((struct view){ content.p, content.len - 2 })) == 0;
        if (ok && content.len <= TABLES_VALUE_MAX && view_eq_str(name, "chain"))
            chain = (struct view){ content.p, content.len - 2 };
        if (ok && content.len <= TABLES_VALUE_MAX && view_eq_str(name, "key"))
            key = (struct view){ content.p, content.len - 2 };
    }
    if (ok) {
        *pfx_problem = convert_binary_key(fields, chain, key);
        return fields;
    }
    json_decref(fields);
    return NULL;
}

static bool has_only_parts(json_t *fields)
{
    const char *field;
    json_t     *value;

    json_object_foreach(fields, field, value) {
        if (!bundle_is_kind(field) || !json_is_string(value) ||
            strlen(json_string_value(value)) != json_string_length(value))
            return false;
    }
    return json_object_size(fields) > 0;
}

static const char *binary_part(json_t *fields)
{
    const char *field;
    json_t     *value;

    json_object_foreach(fields, field, value) {
        if (json_is_null(value))
            return field;
    }
    return NULL;
}

/* An upload replaces the working certificate, whose key cannot be read back. NULL: the chain is valid now, or absent. */
static const char *why_chain_is_out_of_date(const json_t *fields)
{
    enum { CLOCK_SKEW_MS = 5 * 60 * 1000 };
    struct view text = json_view_at(fields, "chain");
    STACK_OF(X509) *chain = text.len <= TABLES_VALUE_MAX ? pem_parse_certificates(text) : NULL;
    const char *why = NULL;
    X509       *own;

    (void)pem_sort_chain(chain, NULL);
    own = pem_take_first(chain);
    if (own && asn1_time_unix_ms(X509_get0_notAfter(own)) <= clock_unix_ms())
        why = "has expired";
    else if (own && asn1_time_unix_ms(X509_get0_notBefore(own)) > clock_unix_ms() + CLOCK_SKEW_MS)
        why = "is not valid yet";
    X509_free(own);
    return why;
}

void api_bundle_upload(struct call *c)
{
    const char *why = NULL;
    bool    is_form = view_starts_with(http_header_get(&c->request->head, "content-type"), VIEW("multipart/form-data"));
    json_t *fields =
        is_form ? read_form(c->request->body, &why) : json_text_read(c->request->body, JSON_REJECT_DUPLICATES, NULL);

    if (!bundle_name_is_valid(c->path[0].p))
        reply_error(c, 400, "BAD_REQUEST",
                    "name: expected up to %d letters, digits, - and _, beginning with a letter or digit",
                    BUNDLE_NAME_MAX);
    else if (json_object_get(fields, "acc_key"))
        reply_error(c, 400, "BAD_REQUEST", "acc_key: ACME is not supported; upload chain and key");
    else if (why)
        reply_error(c, 400, "BAD_REQUEST", "chain: %s", why);
    else if (is_form && binary_part(fields))
        reply_error(
            c, 400, "BAD_REQUEST",
            "%.40s: expected PEM; convert a PKCS#12 file with `openssl pkcs12 -noenc`, or send it as chain with "
            "a key_password, which may be empty. An encrypted DER key needs its key_password too",
            binary_part(fields));
    else if (!has_only_parts(fields))
        reply_error(c, 400, "BAD_REQUEST",
                    "expected JSON or multipart/form-data with some of chain, key, ca and key_password, as text");
    else if ((why = why_chain_is_out_of_date(fields)) != NULL)
        reply_error(c, 400, "BAD_REQUEST", "chain: its first certificate %s, so the bundle stays as it was", why);
    else if (store_change(c, c->path[0].p, fields))
        reply_nothing(c);
    json_decref(fields);
}

struct references {
    const char *name;
    json_t     *paths; /* [["listeners", "ssl", "default"]] */
};

static void add_reference(void *arg, const struct bundle_use *use)
{
    struct references *r = arg;
    json_t            *path;

    if (strcmp(use->name, r->name) != 0)
        return;
    path = json_array();
    for (const char *p = use->key; strchr(p, '.'); p = strchr(p, '.') + 1)
        (void)json_array_append_new(path, json_stringn(p, strcspn(p, ".")));
    (void)json_array_remove(path, json_array_size(path) - 1); /* ssl or ssl_options */
    (void)json_array_append_new(r->paths, path);
}

void api_bundle_delete(struct call *c)
{
    const char       *name = c->path[0].p, *kind = call_query(c, "kind").p;
    struct references r = { name, json_array() };
    json_t           *removal = kind ? json_pack("{s:n}", kind) : NULL;
    enum status       st = ST_OK;

    conf_each_bundle_use(c->conf->_tree, add_reference, &r);
    if (json_array_size(r.paths) > 0 &&
        conf_bundle_exists(name)) /* one that cannot be decrypted has to go before its upload */
        reply_json(c, 400,
                   json_pack("{s:s, s:s, s:{s:O}}", "code", "BAD_REQUEST", "message",
                             "The bundle cannot be deleted while settings name it", "referencing_configs", "global",
                             r.paths));
    else if (!kind && (st = bundle_delete(tables_of(c), name)) != ST_OK)
        reply_status(c, st, name);
    else if (!kind || !bundle_is_stored(tables_of(c), name) || store_change(c, name, removal))
        reply_nothing(c);
    json_decref(removal);
    json_decref(r.paths);
}

void api_bundles_reencrypt(struct call *c)
{
    json_t *names = bundle_names(tables_of(c)), *nothing = json_object();
    size_t  done = 0;

    while (done < json_array_size(names) && store_change(c, json_string_value(json_array_get(names, done)), nothing))
        done++;
    if (done == json_array_size(names))
        reply_nothing(c);
    json_decref(names);
    json_decref(nothing);
}
