/* mqtt_traffic.c - see mqtt_traffic.h. */
#include "bridge/connectors/mqtt_traffic.h"

#include <pthread.h>

#include "broker/lib/base/mem.h"

struct entry {
    struct entry       *next;
    char               *connector;
    struct mqtt_traffic traffic;
};

static struct {
    pthread_mutex_t lock;
    struct entry   *first GUARDED_BY(lock);
} all = { .lock = PTHREAD_MUTEX_INITIALIZER };

struct mqtt_traffic *mqtt_traffic_of(struct view connector)
{
    struct entry *e;

    (void)pthread_mutex_lock(&all.lock);
    e = all.first;
    while (e && !view_eq_str(connector, e->connector))
        e = e->next;
    if (!e) {
        e = mem_zalloc(sizeof(*e));
        e->connector = mem_strndup(connector);
        e->next = all.first;
        all.first = e;
    }
    (void)pthread_mutex_unlock(&all.lock);
    return &e->traffic;
}
