#pragma once
/*
 * model.h - the tag model of one device: which readings are published, and as what.
 *
 *   driver's cycle ─► scaled.h ─► quality.h ─► last reading ─► changed, or a gap? ─► TOPIC/TAG, or the batch on TOPIC/data
 *          samples ─► window.h ──────┘              └─► heartbeat, or another attempt after a refusal
 *
 * readings.h, alarm_backlog.h and device_state.h take the items of a cycle. They keep tag_state.h, and publish through sending.h.
 * Only these files use the fields that begin with `_`.
 *
 * Ownership  the settings and the output are borrowed, and outlive the model.
 * Threads    its owner.
 */
#include "bridge/devices/model/wire.h"

enum device_state { DEVICE_CONNECTING, DEVICE_ONLINE, DEVICE_OFFLINE };

struct model;
struct scaled;

struct device_message {
    struct view topic, payload;
    uint8_t     qos;
    bool        retain;
    bool        is_reading;
    bool        is_part;     /* the record of a part */
    bool        is_awaited;  /* its PLC waits for the acknowledgement */
    bool        cannot_wait; /* nobody keeps it if it is refused, so a full receiver drops only its own copy */
};

struct model_output {
    /* False: it was refused. The reading is tried again later, and has a gap before it. */
    bool (*publish)(void *arg, const struct device_message *m);
    /* The state or its reason has changed. */
    void (*state_changed)(void *arg, const struct model *m);
    /* A tag with is_handshake has a new last reading, changed or not. */
    void (*handshake_read)(const struct model *m, uint32_t tag, bool has_gap);
    /* Optional, for a second form of the readings: one is published; all that is due now has been. */
    void (*reading_sent)(const struct model *m, uint32_t tag, const struct scaled *s, bool is_heartbeat);
    void (*pass_ended)(const struct model *m);
    void  *arg;
    size_t max_payload_bytes; /* a larger batch or block is divided */
    bool
        is_plain; /* as mainspring-modbus publishes: no state topic, no "received" or "repeat", and "gap" only after a refusal */
};

struct model {
    const struct device_settings *settings;
    uint32_t                      id; /* for its owner */
    enum device_state             state;
    const char                   *reason; /* while it is offline */
    char                         *detail; /* likewise */
    int64_t                       since_ms; /* of the state; since 1970 */
    json_t                       *facts;    /* or NULL */
    json_t                       *changed_notes; /* until its owner has stored them; null is a removed one. Or NULL */
    bool                          is_storing_notes; /* for its owner */
    enum device_mode              mode;
    uint32_t                      bad_tags, doubted_tags; /* the second: those that quality_judge() has made uncertain */
    uint64_t                      readings, gaps, missed_periods, refused;
    uint32_t                      type_changes; /* how often model_tag_type() has changed for a tag */

    const struct model_output *_output;
    struct tag_state          *_tags;
    struct tag_change         *_changes; /* that the driver has not reached yet */
    char                     **_reasons;
    unsigned                   _reason_count;
    uint64_t                   _now_ms, _due_ms; /* monotonic; nothing is due before the second */
    int64_t                    _unix_ms;
    bool                       _is_connected, _state_is_unpublished, _alarms_have_gap;
    struct buffer              _batch, _batched; /* the payload so far, and the indexes of its tags */
    struct buffer              _alarms;          /* refused so far: { len4 JSON } */
};

struct model *model_new(const struct device_settings *settings, const struct model_output *output);
void          model_free(struct model *m); /* NULL does nothing */

/* The items of one cycle. False: they are malformed. */
MUST_USE bool model_apply(struct model *m, struct cursor *items);
/* Publishes what is due. It is cheap while nothing is. */
void model_tick(struct model *m, uint64_t now_ms);
/* Messages that publish() had accepted were not stored. The state and the latest readings are published again, and those and the
 * next alarm have a gap. */
void model_note_loss(struct model *m);
/* The next tick publishes the state again, and a heartbeat of each tag. */
void model_repeat(struct model *m);
/* As a driver's device_offline(). */
void model_set_offline(struct model *m, const char *reason, const char *detail);
/* The device is replaced by one with the same topic: the tags that `successor` lacks become bad, with the reason removed. */
void model_hand_over(struct model *m, const struct device_settings *successor);
/* A reload has changed only tags, or keys that apply in place. `old_indexes` is as in struct request. `driver_follows`: cycles
 * have the old indexes until their ITEM_TAGS_CHANGED. */
void model_change_tags(struct model *m, const struct device_settings *next, const uint32_t *old_indexes,
                       bool driver_follows);
/* A new driver process has the present tags from its start. */
void model_forget_changes(struct model *m);

/* Appends the members of a tag's current reading, without braces. False: there is none yet. */
MUST_USE bool model_write_reading(const struct model *m, uint32_t tag, struct buffer *out);
/* The device answers, whether or not its program runs. */
static inline bool model_is_connected(const struct model *m) { return m->_is_connected; }
/* Valid until the next cycle. NULL: there is none, or the device has been offline since. */
const struct reading *model_last_reading(const struct model *m, uint32_t tag);
/* Its last reading is bad, and so was each since this monotonic time. */
bool model_was_bad_since(const struct model *m, uint32_t tag, uint64_t since_ms);
/* As a heartbeat would repeat it; without a value if there is none yet. It is valid until the model changes. */
struct scaled model_published_reading(const struct model *m, uint32_t tag);
/* Of the raw values, as the driver states it. */
enum tag_type model_tag_type(const struct model *m, uint32_t tag);
/* The period that the device has granted; 0: it has not said. */
uint32_t model_revised_period_ms(const struct model *m, uint32_t tag);
/* The first tag with a bad or doubted reading, and its reason. NULL: there is none. */
const struct tag *model_first_bad_tag(const struct model *m, const char **reason);
const char       *device_state_name(enum device_state state);
