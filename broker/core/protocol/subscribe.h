#pragma once
/* subscribe.h - subscriptions the broker makes and ends for a client (auto-subscribe, REST). Thread: the session's worker. */
#include "broker/core/session/session.h"
#include "broker/lib/mqtt/reason_code.h"

struct client_info;

/* As if the client had asked, without authorization; `filter` without mountpoint. RC_SUCCESS or the SUBACK code. */
MUST_USE enum mqtt_reason subscribe_on_behalf(struct session *s, const struct client_info *ci, struct view filter,
                                              const struct sub_options *o);
/* The same for UNSUBSCRIBE; `ci` NULL: the client is away. RC_NO_SUBSCRIPTION_EXISTED: there was none. */
enum mqtt_reason unsubscribe_on_behalf(struct session *s, const struct client_info *ci, struct view filter);
