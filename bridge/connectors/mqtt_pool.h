#pragma once
/*
 * mqtt_pool.h - the links that an action or a source has to another broker. Private to connector_mqtt.c, mqtt_send.c,
 * mqtt_receive.c and the connector types that build on them.
 */
#include "bridge/connectors/mqtt_filters.h"
#include "bridge/connectors/mqtt_names.h"
#include "bridge/connectors/mqtt_unconfirmed.h"

struct lane {
    struct mqtt_link *link;    /* NULL: nobody has needed it yet */
    /* an action's */
    uint32_t under_way;
    bool     starved;         /* it has more to send, and other actions use the whole window */
    uint64_t until_ms;        /* the next answer comes by then */
    struct mqtt_unconfirmed unconfirmed;
    /* a source's */
    uint16_t subscribe_id;    /* of the SUBSCRIBE whose answer is due; 0: none is */
    uint64_t heard_ms;        /* while a former session is read: when the last packet was taken */
};

/* See mqtt_former_session.c. */
enum former_stage { FORMER_UNKNOWN, FORMER_READING, FORMER_UNSUBSCRIBED, FORMER_PINGED, FORMER_GONE };
struct former_session {
    enum former_stage stage;
    uint64_t          since_ms;
    size_t            unsubscribed; /* of the pool's filters */
};

struct pool {
    const struct connector_place *place;
    const struct mqtt_server     *server;
    struct mqtt_provider         *provider;    /* or NULL */
    struct tls_files              tls;
    struct mqtt_names             names;
    struct lane                  *lanes;
    size_t                        count;
    /* an action's */
    struct text_template *topic, *qos, *retain, *payload;
    bool                  careful;    /* the server has refused some: one record of each key at a time, for their order */
    bool                  has_lost_records; /* a lane was closed with unconfirmed ones */
    /* a source's */
    struct mqtt_filters filters;
    struct mqtt_filters followed;    /* transparent: the local clients' filters that it has subscribed to */
    uint64_t            follow_at_ms;
    uint64_t            reached_ms;  /* without lanes: when the server was last seen to listen */
    struct former_session former;
    uint64_t            record_due_ms;  /* when its sessions are next recorded; 0: they have not been */
    uint64_t            filters_due_ms; /* when the recorded subscriptions are next compared with the settings */
    unsigned            gathered;    /* since it settled last */
    size_t              gathered_bytes;
};

/* ---- connector_mqtt.c ---- */

extern const struct connector_type connector_mqtt;
/* struct connector_type.open, for a managed service. `provider` outlives the pool. */
MUST_USE enum status mqtt_pool_open(const struct connector_place *at, struct mqtt_provider *provider, void **out,
                                    char *error, size_t error_size);
/* It points to the pool and to `client_id`. */
struct mqtt_login mqtt_pool_login(const struct pool *p, const char *client_id, bool clean);
MUST_USE bool mqtt_pool_open_lane(const struct pool *p, size_t i, char *error, size_t error_size);
/* Between two batches or turns: opens other connections if a two-way bridge has begun, ended or moved. False: the link is lost. */
MUST_USE bool mqtt_pool_follow_bridge(struct pool *p, char *error, size_t error_size);
/* One turn of a source without lanes, whose two-way bridge is on another node. False: this node could not take over. */
MUST_USE bool mqtt_pool_wait_for_bridge(struct pool *p, char *error, size_t error_size);
/* Until one of the lanes that wait for something may have it. */
MUST_USE bool mqtt_pool_wait(const struct pool *p, uint64_t until_ms);

/* ---- mqtt_send.c ---- */

/* struct connector_type.send */
bool mqtt_pool_send(void *link, struct batch *d);

/* ---- mqtt_former_session.c ---- */

/* One step, between two turns of a source, when all that it has read is stored. It may add or remove the last lane. */
void mqtt_pool_retire_former_session(struct pool *p);

/* ---- mqtt_session_record.c; between two turns of a source, and may wait for the cluster ---- */

/* Removes from a default session the subscriptions that have left the settings, as a clean start would. */
void mqtt_pool_remove_old_subscriptions(struct pool *p);
/* Records that the source's persistent sessions exist, if that is due. */
void mqtt_pool_record_sessions(struct pool *p);
/* The source has subscribed. That ends the period of its alarm source_session_lost, if it has one. */
void mqtt_pool_end_lost_period(const struct pool *p);
/* Before any pool closes: records when a failed connection last worked, or forgets the sessions of a deleted source. */
void mqtt_pool_record_end(const struct pool *p, bool is_stopping);
/* Whether the server has ever granted this session. Does not wait. */
bool mqtt_pool_had_session(const struct pool *p, const char *client_id);
/* The source has removed this session itself. */
void mqtt_pool_forget_session(const struct pool *p, const char *client_id);
/* mqtt_link_options.on_connack: raises an alarm if a recorded session is gone. Does not wait. */
void mqtt_report_lost_session(const struct mqtt_link_options *o, const struct mqtt_limits *limits);

/* ---- mqtt_receive.c ---- */

/* ST_AGAIN: no packet ID is free. */
MUST_USE enum status mqtt_send_unsubscribe(struct mqtt_link *link, struct view filter);
/* The answer comes among the messages that the session has kept: mqtt_pool_receive() sees it. */
MUST_USE enum status mqtt_pool_subscribe(const struct pool *p, struct lane *x);
MUST_USE enum status mqtt_pool_subscribed(const struct pool *p, struct lane *x, struct view body);
/* struct connector_type.is_ready: every subscription was acknowledged. */
bool mqtt_pool_is_ready(const void *link);
/* struct connector_type.receive; returns as soon as the source has become ready. */
bool mqtt_pool_receive(void *link, struct inflow *to, char *error, size_t error_size);
/* struct connector_type.stand_by */
bool mqtt_pool_stand_by(void *link, uint64_t until_ms, char *error, size_t error_size);
