/* emqx_data.c - see emqx_data.h. */
#include "broker/admin/settings/emqx_data.h"

#include "broker/lib/base/file.h"
#include "broker/lib/base/log.h"

static bool data_dir_has(const struct conf *conf, const char *name)
{
    struct file_path path = file_join(conf->data_dir, name);

    return file_exists(path.text);
}

bool emqx_data_check(const struct conf *conf)
{
    /* The lock file stays while a node replaces its store. A restored folder has only the store. */
    if (conf->node.ignore_mnesia || !data_dir_has(conf, "mnesia") || data_dir_has(conf, "lock") ||
        data_dir_has(conf, "store"))
        return true;
    log_error(
        nullptr,
        "emqx_data_not_imported path=%s/mnesia reason=\"EMQX's users, access rules, API keys and dashboard "
        "passwords in this folder are not read\" to_import=\"run `emqx ctl data export` in EMQX; start once with "
        "MAINSPRING_NODE__IGNORE_MNESIA=true where no client can connect; run `mainspring ctl data import FILE`\" "
        "to_start_empty=\"start once with MAINSPRING_NODE__IGNORE_MNESIA=true\"",
        conf->data_dir);
    return false;
}
