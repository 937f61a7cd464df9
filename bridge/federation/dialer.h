#pragma once
/*
 * dialer.h - the connecting side's transport: a thread for each link, which connects, reconnects and moves bytes between the
 * socket and the link's session on a worker. In a cluster, only the node that leads the metadata group connects.
 *
 * Threads    main.
 */

/* While all peers are links, and before the workers exist: with node.private_fd_tables they do not see later descriptors. */
void fed_dialers_new(void);
void fed_dialers_start(void);
/* Ends the threads, while the workers still run. */
void fed_dialers_stop(void);
/* When the workers have ended. */
void fed_dialers_free(void);
