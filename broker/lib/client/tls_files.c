/* tls_files.c - see tls_files.h. */
#include "broker/lib/client/tls_files.h"

#include <openssl/sha.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "broker/lib/base/file.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/text/hex.h"
#include "broker/lib/client/tls_as_pem.h"
#include "conf/settings/features/bundles.h"

enum { DEFAULT_DEPTH = 10 }; /* of ssl.depth: from there on it restricts nothing */

/* Writes a file that only the node's user may read, under its final name only when it is complete. */
static bool write_private_file(const char *path, const char *text)
{
    char draft[FILE_PATH_MAX];

    (void)snprintf(draft, sizeof(draft), "%s.%d", path, (int)gettid()); /* several threads may write the same file */
    return file_write_draft(draft, view_of(text), 0600) == ST_OK && file_commit_draft(draft, path) == ST_OK;
}

/* EMQX's API and its exports carry PEM text in place of a path. Client libraries want files: <data>/certs/SHA256.pem. */
static char *path_of(const struct conf *snapshot, const char *setting)
{
    unsigned char digest[SHA256_DIGEST_LENGTH];
    struct buffer name;
    char         *path;

    if (!strstr(setting, "-----BEGIN "))
        return conf_expand_path(snapshot, setting);
    (void)SHA256((const unsigned char *)setting, strlen(setting), digest);
    buffer_init(&name);
    buffer_printf(&name, "%s/certs/", snapshot->data_dir);
    path = mem_strndup(buffer_view(&name));
    (void)mkdir(path, 0700);
    free(path);
    hex_append(&name, digest, sizeof(digest));
    buffer_printf(&name, ".pem");
    path = mem_strndup(buffer_view(&name));
    buffer_fini(&name);
    if (access(path, R_OK) != 0)
        (void)write_private_file(path, setting); /* else the library reports the missing file */
    return path;
}

static char *path_of_part(const struct conf *snapshot, const struct conf_tls_client *conf, enum bundle_part part,
                          const char *setting)
{
    char *path = conf_client_bundle_path(conf, part);

    return path ? path : path_of(snapshot, setting);
}

struct tls_limits tls_limits_of(const struct conf_tls_client *conf)
{
    bool              verifies = conf->verify == CONF_VERIFY_PEER;
    const char       *usages = conf->verify_peer_ext_key_usage;
    struct tls_limits l = { .forbids_1_2 = conf->versions.count > 0,
                            .forbids_1_3 = conf->versions.count > 0,
                            .limits_depth = verifies && conf->depth < DEFAULT_DEPTH,
                            .depth = (uint8_t)conf->depth,
                            .ciphers = conf->ciphers.items,
                            .cipher_count = conf->ciphers.count,
                            .key_usages = verifies && usages && *usages ? usages : NULL };

    for (size_t i = 0; i < conf->versions.count; i++) {
        l.forbids_1_2 &= strcmp(conf->versions.items[i], "tlsv1.2") != 0;
        l.forbids_1_3 &= strcmp(conf->versions.items[i], "tlsv1.3") != 0;
    }
    return l;
}

void tls_files_init(struct tls_files *t, const struct conf_tls_client *conf, struct conf *snapshot)
{
    t->tls = (struct http_tls){ .ca_file = path_of_part(snapshot, conf, BUNDLE_CA, conf->cacertfile),
                                .cert_file = path_of_part(snapshot, conf, BUNDLE_CHAIN, conf->certfile),
                                .key_file = path_of_part(snapshot, conf, BUNDLE_KEY, conf->keyfile),
                                .key_password = conf->password,
                                .server_name = conf->server_name_indication,
                                .limits = tls_limits_of(conf),
                                .verify = conf->verify == CONF_VERIFY_PEER };
    if (conf->enable) /* the inventory then has the certificate before the first connection */
        (void)tls_as_pem(&t->tls);
}

void tls_files_fini(struct tls_files *t)
{
    free((char *)(uintptr_t)t->tls.ca_file);
    free((char *)(uintptr_t)t->tls.cert_file);
    free((char *)(uintptr_t)t->tls.key_file);
}
