/* options.c - see options.h. */
#include "broker/program/options.h"

#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "broker/ctl/ctl.h"
#include "broker/lib/base/file.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/text_file.h"
#include "conf/settings/features/managed.h"

bool options_is_help(const char *arg)
{
    return strcmp(arg, "--help") == 0 || strcmp(arg, "-h") == 0;
}

bool options_parse(int argc, char **argv, struct options *o, enum words words)
{
    for (int i = 0; i < argc; i++) {
        const char **value = NULL;

        if (words == JSON_FLAG && strcmp(argv[i], "--json") == 0) {
            o->as_json = true;
            continue;
        }
        if (words == ONE_WORD && strcmp(argv[i], "--replace") == 0) {
            o->replaces = true;
            continue;
        }
        if (words == ONE_WORD && strcmp(argv[i], "--deliver-commands") == 0) {
            o->delivers_commands = true;
            continue;
        }
        if (words >= ONE_WORD && o->word_count == 0 &&
            (argv[i][0] != '-' || !argv[i][1] ||
             (words == ALL_WORDS && (options_is_help(argv[i]) || strcmp(argv[i], "--site") == 0)))) {
            o->words = argv + i;
            o->word_count = words == ONE_WORD ? 1 : argc - i;
            i += o->word_count - 1;
            continue;
        }

        if (strcmp(argv[i], "-c") == 0 || strcmp(argv[i], "--config") == 0)
            value = &o->file;
        else if (strcmp(argv[i], "--data") == 0)
            value = &o->data_dir;
        else if (strcmp(argv[i], "--from") == 0)
            value = &o->from;
        else if (strcmp(argv[i], "--open") == 0 && (words == ALL_WORDS || o->word_count > 0))
            value = &o->open;
        else if (strcmp(argv[i], "--proxy") == 0 && words == ONE_WORD)
            value = &o->proxy;
        else if (strcmp(argv[i], "--signing-key") == 0 && words == ONE_WORD)
            value = &o->signing_key;
        else if (strcmp(argv[i], "--set") == 0)
            value = &o->overrides[o->override_count++];
        if (!value || i + 1 == argc) {
            (void)fprintf(stderr, value ? "mainspring: %s needs a value\n" : "mainspring: unknown option %s\n",
                          argv[i]);
            return false;
        }
        *value = argv[++i];
    }
    if (!o->file && access(DEFAULT_FILE, R_OK) == 0)
        o->file = DEFAULT_FILE;
    return true;
}

struct conf_source options_source(const struct options *o)
{
    if (o->source)
        return *o->source;
    return (struct conf_source){ .file = o->file,
                                 .data_dir = o->data_dir,
                                 .environment = environ,
                                 .overrides = o->overrides,
                                 .override_count = o->override_count };
}

/* The value of the last line that sets data_dir; to be freed. NULL: there is none. */
static char *data_dir_in_lines(const char *path)
{
    struct text_file file;
    struct view      line;
    char            *dir = NULL, value[FILE_PATH_MAX];

    for (bool is_open = text_file_open_any(&file, path) == ST_OK; is_open && text_file_next_line(&file, &line);) {
        char       *text = mem_strndup(line);
        const char *key = strstr(text, "data_dir");

        if (key && key < strchrnul(text, '#') && sscanf(key, "data_dir%*[ \t=:\"]%4095[^\"#,} \t]", value) == 1) {
            free(dir);
            dir = mem_strdup(value);
        }
        free(text);
    }
    text_file_close(&file);
    return dir;
}

/* A node goes on after a reload of a broken file, and has to be reached to be told of a corrected one. */
static char *data_dir_of_broken_file(struct conf_source source)
{
    char *dir = source.file ? data_dir_in_lines(source.file) : NULL;

    source.file = NULL;
    if (!dir || ctl_client_pid(dir) == 0) {
        free(dir);
        dir = conf_find_data_dir(&source);
    }
    if (ctl_client_pid(dir) > 0)
        return dir;
    (void)fprintf(stderr, "mainspring: the configuration cannot be used; name the data folder with --data\n");
    free(dir);
    return NULL;
}

char *options_data_dir(const struct options *o)
{
    struct conf_source source = options_source(o);
    struct conf_report report;
    struct conf       *conf = NULL;
    char              *dir = NULL;

    if (o->data_dir)
        return mem_strdup(o->data_dir);
    source.skips_secret_files = true;
    conf_report_init(&report);
    if (conf_load(&source, &conf, &report) == ST_OK)
        dir = mem_strdup(conf->data_dir);
    else
        dir = data_dir_of_broken_file(source);
    conf_report_fini(&report);
    conf_unref(conf);
    return dir;
}
