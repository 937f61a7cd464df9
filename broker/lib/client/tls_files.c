/* tls_files.c - see tls_files.h. */
#include "broker/lib/client/tls_files.h"

#include <stdlib.h>

void tls_files_init(struct tls_files *t, const struct conf_tls_client *conf, struct conf *snapshot)
{
    t->tls = (struct http_tls){ .ca_file = conf_expand_path(snapshot, conf->cacertfile),
                                .cert_file = conf_expand_path(snapshot, conf->certfile),
                                .key_file = conf_expand_path(snapshot, conf->keyfile),
                                .key_password = conf->password,
                                .verify = conf->verify == CONF_VERIFY_PEER };
}

void tls_files_fini(struct tls_files *t)
{
    free((char *)(uintptr_t)t->tls.ca_file);
    free((char *)(uintptr_t)t->tls.cert_file);
    free((char *)(uintptr_t)t->tls.key_file);
}
