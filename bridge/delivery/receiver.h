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
struct broker;
struct conduit;

/* For conduit_start(); owner is the struct broker. */
void receiver_run(struct conduit *l);
