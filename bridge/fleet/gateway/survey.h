#pragma once
/*
 * survey.h - the clients, subscriptions and topics that are in use at one moment.
 *
 * A client is in use while it is connected or has a session. It stays so for a week if it has proved a user name or has come three
 * times, like a sensor that connects for each reading. A topic is in use for a week after its last message, while its client is.
 *
 * Ownership  the survey owns all of it.
 * Threads    the fleet thread.
 */
#include "auth/client_info.h"
#include "bridge/fleet/message.h"

struct worker;

struct fleet_client {
    struct client_info *info;
    struct buffer       password; /* encrypted: kept_password.h; empty if unknown */
    bool                is_connected;
    json_t             *subscriptions;   /* [{ name, routed, qos }]; `name` is absent if no access rule decides about it */
    json_t             *topics;
};

/* A topic is { name, routed, origin, rule, qos, retain, payload_bytes, is_erratic, age_ms, interval_ms }, as in usage.h.
 * `interval_ms` is 0 until it has had four messages. */
struct fleet_survey {
    struct fleet_client *clients;
    size_t               client_count;
    json_t              *topics;     /* of links, rules, devices and REST */
    bool                 is_partial; /* something in use has been forgotten, or the store has not answered */
    json_t              *_positions; /* { client ID: index } */
    struct session_list *_stored;    /* only while it is added */
};

void fleet_survey_init(struct fleet_survey *s);
void fleet_survey_fini(struct fleet_survey *s);

/* Runs `fn` on one worker after the other, and waits for each. */
void fleet_on_each_worker(void (*fn)(struct worker *w, void *arg), void *arg);
