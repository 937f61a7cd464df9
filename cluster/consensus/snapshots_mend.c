/* snapshots_mend.c - a start finishes the restores that an earlier process did not. */
#include <dirent.h>
#include <inttypes.h>

#include "broker/lib/base/log.h"
#include "cluster/consensus/snapshots.h"
#include "storage/state/spool.h"

static enum status mend(const struct snapshots_config *c, struct state_machine *sm, const char *path, uint16_t group,
                        uint64_t index)
{
    struct spool *rows;
    enum status   st;

    if (sm->ops->image_index(sm) >= index)
        return ST_OK;    /* it was finished */
    log_info(NULL, "snapshot_restore_goes_on group=%u index=%" PRIu64, group, index);
    st = spool_open(path, c->db, &rows);
    if (st != ST_OK)
        return st;
    st = sm->ops->restore(sm, index, spool_rows(rows));
    spool_close(rows);
    return st;
}

enum status snapshots_mend(const struct snapshots_config *c, struct state_machine **machines)
{
    DIR           *folder = opendir(c->folder);
    struct dirent *e;
    enum status    st = ST_OK;

    while (folder && st == ST_OK && (e = readdir(folder)) != NULL) {
        char     path[FILE_PATH_MAX];
        unsigned group;
        uint64_t index;
        int      end = 0;

        if (sscanf(e->d_name, "%u-%" SCNu64 ".restore%n", &group, &index, &end) != 2 || end == 0 ||
            e->d_name[end] != '\0' || group >= c->groups || !machines[group])
            continue;
        (void)snprintf(path, sizeof(path), "%s/%s", c->folder, e->d_name);
        st = mend(c, machines[group], path, (uint16_t)group, index);
        if (st != ST_OK)
            log_error(NULL, "snapshot_not_restored path=%s reason=\"%s\"", path, status_text(st));
    }
    if (folder)
        (void)closedir(folder);
    return st;
}
