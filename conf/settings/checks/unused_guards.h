#pragma once
/*
 * unused_guards.h - access controls that are configured but apply to no client.
 *
 * Threads    any.
 */
#include "conf/settings/conf.h"

/* Adds a warning for each. */
void conf_check_unused_guards(const struct conf *c, struct conf_report *r);

/* Passes the CA file of each listener or cluster link that checks crl_cache.files. `take` frees the path, which may be NULL. */
void conf_each_ca_file_under_crls(const struct conf *c, void (*take)(void *arg, char *path), void *arg);

/* Whether the links between nodes use certificates, and check them against crl_cache.files. */
MUST_USE bool conf_links_check_crl_files(const struct conf *c);

/* Whether crl_cache.files names CRLs that neither an enabled listener nor the cluster links check. */
MUST_USE bool conf_crl_files_are_unused(const struct conf *c);
#define CONF_CRL_UNUSED_TEXT                                                                                  \
    "no listener checks these CRLs, so they revoke nothing; set ssl_options.verify = verify_peer and " \
    "ssl_options.check_crl_files = true"
