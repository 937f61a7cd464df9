#pragma once
/*
 * obstacles.h - what the default settings close, and EMQX or NanoMQ leaves open with the same files.
 *
 * A start and `check` name the obstacles, and `migrate --open NAME,...` writes the settings that remove them.
 *
 * Threads    any that may read a file.
 */
#include "broker/lib/base/buffer.h"
#include "conf/settings/conf.h"

enum obstacle : uint8_t {
    OBSTACLE_ANONYMOUS,    /* clients without a login are refused */
    OBSTACLE_CERTIFICATES, /* a client certificate alone is no login */
    OBSTACLE_TOPICS,       /* what no rule covers is denied */
    OBSTACLE_API,          /* other hosts do not reach the REST API */
    OBSTACLE_UNKNOWN_KEYS, /* unknown keys of a nanomq.conf close listeners */
    OBSTACLE_COUNT
};

/* Its name in `--open`. */
const char *obstacle_name(enum obstacle obstacle);
/* Whether the list, with commas, has only such names. */
bool obstacles_are_names(const char *list);
/* Whether it keeps the clients of this configuration from working. */
bool obstacle_is_present(enum obstacle obstacle, const struct conf *conf, const struct conf_source *source);
/* Appends an offer of the `migrate` command that removes the present obstacles. `separator` stands before the command.
 * False: there is none. */
bool obstacles_offer_command(const struct conf *conf, const struct conf_source *source, const char *separator,
                             struct buffer *out);

/* Whether the process runs in one of the project's container images. */
bool obstacles_runs_in_image(void);
/* Appends a line if that image has no shell, which the health checks of NanoMQ's users often need. */
void obstacles_note_missing_shell(const char *indent, struct buffer *out);

/* Whether the listener has an enabled authenticator, or an ExHook server that may decide. */
bool obstacles_has_login(const struct conf *conf, const struct conf_listener *l);
/* Whether the listener needs a certificate, names none, and does not find the default one. */
bool obstacles_lacks_certificate(const struct conf *conf, const struct conf_listener *l);
/* Whether the listener serves other hosts, and refuses all of them for lack of an authenticator. */
bool obstacles_refuses_all(const struct conf *conf, const struct conf_listener *l);
/* The same, of a listener that is meant to be used: the settings name it, or no other listener can be used. */
bool obstacles_blocks_listener(const struct conf *conf, const struct conf_listener *l);
/* Whether the settings know no kind of login, so that every listener refuses other hosts. */
bool obstacles_lacks_logins(const struct conf *conf);
/* Whether every listener refuses every client, also those of this machine. */
bool obstacles_admits_nobody(const struct conf *conf);
/* Whether clients of other hosts need access rules, and no rule allows them anything. */
bool obstacles_lacks_rules(const struct conf *conf);
/* Whether the dashboard has its default address, on loopback. */
bool obstacles_has_local_dashboard(const struct conf *conf);
/* The same in a container, where no published port reaches it. */
bool obstacles_hides_dashboard(const struct conf *conf);
/* Whether a gateway listens on loopback because it has no file, and nothing else names an address. */
bool obstacles_is_local_for_lack_of_file(const struct conf *conf);
