#pragma once
/*
 * default_expiry.h - decides whether an expired message is a loss.
 *
 * A publisher's Message Expiry is no loss, but that of mqtt.message_expiry_interval is. A message does not record which of them it
 * has. So it counts as lost if it is as old as the shortest default since the node's start, unless it is newer than their removal.
 *
 * Threads    any; default_expiry_start(): main.
 */
#include <stdbool.h>

struct conf;
struct message;

void default_expiry_start(const struct conf *conf);
/* For a message that has expired. */
bool default_expiry_may_have_ended(const struct message *m);
