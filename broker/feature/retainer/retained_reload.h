#pragma once
/*
 * retained_reload.h - fills the cache of retained messages again when memory has room for it (retained_cache.h).
 *
 *      pause ──► measure: read the disk, keep nothing ──► every worker has seen LOADING ──► read the disk into the cache
 *
 * Two rules prevent flapping. The messages must fit into three quarters of the room. And the pause of 30 s doubles, up to an
 * hour, each time the cache is dropped again within a day.
 *
 * Threads    worker 0.
 */

/* Adds its hooks. Thread: main, at start. */
void retained_reload_start(void);
