#pragma once
/*
 * commands.h - NCMD and DCMD. Each metric of a DCMD becomes a command of its device, with the DCMD's sender.
 *
 * Threads    any worker of any node.
 */
#include "bridge/devices/model/model.h"
#include "broker/core/hook.h"

/* `r` names the sender, and may be NULL. A message on any other topic is ignored. */
void edge_command_receive(struct worker *w, struct publish_request *r, struct view topic, struct view payload,
                          uint8_t qos, bool is_retained);
/* Hooks for an edge node without a connector. As on TOPIC/cmd, a denied command is not routed. */
bool edge_command_on_published(struct worker *w, struct publish_request *r, struct message *m);
bool edge_command_intercept_denied(struct worker *w, struct publish_request *r, struct message *m);
/* As in struct device_observer. Thread: the devices' worker. */
json_t *edge_command_value(const struct model *m, uint32_t tag, const json_t *command);
/* After service.devices has changed. Thread: the devices' worker. */
void edge_commands_follow_devices(void);
