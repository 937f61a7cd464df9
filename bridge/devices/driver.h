#pragma once
/*
 * driver.h - the interface between the tag model and a protocol.
 *
 *   broker                                   process "mainspring-driver", one for each driver in use
 *   check_device(), check_tag()
 *   settings ──────────────────────────────► run(device) on a thread of its own
 *   tag model ◄──── numbered cycles ──────── device_reading() ... device_commit()
 *   committed ───── number ────────────────► device_confirmed()
 *   commands, ctl, REST ◄──────────────────► device_next_request() ... request_finish()
 *
 * A driver only speaks its protocol. The broker scales values, applies deadbands and heartbeats, publishes, authorizes and
 * raises alarms. A driver process has no log: its failures reach the broker's log through device_offline().
 *
 * To add a driver, define `const struct driver driver_NAME` in bridge/devices/FOLDER/driver_NAME.c. The build finds it by
 * that file name. Its keys are rows of rows.h. A driver that polls uses poller.h, which implements run().
 *
 * Ownership  a device belongs to the host, and is valid until run() returns or close() is called. A device whose own keys
 *            change is stopped and started as a new one; changed tags come as REQUEST_CHANGE. Arguments are copied unless a function says otherwise.
 * Threads    the check functions: any thread of the broker; they do no network I/O. All else: the device's thread.
 */
#include "bridge/devices/settings.h"
#include "bridge/devices/value.h"

struct device;
struct event_base;
struct request;

/* An offline device is tried again for ever, with a pause that doubles from the first to the second. */
enum { DEVICE_RETRY_FIRST_MS = 500, DEVICE_RETRY_MAX_MS = 5000 };

struct driver {
    const char *name; /* the value of the key `driver` */
    uint32_t    default_window_ms; /* not 0: every tag has a window */
    bool        takes_samples;     /* a tag may have `window` and `blocks` */
    bool        can_write, can_browse, can_trust; /* the host refuses the other requests */
    bool        delivers_late; /* a reading may come from a backlog, so it does not show that its value still holds */
    bool        subscribes;    /* it does not poll, so a change can take more than a period to arrive */

    /* At `mainspring check`, at the start and at a reload. False: `why` has a sentence, and *key may name the key that
     * is wrong. A wrong device is not started, and a wrong tag is left out. check_device() runs before there are tags. */
    bool (*check_device)(const struct device_settings *s, const char **key, struct buffer *why);
    bool (*check_tag)(const struct device_settings *s, const struct tag *t, const char **key, struct buffer *why);
    /* The type of a checked tag's raw values. NULL: what its key `type` says, unless device_tag_type() is called. */
    enum tag_type (*type_of)(const struct tag *t);

    /* Optional; once in the driver process, before any device. */
    void (*init)(void);
    /* Serves one device until device_is_stopping(). The waits of stream.h, tcp.h and server.h end early then. The process
     * is replaced if run() calls neither device_wait() nor device_next_request() for a minute plus four timeouts. */
    void (*run)(struct device *d);

    /* In place of run(), for hundreds of devices: callbacks on the process's event loop, which must not block. wake() is
     * called when a request has arrived. */
    void *(*open)(struct device *d, struct event_base *base);
    void (*wake)(void *state);
    void (*close)(void *state);

    bool needs_confirmations; /* it calls device_confirmed(); the others are spared a wake-up for each cycle */
};

/* ---- the device ---- */

const struct device_settings *device_settings(const struct device *d);
bool                          device_is_stopping(const struct device *d);
/* Returns at clock_monotonic_ms() == until_ms, or earlier: for a request, a confirmation or the stop, and when `fd` is
 * readable, which gives true. fd -1: none. */
bool device_wait(struct device *d, int fd, uint64_t until_ms);
/* <data>/devices/DRIVER, created with mode 0700. It is shared by the driver's devices, whose names are valid file names.
 * NULL: see errno. */
const char *device_folder(const struct device *d);

/* ---- reporting: all of it is collected, in order, until device_commit() ---- */

/* `tag` is an index of device_settings(d)->tags. Report every value that is read, changed or not. */
void device_reading(struct device *d, uint32_t tag, const struct reading *r);

struct samples {
    const double *values; /* raw */
    size_t        count;
    uint64_t      index;   /* of the first in the signal; a jump is a gap */
    int64_t       unix_ns; /* of the first */
    double        rate;    /* per second; 0: unknown, as for the elements of an array, and `index` is ignored */
    const char   *unit;    /* as in struct reading */
    /* The value lasts until the next, so a window weighs it by time. `count` is 1, or 0: the last value has lasted until unix_ns. */
    bool is_held;
    bool is_single; /* each value is exactly a float, so it reaches the broker in half the bytes */
};
/* For a tag with a window. Its bad readings still go through device_reading(). */
void device_samples(struct device *d, uint32_t tag, const struct samples *s);

/* A JSON object for TOPIC/alarm. */
void device_alarm(struct device *d, struct view json);

#define DEVICE_ALL_TAGS UINT32_MAX
/* Values may have been lost, so the tag's next reading gets "gap". Every tag begins with a gap. */
void device_gap(struct device *d, uint32_t tag);
/* A gap because the tag was not read within its period. It is also counted, and raises an alarm. */
void device_missed_period(struct device *d, uint32_t tag);

/* Ends a cycle, which is one message with `batch`, and returns its number; the first is 1. With run(), it waits while the
 * broker is several megabytes behind, so no cycle is dropped. */
uint64_t device_commit(struct device *d);
/* The broker has committed every cycle up to this one. */
uint64_t device_confirmed(const struct device *d);
/* The broker is behind: device_commit() would wait. A driver on the event loop must not poll then. */
bool device_is_congested(const struct device *d);

/* ---- state and facts: these commit, unless nothing has changed ---- */

/* Call it before the first reading of a connection. */
void device_online(struct device *d);
/* Makes every tag bad, with a gap to follow. `reason` is a word such as no_answer, certificate_untrusted or login_refused.
 * `detail` is a sentence for the operator, without secrets. */
void device_offline(struct device *d, const char *reason, const char *detail);
/* The same without the gap, while the device keeps what it could not send. After device_online() and the recovered readings,
 * call device_resumed(). If the values are lost after all, call device_gap(). */
void device_interrupted(struct device *d, const char *reason, const char *detail);
/* The tags without a reading since the interruption are constant: their last reading is published again. */
void device_resumed(struct device *d);

/* Call it before device_online(), and whenever the mode has been read. While mode_is_halted(), the device counts as offline, and
 * its readings are kept back. When that ends, the tags stay bad until their next readings, or until device_resumed(). */
void device_mode(struct device *d, enum device_mode mode);

/* Shown by `ctl devices list` and REST under "facts". Takes over `value`; NULL removes the fact. */
void device_fact(struct device *d, const char *name, json_t *value);
/* The device's clock less ours. A large offset raises an alarm. */
void device_clock_offset(struct device *d, int64_t offset_ms);
/* When a certificate ends; `which` is "client" or "server". An alarm is raised before that. */
void device_certificate_end(struct device *d, const char *which, int64_t unix_ms);
/* The period that the device has granted for a tag. Sent with the next commit. */
void device_revised_period(struct device *d, uint32_t tag, uint32_t period_ms);
/* For a device that tells the types of its tags. Sent with the next commit. */
void device_tag_type(struct device *d, uint32_t tag, enum tag_type type);

/* ---- notes: texts that the broker stores, so that they outlast a restart and follow the device to another node ---- */

/* NULL: there is none. It is valid until the note changes. */
const char *device_note(const struct device *d, const char *key);
/* `text` NULL removes the note. Sent with the next commit. */
void device_set_note(struct device *d, const char *key, const char *text);
bool device_has_notes(const struct device *d);
/* Sent with the next commit. */
void device_clear_notes(struct device *d);

/* ---- requests ---- */

enum request_kind {
    REQUEST_WRITE,  /* do `writes`, in their order */
    REQUEST_READ,   /* read `tags` once; they have passed check_tag(), and need not be configured */
    REQUEST_BROWSE, /* list the children of `address`; "" is the root */
    REQUEST_TRUST,  /* pin the certificate that the device offered last, and connect again at once */
    REQUEST_CHANGE, /* a reload has made `tags` the configured ones; end it with request_finish_change() */
};

/* The tag was added, or has changed so that it starts again. */
#define DEVICE_NEW_TAG UINT32_MAX

/* Writes `value` to a tag, or calls its method with `value` as the arguments. */
struct tag_write {
    uint32_t               tag;      /* an index */
    const json_t          *value;    /* raw; JSON null if the command has none. Convert it with tag_value_from_json(). */
    const struct rounding *rounding; /* for tag_value_from_json(); NULL unless the tag is scaled */
};

constexpr uint32_t NO_WRITE = UINT32_MAX;

/* A driver converts all of `writes` before it sends the first, stops at the first failure, and serves no other request meanwhile. */
struct request {
    enum request_kind kind;
    const struct tag_write *writes; /* WRITE: at least one */
    uint32_t          write_count;
    uint32_t          written;      /* WRITE: the driver counts those that the device has confirmed */
    uint32_t          failed_write; /* WRITE: the driver sets the position of one that is refused or fails; else NO_WRITE */
    const struct tag *tags;   /* READ, CHANGE */
    uint32_t          tag_count;
    const uint32_t   *old_indexes; /* CHANGE: for each of `tags`, its index so far, or DEVICE_NEW_TAG */
    const uint32_t   *indexes;     /* READ: for each of `tags`, the configured tag that it is; or NULL */
    const char       *address;     /* BROWSE */
    const char       *fingerprint; /* TRUST: SHA-256 in lower-case hex that the certificate must have; "": any */
};

/* The oldest request, or NULL. It is valid until request_finish(), which must be called for each, in any order. Take requests
 * while the device is offline too: finish them with COMMAND_OFFLINE, except REQUEST_TRUST and REQUEST_CHANGE. Serve
 * the requests before a REQUEST_CHANGE first, because they have the old indexes. */
struct request *device_next_request(struct device *d);
/* Ask right before sending a write, and finish it with COMMAND_EXPIRED if so. Never send a write twice: if the answer does
 * not come, the result is COMMAND_UNKNOWN. */
bool request_has_expired(const struct request *r);
/* WRITE: how many, from writes[written] on, may share one message to the device. The first and the last go alone. */
uint32_t request_batch_limit(const struct request *r);

/* CHANGE: returns a new array with an element for each of r->tags: that of the unchanged tag in `old`, or zeroes. */
void *request_remap(const struct request *r, const void *old, size_t element_size);
/* CHANGE: r->tags become device_settings(d)->tags at the same address, and the old tags and the request are freed. Commits. */
void request_finish_change(struct device *d, struct request *r);

/* READ: the reading of r->tags[index]. */
void request_add_reading(struct request *r, uint32_t index, const struct reading *reading);

struct browse_node {
    const char *name;    /* as the device shows it */
    const char *address; /* for a tag and for browsing on */
    const char *type;    /* for the tag's key `type`; NULL: the tag needs none */
    const char *data_type, *unit, *description, *sub_device; /* optional; data_type is only shown */
    bool        is_variable, is_method; /* it can be a tag */
    bool        has_children;           /* or may have */
    bool        is_writable;            /* only shown: browsing makes no tag writable */
};
void request_add_node(struct request *r, const struct browse_node *node);

/* Optional. WRITE: the outputs of a method, which the answer gets as "value". TRUST: an object that describes the
 * certificate, with at least "fingerprint" and "subject". */
void request_set_output(struct request *r, struct view json);
/* Sends the answer at once, and frees the request. `detail` is a sentence for the operator and the audit log, or NULL. */
void request_finish(struct request *r, enum command_result result, const char *detail);
