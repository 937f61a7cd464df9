#pragma once
/*
 * acceptor.h - the accepting side's transport: an MQTT connection on any listener, whose client ID begins with
 * FED_CLIENT_ID_PREFIX. Its certificate is its login. It can neither subscribe nor publish, except through its link.
 */

/* Adds the hooks. Thread: main, before the workers run. */
void fed_acceptor_start(void);
