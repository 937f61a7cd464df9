#pragma once
/*
 * process.h - the pid file, running in the background, and systemd's notifications.
 *
 * The running broker holds a lock on its pid file, so a file left by a crash never makes `stop` signal another process.
 * PIDFILE.data names the data folder and the configuration file, for `reload` and `ctl`.
 * Both may be missing, because /tmp is cleaned, so DATA/started names the process, its pid file and its configuration file too.
 *
 * Threads    main; process_notify: any.
 */
#include <stdbool.h>

struct running_broker {
    int  pid;
    bool has_pid_file;
    char data_dir[4096];
    char file[4096];    /* "": none */
};

/* False: no broker runs under the pid file. */
bool process_find(struct running_broker *out);
/* False: no broker runs on this folder, or it was started with another NANOMQ_PID_FILE. out->data_dir is set anyway. */
bool process_find_in(const char *data_dir, struct running_broker *out);
/* SIGTERM, and waits for the end. False after a message. */
bool process_stop(const struct running_broker *running);

/* Returns in the child. The parent exits when the child is ready, or has failed to start. False after a message. */
bool process_detach(void);
/* The next process_ready() writes the pid file. */
void process_want_pid_file(const char *conf_file);
/* ... and prints this line. */
void process_want_ready_line(const char *line);
void process_ready(const char *data_dir);
void process_remove_pid_file(void);

/* sd_notify(3), such as "WATCHDOG=1". Does nothing without NOTIFY_SOCKET, and never waits. */
void process_notify(const char *state);
