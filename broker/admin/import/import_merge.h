#pragma once
/*
 * import_merge.h - chooses the settings of a file that are new here, or newer than the cluster's.
 *
 * A rule, listener, connector, authenticator or other named entry is judged as a whole, and any other setting by itself. Nothing
 * that the cluster has is removed, except that `overwrite` replaces an entry with all its keys.
 *
 * Threads    the handler that imports.
 */
#include "broker/admin/import/import_plan.h"
#include "conf/settings/hocon/tree.h"

struct import_merge {
    struct import_plan *plan;
    struct conf_arena  *arena;
    bool                file_is_newer; /* no setting was changed here since the export */
    json_t             *digests;       /* { path: [digest] } of what is chosen, for the history; the caller's */
};

/* Returns the tree to lay over `stored`, which is the cluster's cluster.hocon. NULL: nothing changes. */
struct conf_value *import_merge_settings(const struct import_merge *m, struct conf_value *imported,
                                         struct conf_value *stored);
