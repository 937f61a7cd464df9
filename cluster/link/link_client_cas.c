/* link_client_cas.c - see link_client_cas.h. */
#include "cluster/link/link_client_cas.h"

#include <pthread.h>

#include "broker/lib/base/pem.h"

static struct {
    pthread_mutex_t lock;
    STACK_OF(X509) *cas;
} clients = { .lock = PTHREAD_MUTEX_INITIALIZER };

void link_client_cas_set(STACK_OF(X509) *cas)
{
    (void)pthread_mutex_lock(&clients.lock);
    pem_free_certificates(clients.cas);
    clients.cas = cas;
    (void)pthread_mutex_unlock(&clients.lock);
}

bool link_client_cas_are_in(const STACK_OF(X509) *chain)
{
    bool is_found = false;

    (void)pthread_mutex_lock(&clients.lock);
    for (int i = 0; i < sk_X509_num(clients.cas); i++) {
        EVP_PKEY *key = X509_get0_pubkey(sk_X509_value(clients.cas, i));

        for (int k = 0; key && !is_found && k < sk_X509_num(chain); k++)
            is_found = EVP_PKEY_eq(key, X509_get0_pubkey(sk_X509_value(chain, k))) == 1;
    }
    (void)pthread_mutex_unlock(&clients.lock);
    return is_found;
}
