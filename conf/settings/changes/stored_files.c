/* stored_files.c - see stored_files.h. */
#include "conf/settings/changes/stored_files.h"

#include <ctype.h>
#include <dirent.h>
#include <openssl/sha.h>
#include <stdlib.h>
#include <unistd.h>
#include <zstd.h>

#include "broker/lib/base/base64.h"
#include "broker/lib/base/file.h"
#include "broker/lib/base/file_io.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/text/hex.h"
#include "conf/settings/conf.h"
#include "conf/settings/walk.h"

#define VALUE_PREFIX  "${MAINSPRING_DATA_DIR}/configs/files/"
#define LINE_PREFIX   "#file "
#define ORIGIN_SUFFIX "~origin" /* of a file beside the copy, which has the origin's path */

enum { DIGEST_DIGITS = 16, OWN_NAME_MAX = 64, COMPRESSION_LEVEL = 9 };

/* ---- names ---- */

static bool is_name_character(char c)
{
    return isalnum((unsigned char)c) || c == '.' || c == '_' || c == '-';
}

/* The name at the start of `text`; empty if there is none. */
static struct view leading_name(struct view text)
{
    size_t len = 0;

    while (len < text.len &&
           (len < DIGEST_DIGITS ? isxdigit((unsigned char)text.p[len]) : is_name_character(text.p[len])))
        len++;
    return len > DIGEST_DIGITS && len <= DIGEST_DIGITS + 1 + OWN_NAME_MAX ? (struct view){ text.p, len } : VIEW_NONE;
}

static void write_digest(struct view content, struct buffer *out)
{
    uint8_t hash[SHA256_DIGEST_LENGTH];

    (void)SHA256((const uint8_t *)content.p, content.len, hash);
    hex_append(out, hash, DIGEST_DIGITS / 2);
}

static bool is_content_of(struct view name, struct view content)
{
    struct buffer digest = {};
    bool          is_same;

    write_digest(content, &digest);
    is_same = view_starts_with(name, buffer_view(&digest));
    buffer_fini(&digest);
    return is_same;
}

static struct file_path path_of(const char *folder, struct view name, const char *suffix)
{
    struct file_path inside;

    (void)snprintf(inside.text, sizeof(inside.text), "files/%.*s%s", VIEW_ARG(name), suffix);
    return file_join(folder, inside.text);
}

struct file_path stored_files_folder(const char *path)
{
    struct file_path folder;

    file_parent(path, folder.text);
    return folder;
}

bool stored_files_is_value(const char *value)
{
    return view_starts_with(view_of(value), VIEW(VALUE_PREFIX));
}

/* ---- copies ---- */

/* False: the copy is missing or was changed. */
static bool read_copy(const char *folder, struct view name, struct buffer *content)
{
    return file_read_quietly(path_of(folder, name, "").text, STORED_FILE_MAX, content) == ST_OK &&
           is_content_of(name, buffer_view(content));
}

static bool has_copy(const char *folder, struct view name)
{
    struct buffer content = {};
    bool          has = read_copy(folder, name, &content);

    buffer_fini(&content);
    return has;
}

static enum status write_copy(const char *folder, struct view name, struct view content)
{
    enum status st = file_make_folder(file_join(folder, "files").text);

    return st == ST_OK ? file_replace(path_of(folder, name, "").text, content, 0600) : st;
}

enum status stored_files_add(const char *folder, const char *name, struct view content, const char *origin,
                             struct buffer *setting)
{
    struct buffer stored = {};
    enum status   st;

    assert(content.len <= STORED_FILE_MAX);
    write_digest(content, &stored);
    buffer_append(&stored, "-", 1);
    for (size_t i = 0; name[i] && i < OWN_NAME_MAX; i++)
        buffer_append(&stored, is_name_character(name[i]) ? &name[i] : "_", 1);
    st = has_copy(folder, buffer_view(&stored)) ? ST_OK : write_copy(folder, buffer_view(&stored), content);
    if (st == ST_OK && origin && !file_exists(path_of(folder, buffer_view(&stored), ORIGIN_SUFFIX).text))
        st = file_replace(path_of(folder, buffer_view(&stored), ORIGIN_SUFFIX).text, view_of(origin), 0600);
    if (st == ST_OK)
        buffer_printf(setting, "%s%.*s%c", VALUE_PREFIX, VIEW_ARG(buffer_view(&stored)), '\0');
    buffer_fini(&stored);
    return st;
}

/* ---- the lines of cluster.hocon ---- */

/* Takes one of the comments at the start of `text`, with its line break. False: they are over. */
static bool take_comment(struct view *text, struct view *line)
{
    if (!view_starts_with(*text, VIEW("#")))
        return false;
    *line = (struct view){ text->p, min_size(view_find(*text, '\n') + 1, text->len) };
    *text = view_skip(*text, line->len);
    return true;
}

/* Empty for another comment. */
static struct view name_in_line(struct view line)
{
    return view_starts_with(line, VIEW(LINE_PREFIX)) ? leading_name(view_skip(line, strlen(LINE_PREFIX))) : VIEW_NONE;
}

/* Empty if `text` does not have the file. */
static struct view find_line(struct view text, struct view name)
{
    for (struct view line; take_comment(&text, &line);) {
        if (view_eq(name_in_line(line), name))
            return line;
    }
    return VIEW_NONE;
}

/* Writes nothing without a copy. The setting's reader then reports the missing file. */
static void write_line(const char *folder, struct view name, struct buffer *out)
{
    struct buffer content = {}, frame = {};

    if (read_copy(folder, name, &content)) {
        struct view bytes = buffer_view(&content);
        size_t      room = ZSTD_compressBound(bytes.len);
        size_t      len = ZSTD_compress(buffer_reserve(&frame, room), room, bytes.p, bytes.len, COMPRESSION_LEVEL);

        if (ZSTD_isError(len)) /* with that much room, only for lack of memory */
            abort();
        buffer_commit(&frame, len);
        buffer_printf(out, LINE_PREFIX "%.*s ", VIEW_ARG(name));
        base64_write(buffer_view(&frame), out);
        buffer_append(out, "\n", 1);
    }
    buffer_fini(&frame);
    buffer_fini(&content);
}

enum status stored_files_pack(const char *folder, struct view text, struct view previous, struct buffer *out)
{
    struct buffer lines = {};
    enum status   st;
    const char   *found;

    for (struct view line; take_comment(&text, &line);)
        buffer_append_view(out, line);
    for (struct view rest = text;
         rest.len > 0 && (found = memmem(rest.p, rest.len, VALUE_PREFIX, strlen(VALUE_PREFIX)));) {
        struct view name;

        rest = view_skip(rest, (size_t)(found - rest.p) + strlen(VALUE_PREFIX));
        name = leading_name(rest);
        if (name.len == 0 || find_line(buffer_view(&lines), name).len > 0)
            continue;
        if (find_line(previous, name).len > 0)
            buffer_append_view(&lines, find_line(previous, name));
        else
            write_line(folder, name, &lines);
    }
    st = buffer_len(&lines) <= STORED_FILES_PACKED_MAX ? ST_OK : ST_LIMIT;
    buffer_append_view(out, buffer_view(&lines));
    buffer_append_view(out, text);
    buffer_fini(&lines);
    return st;
}

static bool decompress(struct view frame, struct buffer *out)
{
    unsigned long long size = ZSTD_getFrameContentSize(frame.p, frame.len); /* its errors are huge numbers */

    if (size > STORED_FILE_MAX ||
        ZSTD_decompress(buffer_reserve(out, (size_t)size + 1), (size_t)size, frame.p, frame.len) != size)
        return false;
    buffer_commit(out, (size_t)size);
    return true;
}

static enum status unpack_line(const char *folder, struct view name, struct view line)
{
    struct buffer frame = {}, content = {};
    enum status   st = ST_INVALID;

    if (base64_read_wrapped(view_skip(line, strlen(LINE_PREFIX) + name.len), &frame) &&
        decompress(buffer_view(&frame), &content) && is_content_of(name, buffer_view(&content)))
        st = write_copy(folder, name, buffer_view(&content));
    else
        log_error(NULL, "stored_file_damaged name=%.*s", VIEW_ARG(name));
    buffer_fini(&content);
    buffer_fini(&frame);
    return st;
}

enum status stored_files_unpack(const char *folder, struct view text)
{
    enum status st = ST_OK;

    for (struct view line; take_comment(&text, &line);) {
        struct view name = name_in_line(line);

        /* A damaged line must not block the change that replaces it. Its reader reports the missing file. */
        if (name.len > 0 && !has_copy(folder, name) && unpack_line(folder, name, line) == ST_IO)
            st = ST_IO;
    }
    return st;
}

enum status stored_files_unpack_in(const char *data_dir)
{
    struct file_path folder = file_join(data_dir, "configs");
    struct buffer    text = {};
    enum status      st = ST_OK;

    if (file_read_quietly(file_join(folder.text, "cluster.hocon").text, SIZE_MAX, &text) == ST_OK)
        st = stored_files_unpack(folder.text, buffer_view(&text));
    buffer_fini(&text);
    return st;
}

void stored_files_sweep(const char *folder, struct view text, struct view previous)
{
    DIR *copies = opendir(file_join(folder, "files").text);

    for (const struct dirent *entry; copies && (entry = readdir(copies));) {
        struct view name = leading_name(view_of(entry->d_name));

        if (name.len > 0 && find_line(text, name).len == 0 && find_line(previous, name).len == 0)
            (void)unlinkat(dirfd(copies), entry->d_name, 0);
    }
    if (copies)
        (void)closedir(copies);
}

/* ---- edits of an origin ---- */

struct edit_search {
    const struct conf  *conf;
    struct conf_report *report;
    struct buffer       key;
    struct buffer       seen; /* a comment line for each file that was checked, because many devices may share one */
};

static void check_origin(struct edit_search *s, struct view name)
{
    struct file_path note = path_of(file_join(s->conf->data_dir, "configs").text, name, ORIGIN_SUFFIX);
    struct buffer    origin = {}, content = {};

    if (name.len == 0 || find_line(buffer_view(&s->seen), name).len > 0)
        return;
    buffer_printf(&s->seen, LINE_PREFIX "%.*s\n", VIEW_ARG(name));
    if (file_read_quietly(note.text, FILE_PATH_MAX, &origin) == ST_OK) {
        buffer_append(&origin, "", 1);
        *buffer_reserve(&s->key, 1) = '\0';
        if (file_read_quietly(buffer_view(&origin).p, STORED_FILE_MAX, &content) == ST_OK &&
            !is_content_of(name, buffer_view(&content)))
            conf_report_at(s->report, s->conf, CONF_WARNING, buffer_view(&s->key).p,
                           "the edit of %s has no effect, because `conf apply` has stored a copy for all nodes; "
                           "run `conf apply` again",
                           buffer_view(&origin).p);
    }
    buffer_fini(&content);
    buffer_fini(&origin);
}

static void find_edits_below(struct edit_search *s, const struct conf_value *v)
{
    if (v->type == CONF_V_STRING && stored_files_is_value(v->text))
        check_origin(s, leading_name(view_of(v->text + strlen(VALUE_PREFIX))));
    for (uint32_t i = 0; !conf_value_is_scalar(v) && i < v->count; i++) {
        char   position[16];
        size_t mark;

        (void)snprintf(position, sizeof(position), "%u", i + 1);
        mark = conf_key_append(&s->key, v->type == CONF_V_OBJECT ? v->keys[i] : position);
        find_edits_below(s, v->items[i]);
        s->key.end = s->key.start + mark;
    }
}

void stored_files_find_edits(const struct conf *conf, struct conf_report *report)
{
    struct edit_search s = { .conf = conf, .report = report };

    if (file_exists(file_join(conf->data_dir, "configs/files").text))
        find_edits_below(&s, conf->_tree);
    buffer_fini(&s.seen);
    buffer_fini(&s.key);
}
