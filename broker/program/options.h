#pragma once
/*
 * options.h - the command line of the program, after its sub-command.
 *
 * Thread: main.
 */
#include "conf/settings/conf.h"

#define DEFAULT_FILE "/etc/mainspring/mainspring.conf"

struct options {
    const char        *file;
    const char        *data_dir;
    const char        *from, *open;   /* of `migrate` */
    const char        *proxy, *signing_key;    /* of `join` */
    bool               replaces;      /* of `join` */
    bool               delivers_commands; /* of `restore` */
    const char       **overrides;
    size_t             override_count;
    char             **words;         /* behind the options: of `ctl` */
    int                word_count;
    bool               as_json;       /* of `doctor` */
    const struct conf_source *source;    /* of `mainspring edge`, in place of file and overrides; or NULL */
};

/* What a sub-command takes besides options. */
enum words { NO_WORDS, JSON_FLAG, ONE_WORD, ALL_WORDS };

bool options_is_help(const char *arg);
/* Reads the options, and one word among them or all that is behind the first. False after a message. */
bool options_parse(int argc, char **argv, struct options *o, enum words words);
struct conf_source options_source(const struct options *o);
/* The node's data folder, as the node itself finds it; NULL after a message. The caller frees it. */
char *options_data_dir(const struct options *o);
