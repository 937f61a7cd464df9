#pragma once
/*
 * session.h - what the driver knows during one session of a server, and the functions of the files that share it.
 *
 *   tag ── item ─────────► subscription ── Publish, Republish ──► notifications ──► device_reading()
 *      └── or an item for each member
 *
 * All of it is read again in a new session. A resumed session keeps it.
 *
 * Failure    a function does what it can. If the connection breaks, its callers see that in `connection`.
 * Threads    the device's.
 */
#include "bridge/devices/opcua/codec/decode.h"
#include "bridge/devices/opcua/connection.h"

struct opcua_subscription {
    struct opcua_subscription *next;
    uint32_t                   id, item_count;
    uint32_t                   requested_ms, publishing_ms, keep_alive_ms;
    uint32_t                   next_number; /* of the notification message to deliver next */
    struct buffer              unacknowledged; /* publish.c */
    struct buffer              removed_ids;    /* the server's ids of items that have no tag any more */
    uint64_t                   heard_ms;
    int64_t                    published_ms, published_before_ms; /* the server's time of this message, and of the last complete one */
    bool                       has_windows;
    unsigned                   silent_probes; /* that the server has answered while this subscription was overdue */
    bool                       is_full;       /* the server has refused a further item */
    bool                       is_behind;     /* the server has not yet sent what it queued during a cut or before a loss */
    bool                       has_republished, has_lost_acknowledgements, has_stale_items;
};

/* A variable of a structure that has to be read piece by piece. */
struct opcua_member {
    char         *before; /* the JSON of the structure between the last member's value and this one's */
    struct buffer value;  /* JSON; empty until the first notification */
    uint32_t      status;
    int64_t       ts_ms;
    bool          is_changed; /* since the structure's last reading */
};

#define OPCUA_ALARMS_TAG UINT32_MAX

/* A monitored item. */
struct opcua_item {
    struct opcua_node_id       node;
    const struct opcua_type   *type;
    char                      *unit; /* its EngineeringUnits, or NULL */
    struct opcua_node_id      *unit_node; /* that property, or NULL */
    struct opcua_subscription *subscription; /* NULL: the server has not accepted it */
    struct opcua_member       *member;       /* NULL: it is the whole tag */
    uint32_t                   tag;          /* an index, or OPCUA_ALARMS_TAG */
    uint32_t                   handle;       /* its index in the session, and above that how often it was created again */
    uint32_t                   server_id;
    int32_t                    rank;
    bool                       is_stale;     /* its last change may have been in a lost message */
    bool                       has_no_queue; /* so the server overwrites values, and does not say so */
    bool                       skips_values; /* ... and it samples faster than it publishes */
    bool                       is_suspect;   /* its last value had another built-in type, even after its type was read again */
    bool                       is_deleted;   /* the server has reported that its node is gone, and no value has come since */
    bool                       is_undecodable; /* likewise, its last value could not be decoded */
};

enum { OPCUA_HANDLE_INDEX_BITS = 24 };

enum opcua_tag_kind { OPCUA_UNRESOLVED, OPCUA_VARIABLE, OPCUA_MEMBERS, OPCUA_METHOD };

struct opcua_tag {
    enum opcua_tag_kind kind;
    uint32_t            item_count; /* a method has one item, which is not monitored */
    struct opcua_item  *items;
    const char         *problem; /* UNRESOLVED: the reason of its bad readings */
    char               *after;   /* MEMBERS: the JSON after the last value */

    struct opcua_node_id *member_nodes; /* MEMBERS: all nodes below the tag, nested objects included */
    uint64_t             *name_hashes;  /* of their BrowseNames; 0: unknown */
    uint32_t              member_count;
};

struct opcua_session {
    struct opcua_connection connection;
    struct device          *device;
    bool                    must_end; /* it cannot be repaired; connection.failure says why */

    UA_Variant           namespaces; /* an array of strings */
    uint32_t             items_per_call, items_per_subscription, writes_per_call;
    struct opcua_types   types;
    struct opcua_decoder decoder;
    bool                 types_are_fresh; /* they were read while this message was being delivered */
    enum device_mode     mode;
    bool                 has_started; /* the mode has just become RUN */

    struct opcua_tag          *tags; /* as in the settings */
    struct opcua_item        **items; /* by handle; NULL: a reload has removed its tag */
    bool                       has_new_tags;
    uint32_t                   item_count;
    uint32_t                   unit_check; /* the index at which opcua_check_units() goes on */
    uint32_t                   name_check_tag, name_check_member; /* the same for opcua_check_member_names() */
    struct opcua_subscription *subscriptions;

    struct buffer inbox; /* Publish responses that wait to be delivered */
    uint32_t      publish_requests, max_publish_requests;

    struct opcua_item alarms;
    bool              alarms_have_gap, alarms_need_refresh, alarms_are_repeats;
};

/* Whether it is worth calling the server. */
static inline bool opcua_is_usable(const struct opcua_session *s)
{
    return !s->connection.is_broken && !s->must_end && !device_is_stopping(s->device);
}

/* ---- nodes.c: Read and Browse within the server's limits ---- */

/* Each borrows from its argument. */
struct opcua_node_id opcua_id_of_ua(const UA_NodeId *id);
UA_NodeId            opcua_id_to_ua(struct opcua_node_id id);

/* Sets `must_end`. */
void opcua_give_up(struct opcua_session *s, const char *what, const char *status_name);
/* Halves the items of a call if that is what the result of a call with `count` items asks for. */
bool opcua_retries_with_fewer(struct opcua_session *s, UA_StatusCode result, size_t count);

/* Reads each of the attributes of each node, and returns the results node by node. A failure is the status of a result. Free them
 * with opcua_results_free(). */
UA_DataValue *opcua_read(struct opcua_session *s, const struct opcua_node_id *nodes, size_t node_count,
                         const uint32_t *attributes, size_t attribute_count);
UA_DataValue *opcua_read_values(struct opcua_session *s, const struct opcua_node_id *nodes, size_t node_count);
void          opcua_results_free(UA_DataValue *results, size_t count);
/* The value of a good result if it is a scalar of this type; otherwise NULL. */
const void *opcua_scalar(const UA_DataValue *result, const UA_DataType *type);
/* The value of a result of the library as the codec takes it. It borrows from `storage`. */
struct opcua_data_value opcua_data_value_of(const UA_DataValue *result, struct buffer *storage);

/* All references of a type and its subtypes, to nodes of this server. The caller clears the result. */
UA_BrowseResult opcua_browse(struct opcua_session *s, struct opcua_node_id node, UA_BrowseDirection direction,
                             uint32_t reference_type);
/* The value of a node's standard property; empty if there is none. Free it with opcua_results_free(). */
UA_DataValue *opcua_read_property(struct opcua_session *s, struct opcua_node_id node, const char *name);

/* Empty for namespace 0 and for an unknown index. */
struct view opcua_namespace_uri(const struct opcua_session *s, uint16_t index);
/* NULL, or the reason of a bad reading. *out is a copy. */
const char *opcua_resolve_address(const struct opcua_session *s, const char *address, struct opcua_node_id *out);

void opcua_read_limits(struct opcua_session *s);
/* Reads and reports the operating mode of a SIMATIC CPU. Other servers have none. */
void opcua_read_mode(struct opcua_session *s);
/* Whether the server has the namespace of a SIMATIC CPU. */
bool opcua_is_simatic(const struct opcua_session *s);
/* Reads the server's clock, namespaces and operating mode. A changed namespace ends the session. False: no answer. */
bool opcua_probe(struct opcua_session *s);

/* ---- namespaces.c: the namespaces of ns= addresses ---- */

/* As opcua_resolve_address(), in the namespace that is remembered for the tag. */
const char *opcua_resolve_tag_address(const struct opcua_session *s, const struct tag *t, struct opcua_node_id *out);
/* After each attempt to resolve a configured tag. */
void opcua_remember_namespace(struct opcua_session *s, const struct tag *t, bool is_found);
/* Ends the session if any was remembered. */
void opcua_forget_namespaces(struct opcua_session *s);

/* ---- server_types.c ---- */

/* Never NULL. The first use of a type reads it from the server. */
const struct opcua_type *opcua_type_of(struct opcua_session *s, struct opcua_node_id id);
/* Reads every type again, and gives the session's items the new ones. Other pointers to types become invalid. */
void opcua_reload_types(struct opcua_session *s);
/* The reading borrows from `value` and the session's decoder. */
struct reading opcua_reading_of(struct opcua_session *s, const struct opcua_type *declared,
                                const struct opcua_data_value *value);

/* ---- tags.c: from addresses to items ---- */

/* Resolves those of `out` that are UNRESOLVED. Their items do not belong to the session yet. */
void opcua_resolve_tags(struct opcua_session *s, const struct tag *tags, struct opcua_tag *out, size_t count);
/* Reads the item's data type, rank and unit again. The server has announced a change, or a value did not fit. */
void opcua_refresh_item(struct opcua_session *s, struct opcua_item *item);
/* Not every server announces a changed unit, so each call reads some of them again. An item with a new one becomes stale. */
void opcua_check_units(struct opcua_session *s);
/* Each call reads the names of some members again. A changed name ends the session. */
void opcua_check_member_names(struct opcua_session *s);
void opcua_tag_fini(struct opcua_tag *t);
/* True: values of the member were lost before this one. */
bool opcua_member_set(struct opcua_session *s, struct opcua_item *item, const struct opcua_data_value *value);
/* The structure of the members' last values, in `json`. False: one has had no value yet. */
MUST_USE bool opcua_members_reading(struct opcua_tag *t, struct buffer *json, struct reading *out);

/* ---- subscriptions.c ---- */

/* Resolves and monitors whatever is not yet, and reports the tags that the server refuses. */
void opcua_subscribe(struct opcua_session *s);
/* Serves a REQUEST_CHANGE. It needs no connection: the next opcua_subscribe() tells the server. */
void opcua_change_tags(struct opcua_session *s, struct request *r);
/* Creates stale items again, so that the server sends their current values in order with later ones. */
void opcua_renew_stale_items(struct opcua_session *s);
/* Takes the item out of its subscription, until the next opcua_subscribe(). */
void opcua_drop_item(struct opcua_session *s, struct opcua_item *item);

/* ---- publish.c ---- */

void opcua_publish_init(void);
/* Delivers the responses that have arrived, and sends Publish requests in their place. */
void opcua_publish_serve(struct opcua_session *s);
/* After a cut: asks for the messages that were lost with the connection. */
void opcua_publish_resume(struct opcua_session *s);
/* After a probe that the server has answered: ends the session if a subscription has fallen silent. */
void opcua_publish_check_silence(struct opcua_session *s);
void opcua_publish_discard(struct opcua_session *s);

/* ---- notifications.c ---- */

/* The body of a DataChangeNotification. */
void opcua_deliver_changes(struct opcua_session *s, struct opcua_subscription *sub, struct view body);
/* The subscription has sent all changes up to sub->published_ms, so the windows of scalars have lasted until then. */
void opcua_extend_windows(struct opcua_session *s, const struct opcua_subscription *sub);
/* Makes the tag bad, or its member. */
void opcua_report_refused(struct opcua_session *s, struct opcua_item *item, UA_StatusCode status);
/* A message of the subscription is lost. */
void opcua_report_loss(struct opcua_session *s, struct opcua_subscription *sub);
/* The server could not publish for a while, so items without a queue have lost values. */
void opcua_report_pause(struct opcua_session *s);

/* ---- alarms.c ---- */

void opcua_alarms_init(void);
/* For the item `alarms`. It borrows static memory. */
UA_ExtensionObject opcua_alarms_filter(void);
/* The body of an EventNotificationList. */
void opcua_deliver_events(struct opcua_session *s, struct view body);
/* Asks for the conditions that are pending. */
void opcua_refresh_alarms(struct opcua_session *s);

/* ---- commands.c, browse.c: each finishes the request ---- */

void opcua_serve_write(struct opcua_session *s, struct request *r);
void opcua_serve_read(struct opcua_session *s, struct request *r);
void opcua_serve_browse(struct opcua_session *s, struct request *r);
