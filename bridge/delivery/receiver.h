#pragma once
/*
 * receiver.h - what takes messages from a source and gives them to the rules.
 *
 *   server ── receive ──► [ columns ] ── letter ──► worker: rules ── held until on disk ──► back: the server may forget them
 *
 * One worker for each source: the order stays.
 *
 * Threads    the link's.
 */
#include <stdint.h>

struct broker;
struct conduit;

/* For conduit_start(); owner is the struct broker. It is a single step, until the source stops. */
uint64_t receiver_run(struct conduit *l);
