#pragma once
/*
 * message_filter.h - what a subscription wants of a message besides its topic.
 *
 *   sensor/+/temperature?room=A&value>=20.5        Topic Filter ? conditions on User Properties, all of which must hold
 *
 * = compares text, < <= > >= compare numbers; nothing is escaped. A message without the property does not pass; where it has
 * one several times, any of them will do. The syntax is EMQX's (mqtt.subscription_message_filter).
 *
 * Pure functions over bytes. Thread: any.
 */
#include "broker/lib/base/view.h"

/* Takes "?conditions" off *filter; empty when there are none. */
struct view message_filter_split(struct view *filter);
/* Is each condition a key, a comparison, and what it can be compared with? */
bool message_filter_valid(struct view conditions);
/* Without conditions each message does. props: encoded, as message_props() gives them. */
bool message_filter_passes(struct view conditions, struct view props);
