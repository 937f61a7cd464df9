#pragma once
/*
 * router.h - topic name -> who gets it, on this worker, the others and other nodes.
 *
 *   router_publish(m)           one match: own members are delivered to at once, other workers that have members get one
 *                               reference each in their batch, each shared group one member
 *   router_deliver_item(item)   what came in such a batch, to the members of this worker
 */
#include "broker/lib/base/view.h"

struct message;
struct remote_group;
struct route_item;
struct topic_member;
struct worker;

/* The question a publish begins with where sessions are durable: does the log keep messages for a filter that matches? */
struct log_wish {
    bool     must;    /* it is promised to a durable session */
    bool collects; /* else: a stream or a queue takes it at QoS 0 */
    uint32_t away;    /* else: subscriptions that would get it at QoS 0, if their clients were here */
};
struct log_wish router_log_wish(struct worker *w, const struct message *m);
/* Whether the log keeps it for somebody, and no later message can replace it there, as in a last-value stream or queue. It looks
 * at every stream and queue, so it is not for each publish. */
bool router_log_keeps_for_good(struct worker *w, const struct message *m);
/* Whether a subscription on any node would get it, that of an offline session included. */
bool router_has_subscriber(struct worker *w, const struct message *m);
/* Whether a client that is connected to this node may be waiting to get it from the log. In doubt, true. */
bool router_has_connected_log_reader(struct worker *w, const struct message *m);
/* Returns the number of filters that had somebody under them. Takes no reference. Where MESSAGE_STORED is set durable
 * sessions wait for it from the log: they ignore the copies made here. */
unsigned router_publish(struct worker *w, struct message *m);
/* ... of one that the log had first: it has said which shared groups get it from there (as in struct pub_item). */
unsigned router_publish_logged(struct worker *w, struct message *m, struct view groups);
/* Who may not know them all: to everybody but shared groups; *groups_wait is set when there are some. Then, when the log has
 * said which of them get it from there, to the others. */
unsigned router_publish_but_groups(struct worker *w, struct message *m, bool *groups_wait);
void     router_publish_to_groups(struct worker *w, struct message *m, struct view logged);
/* From another node, whose router_publish() sent it: to plain subscriptions here, or to one member of a shared group. */
unsigned router_deliver(struct worker *w, struct message *m);
/* may_forward: to a member on another node, if none is left here. False: no member got it. */
bool router_deliver_to_group(struct worker *w, struct message *m, uint64_t name, bool may_forward);
/* Among the members of a filter's slot GLOBAL: that group as other nodes have it. NULL: none of them does. */
struct remote_group *router_remote_group(struct topic_member *const *members, uint32_t count, uint64_t name);
/* Takes no reference. */
void router_deliver_item(struct worker *w, const struct route_item *item);
