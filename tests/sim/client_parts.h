#pragma once
/*
 * client_parts.h - the parts of clients.h to one another.
 *
 *   clients.c      devices that come and go, packets, the ledger, the verdict
 *   publisher.c    PUBLISH to PUBACK or PUBCOMP: both ends
 *   subscriber.c   CLAIM, SUBSCRIBE, UNSUBSCRIBE: both ends
 *   delivery.c     an owner reads indexes and delivers
 *   errand.c       commands on their way
 *   group.c        a shared group whose members the subscribers are
 *   keeper.c       what leaders do by themselves: floors, sweeps, the audit of interest
 */
#include "broker/lib/base/buffer.h"
#include "storage/shard/client/client_shard.h"
#include "storage/shard/shard.h"
#include "tests/sim/clients.h"

enum {
    DEVICES_MAX = 6,
    SUBSCRIPTIONS = 2,      /* of a subscriber: one topic, and all of them */
    SHARED = SUBSCRIPTIONS, /* in place of a subscription: the group's */
    TOPICS = 4,             /* and one more, which is published to and never subscribed to */
    IDS = 3,                /* packet identifiers 1 ... of a client: few, so that they come again soon */
    MESSAGES_MAX = 120,
    ORDINALS_MAX = 2048,
    READERS_MAX = 1 + GROUPS_MAX,
    GONE_MAX = 32,
    ORPHANS_MAX = 32,
};

enum packet_type {
    PACKET_CONNECT = 1,
    PACKET_CONNACK,
    PACKET_PUBLISH,
    PACKET_PUBACK,
    PACKET_PUBREC,
    PACKET_PUBREL,
    PACKET_PUBCOMP,
    PACKET_SUBSCRIBE,
    PACKET_SUBACK,
    PACKET_UNSUBSCRIBE,
    PACKET_UNSUBACK,
    PACKET_DISCONNECT,
};

struct packet {
    uint8_t  type;            /* enum packet_type */
    uint8_t  qos;
    uint8_t  subscription;    /* which of the subscriber's */
    bool     flag;            /* CONNECT: clean start; CONNACK: session present */
    uint16_t packet_id;
    uint32_t message;         /* its number in the ledger */
};

/* ---- an owner's side of a connection; all end with the run ---- */

struct errand;

/* One errand at a time, the others wait in order. */
struct lane {
    struct list waiting;
    bool        busy;
};

/* A cursor in an index, as its owner has it in memory. */
struct reader {
    struct reader     *older;               /* of readers that were dropped */
    struct cursor_name name;
    uint8_t            subscription;
    uint8_t            qos;
    bool               moved;               /* since the last PROG */
    uint64_t           next;                /* to be read */
    uint64_t           base;                /* all up to here is done */
    bool               done[ORDINALS_MAX];
};

enum sending_state { SENDING_NONE, SENDING_STORED, SENDING_SENT, SENDING_RELEASING, SENDING_RELEASED };

/* What a packet identifier stands for. */
struct sending {
    uint8_t        state;        /* enum sending_state; STORED: its WPUT is under way */
    uint8_t        qos;
    uint8_t        subscription;
    bool           again;        /* taken over: to be sent once more */
    bool           noted;        /* QoS 1, and has a row */
    bool           is_inline;
    uint32_t       message;      /* 0: not read yet */
    uint64_t       n;
    uint64_t       since_us;
    struct cursor_name row;      /* as its row names it; all zero when inline */
    struct reader *reader;       /* NULL: none any more */
};

struct subscribing {
    unsigned         waiting;    /* for IADD */
    unsigned         count;
    struct sub_place places[GROUPS_MAX];
};

struct connection {
    struct clients    *all;
    struct device     *device;    /* NULL: the keeper */
    struct connection *older;     /* list of all */
    struct site       *site;      /* NULL: never dies */
    unsigned           life;      /* of the site */
    uint32_t           serial;
    bool               left;      /* the device has gone */
    bool               over;      /* the owner has let go, or was fenced */
    bool               up;        /* CONNACK was sent */
    bool               claiming;
    struct buffer      way[2];       /* packets to the device, and to the owner */
    uint64_t           arrival_us[2];    /* of the last of them */
    struct session_ref session;
    uint64_t           claim_index;
    struct lane        lanes[GROUPS_MAX + 1];
    struct event       turn;      /* of a subscriber's owner */
    /* a publisher's */
    uint64_t           numbers[GROUPS_MAX + 1];
    uint8_t            receipt_group[IDS + 1];    /* 0: not known */
    uint8_t            releases[IDS + 1];         /* RRELs under way */
    /* a subscriber's */
    struct reader     *readers[READERS_MAX];
    unsigned           reader_count;
    struct reader     *old_readers;
    struct sending     sendings[IDS + 1];
    struct subscribing subscribing[SUBSCRIPTIONS];
    struct progress_item gone[GONE_MAX];          /* rows to delete with the next PROG */
    unsigned           gone_count;
    bool               progressing;
};

/* ---- devices ---- */

enum outgoing_state { OUTGOING_NONE, OUTGOING_SENT, OUTGOING_RELEASED };

struct outgoing {
    uint8_t  state;
    uint8_t  interrupted;    /* 1 << state, in which a connection was lost */
    uint32_t message;
};

struct subscription {
    bool     granted;
    bool     asked;          /* on this connection */
    bool     leaving;
    uint8_t  topic;          /* TOPICS: all */
    uint8_t  qos;
    uint64_t granted_us;
};

struct device {
    struct event        event;
    struct clients     *all;
    struct connection  *connection;       /* NULL: away */
    struct connection  *before;           /* the one before */
    unsigned            number;           /* from 0 */
    char                client_id[16];
    uint16_t            group;            /* its client shard */
    bool                publishes;
    bool                welcome;          /* has its CONNACK */
    uint64_t            sid;              /* of the session it knows; 0: none */
    bool                clean;            /* wants a clean start, until one is acknowledged */
    bool                haunted;          /* left a clean start unanswered: it may yet be read, and end what came after */
    uint64_t            heard_us;
    uint64_t            patience_us;
    /* publisher */
    struct outgoing     outgoing[IDS + 1];
    struct connection  *used_by[IDS + 1];  /* which completed the identifier's last exchange */
    uint8_t             led_by[GROUPS_MAX + 1];
    uint8_t             leaders[GROUPS_MAX + 1];
    /* subscriber */
    struct subscription subscriptions[SUBSCRIPTIONS];
    uint32_t            taken[IDS + 1];   /* QoS 2 messages whose PUBREL has not come */
    uint8_t             times[SUBSCRIPTIONS][MESSAGES_MAX + 1];
    uint32_t            newest[SUBSCRIPTIONS][DEVICES_MAX][TOPICS][3];
};

/* ---- the ledger ---- */

struct published {
    uint8_t            publisher;
    uint8_t            topic;    /* TOPICS: nobody's */
    uint8_t            qos;
    bool               receipt_only;
    bool               acknowledged;
    uint64_t           sent_us;
    struct connection *by;       /* which acknowledged it */
};

/* The shared group: its index in each topic shard, and who has had what. */
struct shared {
    unsigned waiting;                        /* shards that have not got it yet */
    uint64_t since_us;                       /* all have; 0: not yet */
    uint64_t fids[GROUPS_MAX + 1];
    bool     completed[GROUPS_MAX + 1][ORDINALS_MAX];    /* GDONE is on its way */
    uint8_t  asked[MESSAGES_MAX + 1];        /* a bit for each device that asked for it */
    uint8_t  times[MESSAGES_MAX + 1];        /* taken, by all devices together */
    bool     discarded[MESSAGES_MAX + 1];    /* perhaps: it was one's whose session ended */
};

/* A filter without a reader: sessions.md §4. */
struct orphan {
    uint64_t fid;
    uint64_t token;
    uint64_t since_us;
    uint16_t t;
    uint16_t client_shard;
};

/* (sid, epoch) names one owner (I12). */
struct claim {
    uint64_t sid;
    uint32_t epoch;
};

struct clients {
    struct cluster     *cluster;
    struct run         *run;
    struct site *const *nodes;
    unsigned            node_count;
    struct dice         dice;
    bool                ending;
    bool                stopped;
    struct device       devices[DEVICES_MAX];
    unsigned            device_count;
    struct connection  *connections;
    struct connection  *keeper;
    struct event        keeper_event;
    unsigned            errands;              /* on their way */
    struct published    messages[MESSAGES_MAX + 1];
    uint32_t            message_count;
    struct claim       *claims;
    size_t              claim_count;
    struct shared       shared;
    struct orphan       orphans[ORPHANS_MAX];
    unsigned            orphan_count;
};

#define MET(all, situation) ((void)(all)->cluster->tally->situation++)

/* ---- clients.c ---- */

static inline uint64_t now_us(const struct clients *all) { return all->run->timeline.now_us; }
static inline bool     rule_is_off(const struct clients *all, enum client_rule r) { return all->run->sabotage.client_rules >> r & 1; }
struct connection *connection_new(struct clients *all, struct device *d, struct site *site);
bool               connection_lives(const struct connection *c);
void               packet_to_device(struct connection *c, struct packet p);
void               packet_to_owner(struct connection *c, struct packet p);
struct view        topic_name(unsigned topic);
unsigned           topic_group(const struct clients *all, unsigned topic);
/* A message of the ledger as the log keeps it; `number` has room for its payload. */
struct stored_message stored_of(const struct clients *all, uint32_t message, char number[4]);
uint32_t              message_number(struct view payload);
/* The state of a random node that is up; NULL: of none this time. */
struct shard *any_replica(struct clients *all, unsigned group);

/* ---- errand.c ---- */

typedef void errand_fn(struct connection *c, struct errand *e);

struct errand {
    struct event       event;
    struct node        link;
    struct connection *from;
    uint16_t           group;
    struct buffer      command;
    errand_fn         *then;
    struct packet      about;      /* for then() */
    uint64_t           n;          /* for then() */
    bool               doubted;    /* an earlier copy may have been applied */
    uint8_t            leader;
    enum command_fate  fate;
    enum status        status;
    uint64_t           value;
    uint64_t           index;
    struct buffer      more;
};

struct errand *errand_new(struct connection *c, unsigned group, errand_fn *then, struct packet about);
/* Repeated until it is answered; then() is called unless the owner has gone by then. */
void errand_send(struct errand *e);
void lanes_free(struct connection *c);

/* ---- publisher.c ---- */

void publisher_turn(struct device *d);
void publisher_hears(struct device *d, struct connection *c, const struct packet *p);
bool publisher_is_done(const struct device *d);
void owner_publish(struct connection *c, const struct packet *p);
void owner_pubrel(struct connection *c, const struct packet *p);

/* ---- subscriber.c ---- */

void subscriber_turn(struct device *d);
void subscriber_hears(struct device *d, struct connection *c, const struct packet *p);
bool subscriber_is_done(struct device *d);
void owner_connect(struct connection *c, const struct packet *p);
void owner_disconnect(struct connection *c);
void owner_subscribe(struct connection *c, const struct packet *p);
void owner_unsubscribe(struct connection *c, const struct packet *p);

/* ---- delivery.c ---- */

void           delivery_start(struct connection *c);
struct reader *delivery_add_reader(struct connection *c, const struct reader *r);
void           delivery_drop_readers(struct connection *c, unsigned subscription);
void           delivery_hears(struct connection *c, const struct packet *p);
/* What changed since the last time, as progress items. */
void           delivery_put_progress(struct connection *c, struct buffer *b);
/* Messages taken over from another owner have not been read yet. */
bool           delivery_must_read(const struct connection *c);
/* What is on its way of a subscription that ends, as inline rows. */
void           delivery_put_inline(struct connection *c, unsigned subscription, struct buffer *b);
bool           delivery_is_idle(const struct connection *c);
/* PUBLISH of what the identifier stands for. */
void           delivery_send(struct connection *c, uint16_t id);
void           readers_free(struct connection *c);

/* ---- group.c ---- */

void group_begins(struct clients *all);
/* Does a row of table W stand for a message of the group? */
bool group_owns(const struct clients *all, const struct cursor_name *row);
/* The owner takes a message of the group, if it finds one, under this identifier. */
void group_take(struct connection *c, uint16_t id);
/* Is the message under this identifier its own? It is sent if so. `again`: an earlier owner may have had the answer. */
void group_ask(struct connection *c, uint16_t id, bool again);
void group_completed(struct connection *c, const struct sending *s);
void group_taken(struct device *d, const struct packet *p);
void group_session_ended(struct device *d);
/* All is with somebody. */
bool group_is_through(struct clients *all);
void group_explain(const struct clients *all);

/* ---- keeper.c ---- */

void keeper_start(struct clients *all);
/* No filter is kept for nobody. */
bool keeper_knows_no_orphans(struct clients *all);
/* Freed interest is told to its topic shards. */
void keeper_free_interest(struct clients *all, uint16_t client_shard, struct view freed);
