#pragma once
/*
 * declared_collections.h - the streams and queues of the settings streams.declared and mq.declared.
 *
 * Any node creates one that is missing, at its start and at a reload. A change of an existing one can delete messages, so it waits
 * until the nodes agree (deletion_guard.h), and never happens during the trial of a bundle. Nothing here deletes a stream or queue.
 *
 * Threads    main.
 */
struct broker;

/* Before the node serves, so that they get its first message. It then follows every reload. */
void declared_collections_start(struct broker *b);
/* Once a second. */
void declared_collections_poll(struct broker *b);
