#pragma once
/*
 * inventory.h - every certificate and CRL that the node uses, with its users and dates. It feeds GET /certs, the alarms,
 * the metrics, `doctor` and `check`.
 *
 * A row has the fields that GET /certs shows. Its `uses` are the names in alarms and metrics: "ssl:default", "ssl:default/ca",
 * "cluster", "bundle:NAME", "connectors.mqtt.cloud", "crl:PATH". What cannot be read has one row with `error`.
 * A chain is the one that is presented (key_ring.h), which need not be the one in the file.
 *
 * Threads    inventory_set_crl_source: before other threads run. The rest: any that may wait.
 */
#include <jansson.h>
#include <openssl/x509.h>

#include "conf/settings/conf.h"

/* `stored_bundles`: the names of all bundles, so that those without a use are listed too; or NULL. Reads files. */
json_t *inventory_of_certificates(const struct conf *conf, const json_t *stored_bundles);
/* Appends the CRLs that the node holds. Without a running node, it reads crl_cache.files. */
void inventory_add_crls(const struct conf *conf, json_t *rows);

/* The rows of one inventory_add_crls(). */
struct crl_inventory;
/* For the module that holds the CRLs. Its function calls inventory_add_crl() for each. */
void inventory_set_crl_source(void (*add_all)(struct crl_inventory *all));
/* `name` is a path, or a URL without secrets. `list` NULL: the file cannot be read. Returns the row, which is borrowed. */
json_t *inventory_add_crl(struct crl_inventory *all, const char *name, bool is_file, const X509_CRL *list);
/* Marks the row as `unused` unless a CA that is checked against crl_cache.files has signed the list. */
void inventory_check_crl_signer(struct crl_inventory *all, json_t *row, X509_CRL *list);

/* The worst last. */
enum validity {
    VALIDITY_GOOD,
    VALIDITY_UNUSED,
    VALIDITY_ENDS_SOON,
    VALIDITY_NOT_YET,
    VALIDITY_EXPIRED,
    VALIDITY_UNREADABLE,
};

struct inventory_use {
    const char   *name;
    const json_t *row;      /* the worst of this use */
    enum validity validity;
    uint64_t      until_ms; /* UTC; 0: unreadable */
    char          text[80]; /* "expires in 3 days" */
    const char   *problem;  /* of key_ring_status(); NULL: none */
};

/* Calls fn once for each use. A short-lived CRL ends soon only in the last quarter of its life. Certificates that cannot be
 * read are left out, because their users report them. */
void inventory_each_use(const json_t *rows, uint64_t now_ms, uint64_t warning_ms,
                        void (*fn)(void *arg, const struct inventory_use *use), void *arg);

/* For `mainspring check`: a warning for each use that is out of date, and a notice for each that will be soon. */
void inventory_check(const struct conf *conf, struct conf_report *report);
