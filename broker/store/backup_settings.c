/* backup_settings.c - see backup_settings.h. */
#include "broker/store/backup_settings.h"

#include <errno.h>
#include <stdio.h>
#include <unistd.h>

#include "broker/lib/base/file.h"
#include "broker/lib/base/log.h"
#include "conf/settings/changes/stored_files.h"

#define SETTINGS "configs/" BACKUP_SETTINGS_FILE
#define RESTORED "store/" BACKUP_SETTINGS_FILE
#define MARKER   "store/settings-from-tables"

enum { SETTINGS_MAX = 256 * MIB };

static enum status report_failure(const char *operation, const char *path)
{
    log_error(NULL, "backup_failed operation=%s path=%s reason=\"%s\"", operation, path, strerror(errno));
    return ST_IO;
}

static enum status remove_from_store(const char *data_dir, const char *name)
{
    struct file_path path = file_join(data_dir, name);
    struct file_path store = file_join(data_dir, "store");

    return unlink(path.text) == 0 || errno == ENOENT ? file_sync_folder(store.text)
                                                     : report_failure("unlink", path.text);
}

enum status backup_settings_read(const char *store_folder, struct buffer *out)
{
    struct file_path data, path;
    enum status st;

    file_parent(store_folder, data.text);
    path = file_join(data.text, SETTINGS);
    st = file_read(path.text, SETTINGS_MAX, out);
    return st == ST_NOT_FOUND ? ST_OK : st;
}

bool backup_settings_pending(const char *data_dir)
{
    struct file_path marker = file_join(data_dir, MARKER);

    return file_exists(marker.text);
}

enum status backup_settings_install(const char *data_dir, struct view text)
{
    struct file_path folder = file_join(data_dir, "configs");
    struct file_path path = file_join(data_dir, SETTINGS);
    struct file_path before = file_join(data_dir, SETTINGS ".before-restore");
    enum status st = file_make_folder(folder.text);

    if (st == ST_OK && rename(path.text, before.text) != 0 && errno != ENOENT)
        st = report_failure("rename", path.text);
    if (st == ST_OK && text.len > 0)
        st = file_replace(path.text, text, 0600);
    if (st == ST_OK)
        st = stored_files_unpack(folder.text, text);
    return st == ST_OK ? remove_from_store(data_dir, MARKER) : st;
}

enum status backup_settings_restore(const char *data_dir)
{
    struct file_path   marker = file_join(data_dir, MARKER);
    struct file_path   restored = file_join(data_dir, RESTORED);
    enum status   st = file_replace(marker.text, VIEW(""), 0600);
    struct buffer text;

    if (st != ST_OK || !file_exists(restored.text))
        return st;
    buffer_init(&text);
    st = file_read(restored.text, SETTINGS_MAX, &text);
    if (st == ST_OK)
        st = backup_settings_install(data_dir, buffer_view(&text));
    buffer_fini(&text);
    return st == ST_OK ? remove_from_store(data_dir, RESTORED) : st;
}
