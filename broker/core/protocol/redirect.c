/* redirect.c - see redirect.h. */
#include "broker/core/protocol/redirect.h"

#include <pthread.h>
#include <stdio.h>

#include "broker/lib/mqtt/property.h"

static struct {
    pthread_mutex_t lock;
    char            hosts[512];
} redirect = { .lock = PTHREAD_MUTEX_INITIALIZER };

void redirect_set(const char *hosts)
{
    (void)pthread_mutex_lock(&redirect.lock);
    (void)snprintf(redirect.hosts, sizeof(redirect.hosts), "%s", hosts);
    (void)pthread_mutex_unlock(&redirect.lock);
}

void redirect_put(struct buffer *props, enum mqtt_reason reason)
{
    if (reason != RC_USE_ANOTHER_SERVER && reason != RC_SERVER_MOVED)
        return;
    (void)pthread_mutex_lock(&redirect.lock);
    if (redirect.hosts[0])
        props_put_view(props, PROP_SERVER_REFERENCE, view_of(redirect.hosts));
    (void)pthread_mutex_unlock(&redirect.lock);
}
