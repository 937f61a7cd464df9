#pragma once
/*
 * cluster_file.h - settings that are changed while the node runs: <data>/configs/cluster.hocon.
 *
 *   what is asked for ──► beside the file ──► the whole configuration with it ──► is it what was asked for? ──► renamed
 *                         cluster.hocon.part   loads, and its readers can use it      nothing above wins
 *
 * The file lies below the file of the configuration, the environment and the command line. What those set cannot be
 * changed here, and is refused rather than written without effect; so are node, rpc and cluster. A secret given as ******
 * stays what it was.
 *
 * Threads    one: main.
 */
#include "broker/lib/base/buffer.h"
#include "broker/lib/base/status.h"
#include "broker/lib/base/view.h"

struct conf;
struct conf_source;
struct conf_value;

typedef void conf_error_fn(void *arg, const char *key, const char *why);

/* What the node runs with. The change of one rule or action starts from it, and reads no other. */
struct conf_in_force {
    struct conf  *conf;    /* NULL: not known */
    struct buffer text;    /* of the file, which `conf` was loaded with */
    struct conf  *next;    /* set by such a change: the snapshot for the new file, with one reference */
};

struct conf_cluster_file {
    const struct conf_source *source;
    const char               *path;
    conf_error_fn            *error;    /* told why something is refused */
    /* Whether those who will read the settings can use them; if not, it says why as error() does. NULL: nobody is asked. */
    bool (*check)(void *arg, struct conf *candidate);
    /* Last of all, with the file as it will be: other nodes are told. Not ST_OK: nothing changes. NULL: there are none. */
    enum status (*agree)(void *arg, const char *file);
    /* True for a default that is not to be written, because an earlier release could not read it. May be NULL. */
    bool (*omits)(void *arg, const char *key, const struct conf_value *value);
    conf_error_fn *passed_over; /* told what `pass_over` lets pass, in place of the log; may be NULL */
    void *arg;    /* of all of them */
    struct conf_in_force *in_force;    /* may be NULL */
    const struct conf    *running;     /* whose settings the author of a change was shown; may be NULL */
};

struct conf_change {
    struct view        text;         /* HOCON with the keys from the root on; may be empty */
    const char        *file;         /* read in place of `text`, unless it is NULL */
    const struct view *place;        /* names on the way to what goes before `text` is laid over the rest */
    unsigned           depth;        /* of `place`; 0: nothing goes */
    bool               by_root;      /* every root that `text` names goes first */
    bool               by_entry;     /* every entry that `text` names is replaced whole (changes/entries.h) */
    bool               prunes;       /* all that `text` does not name goes */
    bool               is_document;  /* an operator's text: it may be written back (changes/write_back.h), and chains are merged */
    bool               is_deletion;  /* explicit: the stored data of what it removes is deleted too */
    bool               refuse_unknown; /* a key that no row declares counts as one that cannot be changed */
    bool               pass_over;    /* what cannot be changed here is no error: it is logged, and has no effect */
    bool               is_import;    /* from a backup or another installation: CONF_INVALID is no reason to refuse it */
    struct buffer     *notes;        /* replaced by lines for the operator; may be NULL */
};

/* ST_INVALID: nothing has changed, and error() was told why; ST_IO: nothing has changed, logged; else of agree(). */
MUST_USE enum status conf_cluster_file_change(const struct conf_cluster_file *f, const struct conf_change *c);

/* The whole file as another node has it; agree() is not asked, nor check() if only one rule or action differs. Errors as above. */
MUST_USE enum status conf_cluster_file_take(const struct conf_cluster_file *f, struct view text);
/* Loads it and asks check(); nothing changes. */
MUST_USE enum status conf_cluster_file_try(const struct conf_cluster_file *f, struct view text);

/* Appends what the file itself has at a place, as JSON, secrets in clear; false: nothing. */
MUST_USE bool conf_cluster_file_get(const char *path, const struct view *place, unsigned depth, struct buffer *out);
/* Whether two versions of the file differ at one of these dotted keys. True also if one cannot be parsed. */
bool conf_cluster_texts_differ(struct view a, struct view b, const char *const *keys, size_t count);
