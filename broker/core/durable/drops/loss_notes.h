#pragma once
/*
 * loss_notes.h - keeps over a restart what tells a loss from a harmless drop: harmless_trims.h, and the evictions of group_backlog.h.
 *
 * The notes name the filter IDs of one store, so they lie in it, as <data>/store/loss_notes.json. A changed eviction is written
 * with the next tick. Trims can go on for ever, so they are written at most once a minute, and at the stop.
 *
 * Threads    main, before the log is replayed.
 */
struct broker;

void loss_notes_start(const struct broker *b);
/* Does not wait for the tick, unless it has been called since the last one. Thread: any. */
void loss_notes_save_early(struct broker *b);
