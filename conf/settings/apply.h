#pragma once
/*
 * apply.h - from the tree of a file to the structs of a snapshot, row by row.
 * Private to conf/.
 */
#include "conf/settings/hocon/tree.h"
#include "conf/settings/schema.h"

/* An element of a list or map with a wrong value in a row that is a guard. */
struct conf_closed_entry {
    struct conf_closed_entry *next;
    const void               *entry;
    const char               *key;
};

struct conf_apply {
    struct conf_arena  *arena;       /* of the snapshot */
    struct conf_report *report;
    enum conf_profile   profile;     /* choose between defaults */
    enum conf_compat    compat;
    int                 listener;    /* enum conf_listener_type of what is being read, or -1 */
    bool                quiet;       /* reports nothing: somebody else reads the same values and does */
    struct buffer       path;        /* where we are, for messages */
    bool                checks_types; /* reports what does not fit a row's struct conf_type or CONF_RAW_FIELDS */
    bool                skips_unknown; /* does not look for keys that no row declares */
    bool                is_disabled;  /* inside a section with enable = false, where nothing is required */
    bool                in_free_form; /* inside a RAW value, where every error is only CONF_INVALID */
    bool                forgives_unused; /* the same for a row that nothing reads: it must not stop a connector */
    const char         *closing_key;  /* of a wrong guard in the element that is being read */
    struct conf_closed_entry *closed;
};

void conf_apply_init(struct conf_apply *a, struct conf_arena *arena, struct conf_report *report);
void conf_apply_fini(struct conf_apply *a);

/* Fills the struct of a section, from defaults where `object` (may be NULL) says nothing. Zones are left out. */
void conf_apply_section(struct conf_apply *a, const struct conf_schema *s, const struct conf_value *object, void *out);

/* The default of a row under the profile and compat in force, or NULL. */
const char *conf_default_of(const struct conf_apply *a, const struct conf_schema *s, const struct conf_row *row);

/* Zones: the node-wide values, each with the zone's own laid over them; zones[0] is "default". */
void conf_apply_zones(struct conf_apply *a, struct conf_value *root, struct conf *c);
