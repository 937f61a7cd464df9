/* repair.c - see repair.h. */
#include "bridge/fleet/gateway/repair.h"

#include <stdio.h>
#include <unistd.h>

#include "bridge/fleet/gateway/closure.h"
#include "bridge/fleet/gateway/files.h"
#include "broker/lib/base/log.h"
#include "conf/settings/features/managed.h"

static const char *remedies[FLEET_COPIED_FILES]; /* by file; NULL: it was not damaged */

/* Lost sectors read as 0x00, and erased flash as 0xFF. */
static bool is_text(struct view content)
{
    return content.len > 0 && !memchr(content.p, 0x00, content.len) && !memchr(content.p, 0xFF, content.len);
}

static bool has_state_line(struct view content)
{
    json_t *state = fleet_first_line(content);

    json_decref(state);
    return state != NULL;
}

static bool has_key_and_certificate(struct view content)
{
    EVP_PKEY *key = pki_key_read(content);
    X509     *certificate = pki_certificate_read(content);
    bool      has_both = key && certificate;

    EVP_PKEY_free(key);
    X509_free(certificate);
    return has_both;
}

static bool is_intact(const char *data_dir, const char *name, const char *file, struct view content)
{
    if (!is_text(content))
        return false;
    if (strcmp(name, FLEET_AUTHORITIES_FILE) == 0)
        return content.len % FLEET_HASH_SIZE == 0;
    if (strcmp(name, FLEET_IDENTITY_FILE) == 0)
        return has_state_line(content) && has_key_and_certificate(content);
    if (view_find(content, '\n') + 1 >= content.len) /* it is cut off after its comment */
        return false;
    return (strcmp(name, CONF_LINK_FILE) == 0 || has_state_line(content)) &&
           conf_managed_file_is_intact(data_dir, file);
}

static bool await_bundles(const char *data_dir)
{
    json_t *identity = fleet_read_first_line(data_dir, FLEET_IDENTITY_FILE);
    bool    is_closed = fleet_closure_store(data_dir, json_text_at(identity, "site"), NULL);

    json_decref(identity);
    return is_closed;
}

/* Returns what was done about a damaged file; NULL if it is intact. */
static const char *repair_file(const char *data_dir, const char *name)
{
    struct fleet_label copy_name = fleet_copy_name(name);
    struct buffer      content = { 0 }, copy = { 0 };
    const char        *remedy = NULL;

    if (fleet_read_file(data_dir, name, &content) && is_intact(data_dir, name, name, buffer_view(&content)))
        fleet_renew_copy(data_dir, name);
    else if (fleet_read_file(data_dir, copy_name.text, &copy) &&
             is_intact(data_dir, name, copy_name.text, buffer_view(&copy)))
        remedy = fleet_write_file(data_dir, name, buffer_view(&copy)) ? "it is restored from its copy"
                                                                      : "it cannot be replaced by its copy";
    else if (strcmp(name, CONF_BUNDLE_FILE) == 0 && await_bundles(data_dir))
        remedy = "it has no intact copy, so the gateway fetches its bundles again";
    else
        remedy = "it has no intact copy; run `ctl sites invite --replace` in the cloud, and `join` here";
    buffer_fini(&content);
    buffer_fini(&copy);
    return remedy;
}

/* A file that is absent, or belongs to another user, is not damaged. */
void fleet_repair_files(const char *data_dir)
{
    for (size_t i = 0; i < FLEET_COPIED_FILES; i++) {
        struct fleet_path path = fleet_path_of(data_dir, fleet_copied_files[i]);

        remedies[i] = access(path.text, R_OK) == 0 ? repair_file(data_dir, fleet_copied_files[i]) : NULL;
        if (remedies[i]) /* the start may fail before there is a log */
            (void)fprintf(stderr, "mainspring: %s is damaged: %s\n", path.text, remedies[i]);
    }
}

void fleet_repair_report(void)
{
    for (size_t i = 0; i < FLEET_COPIED_FILES; i++) {
        if (remedies[i])
            log_warn(NULL, "federation_file_damaged file=%s remedy=\"%s\"", fleet_copied_files[i], remedies[i]);
        remedies[i] = NULL;
    }
}
