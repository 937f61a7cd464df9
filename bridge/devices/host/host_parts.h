#pragma once
/* host_parts.h - what host.c, device.c and request.c share. */
#include <pthread.h>

#include "bridge/devices/model/wire.h"
#include "broker/lib/base/list.h"

enum device_report { REPORTED_NOTHING, REPORTED_ONLINE, REPORTED_INTERRUPTED, REPORTED_OFFLINE };

struct device {
    struct node             link; /* of the host's devices */
    uint32_t                id;
    struct device_settings *settings;
    char                   *data_dir, *folder;
    atomic_bool             is_stopping;
    atomic_ullong           confirmed;
    struct list             requests; /* not taken yet; under host_lock */
    struct buffer           held;     /* cycles that wait for the next renewal of the lease; under host_lock */

    /* Of the device's thread. */
    struct buffer      cycle;
    struct conf_arena  tag_arena; /* of the tags of the last REQUEST_CHANGE */
    uint64_t           cycle_count;
    enum device_report reported;
    uint64_t           reported_cause; /* a hash of the reason and the detail */
    enum device_mode   mode;           /* as it was sent; DEVICE_MODES: it was not */
    json_t            *facts;          /* as they were sent */
    json_t            *notes;

    void *state; /* of open() */

    /* With run(). */
    pthread_t   thread;
    int         wake_fd;
    atomic_uint idle_s; /* since the thread last waited or asked for a request */
    atomic_bool has_ended;
};

extern pthread_mutex_t host_lock;

/* Queues whole frames for the broker. Thread: any. */
void host_send(struct view frames);
/* Queues d->cycle. In a cluster, an outage and the device's later cycles wait for the next renewal of the lease. The cause may be that
 * this node is cut off, and then its `offline` would be stored after the next owner's `online`. Thread: the device's. */
void host_send_cycle(struct device *d, bool reports_outage);
bool host_is_congested(void);
/* Another node may own the devices by now. Thread: any. */
bool host_lease_has_ended(void);
/* Returns when the queue has room, or the device is stopping. */
void host_await_room(struct device *d);

/* Appends an item without a body to the cycle. Thread: the device's. */
void device_put_item(struct device *d, enum wire_item kind);

/* Thread: the event loop's. */
void request_receive(struct device *d, struct cursor *body);
/* Finishes the requests that the driver has not taken. */
void requests_refuse(struct device *d);
