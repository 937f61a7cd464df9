#pragma once
/*
 * controls.h - connects REST, `ctl` and the fleet's commands to the parts of the running node.
 *
 * Thread: main.
 */
#include "broker/lib/base/status.h"

struct admin;
struct broker;
struct conf;
struct fleet_host;

extern const struct fleet_host controls_for_fleet;

/* Keeps the settings of the start, with which later ones are compared, until controls_free(). */
void controls_keep_first_settings(struct conf *conf);
void controls_free(void);
/* The first call makes it, and opens the socket of `ctl`. */
struct admin *controls_admin(struct broker *b);
/* Returns when the last request is answered. Does nothing if controls_admin() was never called. */
void controls_stop(struct broker *b);
/* Reads the settings again. A change that adds an error is refused, and leaves the old ones in force. */
enum status controls_reload(struct broker *b);
/* The same for SIGHUP, which the audit log then names. */
void controls_reload_on_signal(struct broker *b);
/* Takes over the link of an enrolment that another node of the cluster has made. */
void controls_follow_enrolment(struct broker *b);
