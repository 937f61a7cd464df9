#pragma once
/*
 * intake.h - the messages that are meant for devices: commands, and what ThingsPro gateways publish.
 *
 * The worker that routes such a message passes it to the service's worker. Its acknowledgement waits until intake_release().
 * A command from a sender outside `writers` is not routed: a bridge could bring it back under the bridge's own name.
 *
 * Threads    the service's worker; intake_add_hook(): main.
 */
#include "bridge/devices/service/service.h"
#include "bridge/devices/service/writers.h"

struct hold;
struct inbox_row;
struct publish_request;

struct answer_receiver {
    writers_answer_fn *answered; /* NULL: there is none, or it has been called */
    void              *arg;
};

struct intake {
    struct letter   letter;
    struct message *message;

    /* Only for a command. */
    bool  is_command;
    bool  is_verified; /* `sender` is a user name that was proved, or a link */
    bool  is_link;
    bool  is_withheld; /* it was not routed, so it is denied even if `writers` has changed since */
    bool  is_altered;  /* as in publish_request */
    bool  is_resent;   /* a QoS 2 message that came before: it waits for its id to be stored, and is never executed */
    char *device;
    char *proof;          /* who has proved the user name; or NULL */
    char *sender;         /* the user name, a form of writer_name.h, or a word for the way that it came */
    char *client_id;      /* or NULL */
    char *peer_host;      /* or NULL */
    char *response_topic; /* NULL: none, or the sender may not use it */
    struct answer_receiver receiver; /* of writers.h */

    /* Only for a command out of the inbox. */
    struct inbox_row *row;
    int64_t           due_unix_ms; /* it waits no longer */

    struct worker *_from;
    struct hold   *_hold;
};

void intake_add_hook(void);
/* A command that another protocol has carried, as if `r` had published `json` on the device's TOPIC/cmd. No subscriber gets it.
 * False: its sender is denied. Thread: the worker that routes `r`. */
bool intake_submit_command(struct worker *w, struct publish_request *r, struct view device_topic, struct view json);
/* Whether it would deny that sender. Thread: likewise. */
bool intake_denies(struct worker *w, const struct publish_request *r, struct view device_topic);
/* As writers_submit(). */
MUST_USE bool intake_submit_for_writer(const struct writer_command *command, struct answer_receiver receiver);
/* Takes over the answer. */
void intake_give_answer(struct answer_receiver *receiver, json_t *answer);
void intake_give_unknown(struct answer_receiver *receiver, const char *reason);
/* The name that `writers` must have for the sender of a message; "" if that is not proved. `r` may be NULL. Thread: any. */
void intake_copy_proved_publisher(const struct publish_request *r, char *name, size_t size);
void intake_copy_proved_sender(const struct intake *in, char *name, size_t size);
/* After service.devices has changed. */
void intake_follow_devices(void);
/* Shares this node's command topics and writers, and reads those of the other members. False: nobody has a device. */
bool intake_exchange_routes(void);
/* Whether the sender of a command is outside `writers`. Thread: any. */
bool intake_is_denied(const struct intake *in);
/* What the message has caused is on disk, or never will be. Only the first call counts. */
void intake_release(struct intake *in, bool stored);
/* Releases it too. */
void intake_free(struct intake *in);
/* Whether `writers` can name the sender: it is proved, and no user has the name of another kind of writer. */
bool intake_has_proved_sender(const struct intake *in);
/* The topic of the device that a command is for. */
struct view intake_device_topic(const struct intake *in);
/* The Correlation Data; p NULL: none. */
struct view intake_correlation_data(const struct intake *in);
