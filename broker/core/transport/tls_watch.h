#pragma once
/*
 * tls_watch.h - notices that the files of a listener's ssl_options were replaced, as certbot and cert-manager do.
 *
 * Files are compared by stat(), which follows symbolic links. A change is reported once it has stayed the same between two
 * polls, so that a new certificate is not loaded with the old key.
 *
 * Threads    main.
 */
#include "conf/settings/conf.h"

#define TLS_WATCH_POLL_MS 1000u

/* Records the state of the files. To be called just before they are loaded. `id` is "ssl:default". */
void tls_watch_record(const char *id, const struct conf *conf, const struct conf_ssl_options *o);
/* True once for each change since then. */
bool tls_watch_poll(const char *id, const struct conf *conf, const struct conf_ssl_options *o);
/* Raises the listener's alarm with `problem`, or ends it if that is NULL. */
void tls_watch_set_alarm(const char *id, const char *problem);
/* The same after the files were loaded. If `failure` is NULL, the alarm follows the noted cause and key_ring_status(). */
void tls_watch_report_load(const char *id, const char *failure);
void tls_watch_clear(void);

/* What is wrong with the files that this thread is loading, for the next tls_watch_report_load(). Thread: any. */
void tls_watch_note_cause(const char *subject, const char *reason);
void tls_watch_forget_cause(void);

#define TLS_WATCH_HINT   "; the log event tls_option_invalid names the file"
#define TLS_WATCH_CLOSED "its TLS files or options cannot be used, so it is closed" TLS_WATCH_HINT
#define TLS_WATCH_STALE  "its changed TLS files cannot be used, so it keeps the previous ones" TLS_WATCH_HINT
