#pragma once
/*
 * key_ring.h - the key pairs that this process presents, by certfile and purpose.
 *
 * The first pair that can be loaded is always accepted. Later files replace it only if they pass key_pair_renewal_fault().
 * PEM text is loaded, but not kept here. Managed certificates and Key Vault secrets are files in memory, and are kept.
 *
 * Ownership  entries last as long as the process.
 * Threads    any that may wait for a file. The ring's lock is a leaf.
 */
#include "broker/lib/base/key_pair.h"

/* Reads the files. *out gets the pair to present, which may be the previous one, or is empty. Returns the error of loading. */
struct key_pair_error key_ring_load(const struct key_pair_files *files, struct key_pair *out);
/* Drops the pairs of the file in memory with this descriptor, whose path may later name another certificate. */
void key_ring_forget_fd(int fd);
/* Loads the files that have changed. Returns a number that changes whenever a status may have. */
uint64_t key_ring_refresh(void);
/* Counts the refused renewals that were accepted later, as a certificate began or expired. No file shows that change. */
uint64_t key_ring_late_renewals(void);

struct key_ring_status {
    STACK_OF(X509) *chain; /* that is presented; the caller frees it. NULL: the file was never loaded */
    char problem[300];     /* "": none */
};
struct key_ring_status key_ring_status(const char *certfile, enum key_purpose purpose);
