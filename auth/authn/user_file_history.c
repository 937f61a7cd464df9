/* user_file_history.c - see user_file_history.h. */
#include "auth/authn/user_file_history.h"

#include "broker/lib/base/buffer.h"
#include "broker/lib/base/file.h"

constexpr size_t HISTORY_BYTES_MAX = 1024 * 1024;

static bool has_line(struct view text, const char *wanted)
{
    while (text.len > 0) {
        struct view line = { text.p, view_find(text, '\n') };

        if (view_eq_str(line, wanted))
            return true;
        text = view_skip(text, min_size(line.len + 1, text.len));
    }
    return false;
}

bool user_file_history_has(const char *data_dir, const char *path)
{
    struct file_path history = file_join(data_dir, "users_files");
    struct buffer    text = {};
    bool             has = file_read(history.text, HISTORY_BYTES_MAX, &text) == ST_OK && has_line(buffer_view(&text), path);

    buffer_fini(&text);
    return has;
}

void user_file_history_add(const char *data_dir, const char *path)
{
    struct file_path history = file_join(data_dir, "users_files");
    struct buffer    text = {};
    enum status      st = file_read(history.text, HISTORY_BYTES_MAX, &text);

    if ((st == ST_OK || (st == ST_NOT_FOUND && file_exists(data_dir))) && !has_line(buffer_view(&text), path)) {
        buffer_printf(&text, "%s\n", path);
        (void)!file_replace(history.text, buffer_view(&text), 0640);
    }
    buffer_fini(&text);
}
