#pragma once
/*
 * commands.h - a message on TOPIC/cmd, from its sender to the answer on TOPIC/cmd_resp.
 *
 *   a writer? ─► a new id? ─► checks ─► id on disk ─► checks again, write ─► result on disk ─► audit log ─► answer
 *       │            │           └── refused ──────────────────────────────────────┘               │
 *       └─ denied ───┴─ the first result ──────────────────────────────────────────────────────────┘
 *
 * The message is acknowledged when its id is on disk. An id that is on disk without a result gives `unknown` at the next start.
 *
 * In a cluster, a writer's command first passes inbox.h, and is acknowledged when it is there. The owner takes the other steps. An id
 * that an earlier owner has left without a result gives `unknown`.
 *
 * Threads    the service's worker. The audit log is written by one thread, which starts with the first command.
 */
#include "bridge/devices/service/intake.h"

/* Takes over `in`. */
void commands_receive(struct intake *in);
/* Once a second. */
void commands_tick(void);
bool commands_are_done(void);
/* In a cluster: every command that this node has taken for the device is answered. */
bool commands_are_done_with(const struct live_device *d);
/* Thread: main, when the workers have ended. */
void commands_stop(void);
