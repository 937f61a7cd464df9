#pragma once
/*
 * handshake.h - the state machine of a record's handshake with a PLC. It has no I/O and no clock; records.c runs it.
 *
 *   IDLE ─► CHECKING ──a part waits──► READING ─► CONFIRMING ─► STORING ─► ACKNOWLEDGING ─► CLOSING ─► IDLE
 *    │         │                          ▲────────────┘ another trigger          ▲       (rising triggers only)
 *    │         └──the trigger has fallen, and the acknowledgement has not─────────┘
 *    └──the ID is not on disk──► SAVING                a bad value: ─► PAUSING ─► the same read again
 *
 * Each state names what the caller does next. It then passes the outcome to handshake_advance(). Any failure leads to IDLE, and
 * a fresh read decides what follows, so a new owner continues as the old one would have. Without `acknowledge`, an edge of the polled
 * trigger leads from IDLE to READING, and no part is repeated.
 *
 * Values count as one part's only if the trigger was the same before the first of them and after the last.
 *
 * Units      times are monotonic milliseconds.
 * Threads    its owner.
 */
#include "bridge/devices/service/record_id.h"
#include "bridge/devices/service/record_values.h"

constexpr uint32_t HANDSHAKE_REREAD_MS = 500; /* a bad value is read again for so long */
constexpr uint32_t HANDSHAKE_HOLD_MS = 1000;  /* plus the trigger's period: no PLC gives up a part sooner */
constexpr uint32_t HANDSHAKE_NO_TIMER = UINT32_MAX;

enum handshake_state : uint8_t {
    HANDSHAKE_IDLE,          /* wait for handshake_delay_ms(), or until handshake_note_poll() returns true */
    HANDSHAKE_SAVING,        /* save `id` */
    HANDSHAKE_CHECKING,      /* read the trigger and the acknowledgement */
    HANDSHAKE_READING,       /* read the values; with `is_rereading`, only those that may recover */
    HANDSHAKE_PAUSING,       /* wait for handshake_delay_ms() */
    HANDSHAKE_CONFIRMING,    /* read the trigger and the acknowledgement */
    HANDSHAKE_STORING,       /* save `id` if it is unsaved, and publish the record unless `is_stored` */
    HANDSHAKE_ACKNOWLEDGING, /* write handshake_level() to a rising trigger's acknowledgement, or else the trigger's value */
    HANDSHAKE_CLOSING,       /* save `id` */
    HANDSHAKE_STATES
};

struct handshake_settings {
    enum record_edge edge;
    uint32_t         period_ms; /* of the trigger */
    bool             acknowledges;
    bool             resets_trigger; /* the trigger is also the acknowledgement */
    bool             has_key;
    bool             polls_itself; /* the driver subscribes, so it reports only changes, and late */
};

struct handshake_signals {
    struct signal trigger, acknowledge;
};

/* What a record says about itself and the parts before it. */
struct record_marks {
    const char *doubt;   /* static; why it is uncertain, or null */
    uint64_t    missed;  /* counter values since the last record that may be stored */
    bool        has_gap; /* parts may be missing that `missed` does not count */
};

struct handshake_outcome {
    const char              *failure; /* null: none */
    struct handshake_signals signals; /* CHECKING, CONFIRMING */
    uint64_t                 values;  /* READING: a hash of all values so far, not 0 */
    uint64_t                 key;     /* READING: a hash of the key's value; 0: it is bad */
    bool                     may_recover; /* READING: a value is bad, and has not been so for long */
    bool                     is_saved;    /* the ID */
    bool                     is_stored;   /* STORING: the record that was published */
    bool                     is_unknown;  /* ACKNOWLEDGING: the failed write may have been executed */
};

struct handshake {
    enum handshake_state      state;
    struct handshake_settings settings;
    struct handshake_signals  expected; /* as they were last read afresh, or written */
    struct record_id          id;
    struct record_marks       marks;       /* of the part with this ID */
    bool                      is_recorded; /* a message with this ID is stored */
    bool                      is_stored;   /* also with the values that were read last */
    bool                      is_rereading;
    bool                      is_failing;       /* since the last complete handshake */
    uint64_t                  waiting_since_ms; /* 0: nothing waits */

    struct handshake_signals _polled;
    enum handshake_state     _paused;        /* the state that follows PAUSING */
    uint64_t                 _state_ms;      /* when this state began */
    uint64_t                 _asked_ms;      /* when the device was last asked */
    uint64_t                 _reread_end_ms; /* 0: no value of this read was bad */
    uint64_t                 _hold_end_ms;   /* until then, the PLC has given up no part that the broker has not handled */
    uint64_t                 _values, _key;  /* of the last read */
    int64_t                  _unsure_count;  /* if above id.count: the record of this part may have been stored before the start */
    uint32_t                 _falls;         /* polls that found the trigger false */
    uint32_t                 _falls_at_sight; /* of those, before its last fresh read; without `acknowledge`, before its last edge */
    uint32_t                 _falls_at_read;  /* the same, when the read of these values began */
    bool                     _has_news;        /* `_polled` has changed since IDLE was left */
    bool                     _has_gap;         /* for the next record */
    bool                     _is_watched;      /* polls have seen the trigger stay since this ID's part was read */
    bool                     _is_acknowledged; /* the PLC has confirmed a write for this ID */
};

/* `polled` has the latest readings, if there are any. */
void handshake_init(struct handshake *h, struct handshake_settings settings, struct record_id id,
                    struct handshake_signals polled);
/* The present state's work has ended. Returns why the handshake has failed, or null: outcome->failure or a static text. */
const char *handshake_advance(struct handshake *h, const struct handshake_outcome *outcome, uint64_t now_ms);
/* A poll has read the trigger or the acknowledgement. `has_gap`: polls before it were lost. True: IDLE is to end now. */
bool handshake_note_poll(struct handshake *h, struct handshake_signals polled, bool is_trigger, bool has_gap,
                         uint64_t now_ms);

/* Without `acknowledge`: a poll with this value would begin a part. */
bool handshake_is_edge(const struct handshake *h, struct signal trigger);
/* How long IDLE or PAUSING lasts, from its beginning. */
uint32_t handshake_delay_ms(const struct handshake *h);
/* The trigger is true for each part, and false between two. */
bool handshake_is_rising(const struct handshake *h);
bool handshake_level(const struct handshake *h);
