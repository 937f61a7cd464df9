#pragma once
/*
 * topic_policy.h - listeners.*.topic_policy: which topics its clients publish to, and how.
 *
 *      levels and names of the topic ─► refused, tagged or counted
 *      RETAIN on some topics         ─► taken away, or refused
 *      QoS by topic                  ─► raised or lowered for those who get the message
 *
 * The publisher's exchange keeps the QoS it began with. Only listeners that
 * have a policy pay for it: CONN_TOPIC_POLICY.
 *
 * Threads    the connection's worker.
 */
#include "conf/conf.h"

struct connection;
struct publish;

bool topic_policy_exists(const struct conf_topic_policy *p);

/* May change p->retain and p->props. False: refused, counted and logged. */
MUST_USE bool topic_policy_apply(struct connection *c, struct publish *p);
/* What subscribers may get of it. */
uint8_t topic_policy_qos(const struct connection *c, struct view topic, uint8_t qos);

/* Do the names fit? For `mainspring check` and tests, too. */
bool topic_policy_fits(const struct conf_topic_policy *p, struct view topic);
